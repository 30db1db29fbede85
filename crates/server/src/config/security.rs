//! Security configs that Tarn cannot enforce: any value but the default fails startup. With only a
//! warning, the operator would rely on protection that is not there.

use super::keys;

/// The error for a security config that would not be enforced.
pub(super) fn problem(name: &str, value: &str) -> Option<String> {
    let def = keys::find(name).filter(|key| key.unenforced)?.def;
    let value = value.trim();
    (!value.is_empty() && def.default != Some(value)).then(|| {
        format!(
            "{name} cannot be enforced. {} Remove the config to start without it",
            def.doc
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A security key that is not obeyed is refused, in every spelling; what asks for nothing is
    /// not.
    #[test]
    fn keys_that_ask_for_protection_are_refused() {
        for (key, value) in [
            ("security.providers", "com.example.Provider"),
            (
                "listener.name.external.oauthbearer.sasl.oauthbearer.assertion.file",
                "assertion.jwt",
            ),
            ("delegation.token.secret.key", "secret"),
            ("create.topic.policy.class.name", "com.example.Policy"),
            ("principal.builder.class", "com.example.Builder"),
        ] {
            assert!(problem(key, value).is_some(), "{key}={value}");
        }
        for (key, value) in [
            ("security.inter.broker.protocol", "PLAINTEXT"),
            ("ssl.client.auth", "none"),
            ("sasl.enabled.mechanisms", "GSSAPI"),
            ("sasl.kerberos.service.name", "kafka"),
            ("num.io.threads", "16"),
            ("no.such.key", "1"),
        ] {
            assert!(problem(key, value).is_none(), "{key}={value}");
        }
    }
}
