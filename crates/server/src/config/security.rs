//! Keys that ask for protection which this broker does not give: any value but the default ends
//! the start. A broker that only warned would serve everybody while its operator believes
//! otherwise.
//!
//! Not here: listeners that are mapped to TLS or SASL (`rules`), which are refused too.

use super::keys;

const NO_POLICIES: &str = "this version runs no classes: what the policy forbids would be allowed";

/// Features of keys without effect (the meaning in the table of keys) that protect something, and
/// what the broker cannot do.
const FAMILIES: &[(&str, &str)] = &[
    (
        "authentication",
        "this version runs no classes: a caller is named by its certificate or its login",
    ),
    (
        "SASL",
        "this version gets tokens by client credentials or from a file only",
    ),
    ("GSSAPI", "this version has no GSSAPI (Kerberos)"),
    ("TLS", "no security provider of Java can run here"),
    ("delegation tokens", "this version has no delegation tokens"),
    ("policy classes", NO_POLICIES),
];

/// What a key asks for that the broker lacks; `None` = the key may stand as it is.
fn lack(key: &str, value: &str) -> Option<&'static str> {
    let value = value.trim();
    if value.is_empty() {
        return None;
    }
    let row = keys::find(key);
    let is_default = row.is_some_and(|row| row.def.default == Some(value));
    let row = row.filter(|row| !row.effect && !is_default)?;
    let family = FAMILIES.iter().find(|(feature, _)| *feature == row.def.doc);
    family.map(|(_, lacks)| *lacks)
}

/// The error for a key that asks for protection the broker does not give.
pub(super) fn problem(key: &str, value: &str) -> Option<String> {
    let lacks = lack(key, value)?;
    Some(format!(
        "`{key}` asks for protection that this broker does not give: {lacks}; remove the key to \
         start without it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A security key that is not obeyed is refused, in every spelling; what asks for nothing is
    /// not.
    #[test]
    fn keys_that_ask_for_protection_are_refused() {
        for (key, value) in [
            ("sasl.kerberos.service.name", "kafka"),
            ("security.providers", "com.example.Provider"),
            (
                "listener.name.external.oauthbearer.sasl.oauthbearer.assertion.file",
                "assertion.jwt",
            ),
            ("delegation.token.secret.key", "secret"),
            ("create.topic.policy.class.name", "com.example.Policy"),
            ("principal.builder.class", "com.example.Builder"),
        ] {
            assert!(lack(key, value).is_some(), "{key}={value}");
        }
        for (key, value) in [
            ("security.inter.broker.protocol", "PLAINTEXT"),
            ("ssl.client.auth", "none"),
            ("sasl.enabled.mechanisms", "GSSAPI"),
            ("num.io.threads", "16"),
            ("no.such.key", "1"),
        ] {
            assert!(lack(key, value).is_none(), "{key}={value}");
        }
    }
}
