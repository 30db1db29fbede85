//! Owns messages as JSON with the field names of the schemas, so that a case writes one request
//! for all versions. Ids are texts; bytes are lists of numbers in a request and their length in a
//! response. Not here: whether a response is well-formed ([`Message::read`] judges that).

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Context, Result};
use bytes::{Buf, BufMut, Bytes};
use serde_json::{Map, Value};

use super::{Field, Kind, Message, get_len, get_uvarint, load, put_len, put_uvarint};
use crate::raw::{RawClient, id_bytes, id_text};

fn message(name: &str) -> &'static Message {
    static ALL: LazyLock<BTreeMap<String, Message>> = LazyLock::new(|| load().expect("schemas"));
    ALL.get(name).unwrap_or_else(|| panic!("no message {name}"))
}

impl RawClient {
    /// Calls `api`. Fields that the version lacks are left out, missing ones have their defaults.
    ///
    /// # Errors
    /// Closed, or an answer that is not well-formed.
    pub fn call_json(&mut self, api: &str, version: i16, fields: &Value) -> Result<Value> {
        let [request, response] = ["Request", "Response"].map(|it| message(&format!("{api}{it}")));
        let mut body = Vec::new();
        Form(request, version).write_struct(&mut body, &request.name, fields);
        let (key, flexible) = (request.key.context("no key")?, request.is_flexible(version));
        let headers = (
            1 + i16::from(flexible),
            i16::from(flexible && api != "ApiVersions"),
        );
        let mut answer = self.call_body(key, version, &body, headers.0, headers.1)?;
        response.read(version, answer.clone())?;
        Form(response, version).read_struct(&mut answer, &response.name)
    }
}

/// A message in one version.
#[derive(Clone, Copy)]
struct Form(&'static Message, i16);

fn default(field: &Field) -> Value {
    let text = field.default.as_deref().unwrap_or("null");
    match text.strip_prefix("0x") {
        Some(hex) => i64::from_str_radix(hex, 16).expect("a number").into(),
        None => serde_json::from_str(text).unwrap_or_default(),
    }
}

impl Form {
    fn fields(self, name: &str) -> impl Iterator<Item = &'static Field> + use<> {
        let all = self.0.fields(name).iter();
        all.filter(move |field| field.versions.contains(self.1))
    }

    fn write_struct(self, out: &mut Vec<u8>, name: &str, value: &Value) {
        for key in value.as_object().into_iter().flat_map(Map::keys) {
            let is_known = self.0.fields(name).iter().any(|field| field.name == *key);
            assert!(is_known, "{name} has no field {key}");
        }
        let mut tagged: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        for field in self.fields(name) {
            let (kind, nullable) = (&field.kind, field.nullable_in(self.1));
            match (field.tag_in(self.1), value.get(&field.name)) {
                (None, Some(value)) => self.write(out, kind, nullable, value),
                (None, None) => self.write(out, kind, nullable, &default(field)),
                (Some(tag), Some(it)) => {
                    self.write(tagged.entry(tag).or_default(), kind, nullable, it)
                }
                (Some(_), None) => {}
            }
        }
        if self.0.is_flexible(self.1) {
            put_uvarint(out, tagged.len());
            for (tag, content) in tagged {
                put_uvarint(out, tag as usize);
                put_uvarint(out, content.len());
                out.extend(content);
            }
        }
    }

    fn write(self, out: &mut Vec<u8>, kind: &Kind, nullable: bool, value: &Value) {
        let (flexible, null) = (self.0.is_flexible(self.1), nullable && value.is_null());
        match kind {
            Kind::Int(size) => {
                out.put_int(value.as_i64().unwrap_or(i64::from(*value == true)), *size)
            }
            Kind::Float => out.put_f64(value.as_f64().unwrap_or_default()),
            Kind::Id => out.extend(value.as_str().map(id_bytes).unwrap_or_default()),
            Kind::Text => {
                let text = value.as_str().unwrap_or_default();
                match flexible {
                    true => put_len(out, true, (!null).then_some(text.len())),
                    false => out.put_i16(if null { -1 } else { text.len() as i16 }),
                }
                out.extend(text.bytes());
            }
            Kind::Bytes => self.write(out, &Kind::List(Box::new(Kind::Int(1))), nullable, value),
            Kind::List(of) => {
                let items = value.as_array().map_or(&[][..], Vec::as_slice);
                put_len(out, flexible, (!null).then_some(items.len()));
                items.iter().for_each(|it| self.write(out, of, false, it));
            }
            Kind::Struct(_) if null => out.put_i8(-1),
            Kind::Struct(name) => {
                out.extend(nullable.then_some(1_u8));
                self.write_struct(out, name, value);
            }
        }
    }

    fn read_struct(self, body: &mut Bytes, name: &str) -> Result<Value> {
        let mut all = Map::new();
        let mut read = |body: &mut Bytes, field: &Field| {
            let value = self.read(body, &field.kind, field.nullable_in(self.1));
            value.map(|value| all.insert(field.name.clone(), value))
        };
        for field in self.fields(name).filter(|it| it.tag_in(self.1).is_none()) {
            read(body, field)?;
        }
        if self.0.is_flexible(self.1) {
            for _ in 0..get_uvarint(body)? {
                let (tag, _size) = (get_uvarint(body)? as u32, get_uvarint(body)?);
                let field = self.fields(name).find(|it| it.tag_in(self.1) == Some(tag));
                read(body, field.context("unknown tag")?)?;
            }
        }
        Ok(all.into())
    }

    fn read(self, body: &mut Bytes, kind: &Kind, nullable: bool) -> Result<Value> {
        let flexible = self.0.is_flexible(self.1);
        let len = match kind {
            Kind::Int(size) => return Ok(body.get_int(*size).into()),
            Kind::Float => return Ok(body.get_f64().into()),
            Kind::Id => return Ok(id_text(body.get_u128().to_be_bytes()).into()),
            Kind::Struct(_) if nullable && body.get_i8() < 0 => None,
            Kind::Struct(name) => return self.read_struct(body, name),
            Kind::Text if !flexible => usize::try_from(body.get_i16()).ok(),
            Kind::Text | Kind::Bytes | Kind::List(_) => get_len(body, flexible)?,
        };
        match (kind, len) {
            (_, None) => Ok(Value::Null),
            (Kind::List(of), Some(len)) => (0..len).map(|_| self.read(body, of, false)).collect(),
            (Kind::Text, Some(len)) => Ok(std::str::from_utf8(&body.split_to(len))?.into()),
            (_, Some(len)) => Ok(body.split_to(len).len().into()),
        }
    }
}
