//! Reads YAML as a tree of text with line numbers. Scalars stay as they are written, so the topic
//! `1.10` and the password `007` do not become numbers. No error quotes a value.

use std::collections::BTreeSet;
use std::str::Chars;

use tarn_security::properties_file::SyntaxError;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// More levels than a mirrors file has.
const DEPTH_MAX: usize = 8;

pub(super) type Result<T> = std::result::Result<T, SyntaxError>;

pub(super) fn error(line: usize, message: impl ToString) -> SyntaxError {
    let message = message.to_string();
    SyntaxError { line, message }
}

pub(super) enum Value {
    Null,
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

pub(super) struct Node {
    /// For the value of a key, the line of the key.
    pub(super) line: usize,
    pub(super) value: Value,
}

impl Node {
    pub(super) fn text(self, what: &str) -> Result<String> {
        let message = match self.value {
            Value::Text(text) => return Ok(text),
            Value::Null => format!("{what} has no value"),
            _ => format!("{what} must be a single value; quote it if it contains ': ' or brackets"),
        };
        Err(error(self.line, message))
    }

    pub(super) fn list(self, what: &str) -> Result<Vec<Node>> {
        match self.value {
            Value::List(items) => Ok(items),
            Value::Null => Ok(Vec::new()),
            _ => Err(error(self.line, format!("{what} must be a list: [a, b]"))),
        }
    }

    pub(super) fn map(self, what: &str) -> Result<Vec<(String, Node)>> {
        match self.value {
            Value::Map(entries) => Ok(entries),
            Value::Null => Ok(Vec::new()),
            _ => Err(error(
                self.line,
                format!("{what} must have entries of the form 'name: value'"),
            )),
        }
    }
}

/// The only document of `text`, or `None` if it is empty.
pub(super) fn parse(text: &str) -> Result<Option<Node>> {
    // The parser takes a NUL for the end of the file.
    if let Some(at) = text.find(|c: char| c.is_control() && !"\t\r\n".contains(c)) {
        let line = text[..at].matches('\n').count() + 1;
        return Err(error(line, "the line contains a control character"));
    }
    document(text).map_err(|mut error| {
        // Text that is copied from a web page has them, and they look like spaces.
        if let Some(index) = text.lines().position(|it| it.contains('\u{a0}')) {
            error.message += &format!(" (line {} has a no-break space)", index + 1);
        }
        error
    })
}

fn document(text: &str) -> Result<Option<Node>> {
    let (mut reader, mut found) = (Reader(Parser::new_from_str(text)), None);
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(found),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
            first => match reader.node(first, 0)? {
                node if matches!(node.value, Value::Null) => {}
                node if found.is_none() => found = Some(node),
                node => return Err(error(node.line, "the file must have only one document")),
            },
        }
    }
}

struct Reader<'a>(Parser<Chars<'a>>);

impl Reader<'_> {
    fn next(&mut self) -> Result<(Event, usize)> {
        match self.0.next_token() {
            Ok((event, marker)) => Ok((event, marker.line())),
            Err(it) => Err(error(
                it.marker().line(),
                format!("invalid YAML: {}", it.info()),
            )),
        }
    }

    fn node(&mut self, (event, line): (Event, usize), depth: usize) -> Result<Node> {
        let value = match event {
            _ if depth > DEPTH_MAX => return Err(error(line, "the nesting is too deep")),
            Event::Scalar(text, TScalarStyle::Plain, 0, None)
                if ["", "~", "null", "Null", "NULL"].contains(&text.as_str()) =>
            {
                Value::Null
            }
            Event::Scalar(text, _, 0, None) => Value::Text(text),
            Event::SequenceStart(0, None) => Value::List(self.items(depth + 1)?),
            Event::MappingStart(0, None) => Value::Map(self.entries(depth + 1)?),
            _ => {
                let message = "anchors, aliases and tags are not supported; quote a value that \
                               starts with &, * or !";
                return Err(error(line, message));
            }
        };
        Ok(Node { line, value })
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(items),
                first => items.push(self.node(first, depth)?),
            }
        }
    }

    fn entries(&mut self, depth: usize) -> Result<Vec<(String, Node)>> {
        let (mut entries, mut seen) = (Vec::new(), BTreeSet::new());
        loop {
            let key = match self.next()? {
                (Event::MappingEnd, _) => return Ok(entries),
                first => self.node(first, depth)?,
            };
            let (line, key) = (key.line, key.text("a name")?);
            // Anything else may be a line such as `ssl.key.password=a: b`.
            let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            if !key.chars().all(is_legal) {
                let message = "expected 'name: value', with a name of letters, digits, '.', '_' \
                               and '-'";
                return Err(error(line, message));
            }
            if !seen.insert(key.clone()) {
                return Err(error(line, format!("{key} is given twice")));
            }
            let (event, _) = self.next()?;
            entries.push((key, self.node((event, line), depth)?));
        }
    }
}
