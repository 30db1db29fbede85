//! The keys that switch ACLs on, and the refusal of those among them that would not be obeyed.
//! Not here: what ACLs allow.

use std::collections::BTreeMap;

use tarn_security::acl::Authorizer;

use super::keys::{self, ALLOW_EVERYONE_IF_NO_ACL_FOUND, AUTHORIZER_CLASS_NAME, SUPER_USERS};
use super::rules::invalid;
use super::{ConfigError, SetValue, text_of, value_of};

/// The one class whose rules this broker has.
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

const CLASS: &str = AUTHORIZER_CLASS_NAME.name();
const USERS: &str = SUPER_USERS.name();
const OPEN: &str = ALLOW_EVERYONE_IF_NO_ACL_FOUND.name();

/// The authoriser that the keys ask for, if any.
pub(super) fn build(set: &BTreeMap<String, SetValue>) -> Result<Option<Authorizer>, ConfigError> {
    let is_of_listener = |key: &&String| {
        let name = keys::find(key).map(|row| row.def.name);
        name.is_some_and(|name| name != *key && [CLASS, USERS, OPEN].contains(&name))
    };
    if let Some(key) = set.keys().find(is_of_listener) {
        let reason = "authorization applies to all listeners; remove the listener prefix";
        return Err(invalid(set, key, reason));
    }
    let text = |key| text_of(set, key).unwrap_or_default().trim();
    let open = value_of(set, OPEN).and_then(|value| value.as_bool()) == Some(true);
    let not_given = |key| {
        let reason = "cannot be enforced without";
        Err(invalid(set, key, format!("{reason} {CLASS}={STANDARD}")))
    };
    match text(CLASS) {
        STANDARD => match Authorizer::new(text(USERS), open) {
            Ok(authorizer) => Ok(Some(authorizer)),
            Err(error) => Err(invalid(set, &error.key, error.reason)),
        },
        "" if !text(USERS).is_empty() => not_given(USERS),
        "" if set.contains_key(OPEN) && !open => not_given(OPEN),
        "" => Ok(None),
        _ => Err(invalid(
            set,
            CLASS,
            format!("Tarn loads no Java classes; use {STANDARD}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_rights_are_obeyed_or_refused() {
        let is_on = |pairs: &[(&str, &str)]| {
            let set = pairs.iter().map(|(key, value)| {
                let (value, location) = (value.to_string(), String::new());
                (key.to_string(), SetValue { value, location })
            });
            build(&set.collect()).ok().map(|built| built.is_some())
        };
        let on = (CLASS, STANDARD);
        assert_eq!(is_on(&[(CLASS, ""), (OPEN, "true")]), Some(false));
        assert_eq!(is_on(&[on, (USERS, "User:a"), (OPEN, "false")]), Some(true));
        assert_eq!(is_on(&[(USERS, "User:a")]), None);
        assert_eq!(is_on(&[(OPEN, "false")]), None);
        assert_eq!(is_on(&[(CLASS, "com.example.Authorizer")]), None);
        assert_eq!(is_on(&[on, (USERS, "a")]), None);
        assert_eq!(
            is_on(&[on, ("listener.name.x.super.users", "User:a")]),
            None
        );
    }
}
