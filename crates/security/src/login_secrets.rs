//! Which configs of a client hold the secrets with which it logs in, and which borrow them from the
//! machine. Reads no file.
//!
//! The passwords of stores and of keys are neither, because they never leave the machine.

use crate::providers::has_reference_form;
use crate::sasl::{Mechanism, jaas};
use crate::{Properties, Providers, SecurityProtocol};

const JAAS: &str = "sasl.jaas.config";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const KEY: &str = "ssl.keystore.key";
const KEYSTORE: &str = "ssl.keystore.location";

/// The configs behind a login. One JAAS entry can be in both lists.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LoginSecrets {
    /// Their values contain a secret, so a user who sets one of them knows that secret.
    pub inline: Vec<&'static str>,
    /// They name a file, a variable or an identity of the machine, which proves no knowledge.
    pub borrowed: Vec<&'static str>,
}

impl LoginSecrets {
    /// Those that `protocol` and the mechanism can use.
    pub fn of(protocol: SecurityProtocol, written: &Properties) -> LoginSecrets {
        let mut secrets = LoginSecrets::default();
        if protocol.has_sasl() {
            let mechanism = written.get("sasl.mechanism").map(Mechanism::parse);
            let mechanism = mechanism.and_then(Result::ok).unwrap_or(Mechanism::Plain);
            secrets.add_entry(written, mechanism);
            if mechanism == Mechanism::OAuthBearer {
                secrets.add_value(written, CLIENT_SECRET);
                let url = written.get(TOKEN_URL).unwrap_or_default();
                secrets.add(TOKEN_URL, false, url.starts_with("file:"));
            }
        }
        if protocol.has_tls() {
            secrets.add_value(written, KEY);
            secrets.add(KEYSTORE, false, written.get(KEYSTORE).is_some());
        }
        secrets
    }

    fn add(&mut self, key: &'static str, is_inline: bool, is_borrowed: bool) {
        self.inline.extend(is_inline.then_some(key));
        self.borrowed.extend(is_borrowed.then_some(key));
    }

    fn add_value(&mut self, written: &Properties, key: &'static str) {
        if let Some(value) = written.get(key) {
            self.add(key, is_literal(value), has_reference_form(value));
        }
    }

    fn add_entry(&mut self, written: &Properties, mechanism: Mechanism) {
        let entry = written.get(JAAS).unwrap_or_default();
        if jaas::is_for_kerberos(written) {
            return self.add(JAAS, false, true);
        }
        // A reference can stand for the whole entry.
        let Ok(options) = jaas::options(written, mechanism) else {
            return self.add_value(written, JAAS);
        };
        let mut secrets = options.iter().filter(|(name, _)| is_secret_option(name));
        let is_inline = secrets.any(|(_, value)| is_literal(value));
        let has_own_keys = ["awsSecretAccessKey", "awsRoleSecretAccessKey"]
            .iter()
            .any(|name| options.get(name).is_some());
        let is_borrowed = has_reference_form(entry)
            || options.get(KEYSTORE).is_some()
            || (mechanism == Mechanism::AwsMskIam && !has_own_keys);
        self.add(JAAS, is_inline, is_borrowed);
    }
}

/// A reference through a provider that only some brokers declare counts as a literal too.
fn is_literal(value: &str) -> bool {
    !Providers::default().has_reference(value)
}

fn is_secret_option(name: &str) -> bool {
    name == "password" || name == KEY || name.contains("Secret")
}

#[cfg(test)]
mod tests {
    use super::SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
    use super::*;

    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
    const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
    const AWS: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
    const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule";

    #[test]
    fn a_jaas_entry_holds_a_secret_or_borrows_one_or_both() {
        #[rustfmt::skip]
        let rows = [
            ("PLAIN", PLAIN, r#"username=a password=b"#, (true, false)),
            ("SCRAM-SHA-512", PLAIN, r#"username=a password=b"#, (true, false)),
            ("PLAIN", PLAIN, r#"username=a password="${file:/p:k}""#, (false, true)),
            ("PLAIN", PLAIN, r#"username="${env:U}" password=b"#, (true, true)),
            ("PLAIN", PLAIN, r#"username=a password="${declared:/p:k}""#, (true, true)),
            ("PLAIN", PLAIN, r#"username=a password="b"#, (true, false)),
            ("OAUTHBEARER", OAUTH, r#"clientId=a clientSecret=b"#, (true, false)),
            ("OAUTHBEARER", OAUTH, r#"ssl.keystore.location="/k""#, (false, true)),
            ("OAUTHBEARER", OAUTH, "", (false, false)),
            ("AWS_MSK_IAM", AWS, r#"awsAccessKeyId=a awsSecretAccessKey=b"#, (true, false)),
            ("AWS_MSK_IAM", AWS, r#"awsProfileName=a"#, (false, true)),
            ("GSSAPI", KERBEROS, r#"keyTab="/k" principal=a"#, (false, true)),
        ];
        for (mechanism, module, options, expected) in rows {
            let entry = format!("{module} required {options};");
            let written = [("sasl.mechanism", mechanism), (JAAS, &entry)];
            let secrets = LoginSecrets::of(SaslPlaintext, &written.into_iter().collect());
            let found = (secrets.inline == [JAAS], secrets.borrowed == [JAAS]);
            assert_eq!(found, expected, "{entry}");
        }
    }

    #[test]
    fn only_the_secrets_that_the_protocol_uses_count() {
        let written = [
            ("sasl.mechanism", "OAUTHBEARER"),
            (JAAS, "${directory:/p:entry}"),
            (CLIENT_SECRET, "secret"),
            (TOKEN_URL, "file:///token"),
            (KEY, "key"),
            (KEYSTORE, "/k"),
            ("ssl.keystore.password", "local"),
        ];
        let written = written.into_iter().collect();
        #[rustfmt::skip]
        let rows = [
            (Plaintext, vec![], vec![]),
            (Ssl, vec![KEY], vec![KEYSTORE]),
            (SaslPlaintext, vec![CLIENT_SECRET], vec![JAAS, TOKEN_URL]),
            (SaslSsl, vec![CLIENT_SECRET, KEY], vec![JAAS, TOKEN_URL, KEYSTORE]),
        ];
        for (protocol, inline, borrowed) in rows {
            let expected = LoginSecrets { inline, borrowed };
            assert_eq!(LoginSecrets::of(protocol, &written), expected);
        }
    }
}
