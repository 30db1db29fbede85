//! Reads `sasl.jaas.config`: `MODULE FLAG name="value" …;`, with Java's quotes, escapes and
//! comments. Five modules are known, and nothing is ever loaded (CVE-2023-25194). Not here: what an
//! option means.
//!
//! No error quotes the text: behind a misplaced quote any word may be a part of a password.

use super::Mechanism;
use crate::{InvalidKey, Properties};

const KEY: &str = "sasl.jaas.config";

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTHBEARER: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
const AWS_MSK_IAM: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// With one module they all mean the same.
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

enum Token {
    Text(String),
    Equals,
    Semicolon,
}

/// Refuses `sasl.jaas.config`.
pub(super) fn invalid(reason: impl Into<String>) -> InvalidKey {
    InvalidKey::new(KEY, reason)
}

/// The class that holds the options of a mechanism.
pub(super) fn module_of(mechanism: Mechanism) -> &'static str {
    match mechanism {
        Mechanism::Plain => PLAIN,
        Mechanism::Scram(_) => SCRAM,
        Mechanism::OAuthBearer => OAUTHBEARER,
        Mechanism::AwsMskIam => AWS_MSK_IAM,
        Mechanism::Gssapi => KERBEROS,
    }
}

/// The value of `sasl.jaas.config` for a user and a password; `None` if the mechanism has neither.
pub fn with_password(mechanism: Mechanism, user: &str, password: &str) -> Option<String> {
    let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let (module, user, password) = (module_of(mechanism), escape(user), escape(password));
    matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_))
        .then(|| format!("{module} required username=\"{user}\" password=\"{password}\";"))
}

/// The user that a client with these configs logs in as, if they name one.
pub fn user_name(properties: &Properties) -> Option<String> {
    let mechanism = Mechanism::parse(properties.get("sasl.mechanism")?).ok()?;
    let options = options(properties, mechanism).ok()?;
    let user = match mechanism {
        // What a broker's default rule makes of it.
        Mechanism::Gssapi => options.get("principal")?.split(['/', '@']).next(),
        _ => options.get("username"),
    };
    user.map(str::to_owned)
}

/// Whether `sasl.jaas.config` is an entry for Kerberos. A malformed one counts if it names the
/// module, so that its error is about the syntax.
pub(crate) fn is_for_kerberos(properties: &Properties) -> bool {
    let text = properties.get(KEY).unwrap_or_default();
    match tokens(text) {
        Ok(tokens) => matches!(tokens.first(), Some(Token::Text(module)) if module == KERBEROS),
        Err(_) => text.contains(KERBEROS),
    }
}

/// The options of the module; none when the key is not set.
pub fn options(properties: &Properties, mechanism: Mechanism) -> Result<Properties, InvalidKey> {
    let Some(text) = properties.get(KEY) else {
        return Ok(Properties::default());
    };
    let tokens = tokens(text).map_err(invalid)?;
    let [Token::Text(module), Token::Text(flag), rest @ ..] = &tokens[..] else {
        return Err(invalid("expected MODULE required name=\"value\" ...;"));
    };
    check_module(module, mechanism)?;
    if !CONTROL_FLAGS.contains(&flag.to_ascii_lowercase().as_str()) {
        return Err(invalid("expected `required` after the login module"));
    }
    let (mut options, mut rest) = (Vec::new(), rest);
    while let [Token::Text(name), Token::Equals, Token::Text(value), ..] = rest {
        options.push((name, value));
        rest = &rest[3..];
    }
    match rest {
        [Token::Semicolon] => Ok(options.into_iter().collect()),
        [Token::Semicolon, ..] => Err(invalid(
            "unexpected text after `;`: specify only one login module",
        )),
        [] => Err(invalid("the value must end with `;`")),
        _ => Err(invalid(format!(
            "option {} is not of the form name=\"value\"",
            options.len() + 1
        ))),
    }
}

fn check_module(module: &str, mechanism: Mechanism) -> Result<(), InvalidKey> {
    let wanted = module_of(mechanism);
    // Both only hold a name and a password, and configurations in the field mix them up.
    let holds_password = |module| [PLAIN, SCRAM].contains(&module);
    if module == wanted || holds_password(module) && holds_password(wanted) {
        return Ok(());
    }
    let name = mechanism.name();
    Err(invalid(format!(
        "this login module is not supported; {name} requires {wanted}"
    )))
}

fn tokens(mut text: &str) -> Result<Vec<Token>, &'static str> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let (token, rest) = match text.as_bytes() {
            [] => return Ok(tokens),
            [b'/', b'/', ..] => (None, text.split_once('\n').unwrap_or_default().1),
            [b'/', b'*', ..] => {
                let end = text[2..].split_once("*/");
                (None, end.ok_or("a comment is not closed")?.1)
            }
            [b'=', ..] => (Some(Token::Equals), &text[1..]),
            [b';', ..] => (Some(Token::Semicolon), &text[1..]),
            [quote @ (b'"' | b'\''), ..] => {
                let quoted = quoted(&text[1..], char::from(*quote));
                let (value, rest) = quoted.ok_or("a quote is not closed")?;
                (Some(Token::Text(value)), rest)
            }
            _ => {
                let end = text.find(|c: char| c.is_whitespace() || "=;\"'".contains(c));
                let (word, rest) = text.split_at(end.unwrap_or(text.len()));
                (Some(Token::Text(word.to_owned())), rest)
            }
        };
        tokens.extend(token);
        text = rest;
    }
}

/// The value in front of the closing quote, and the text behind it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '\\' => value.push(escaped(&mut chars)?),
            c if c == quote => return Some((value, chars.as_str())),
            c => value.push(c),
        }
    }
}

/// The character that a backslash begins, as Java's `StreamTokenizer` reads it.
fn escaped(chars: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = chars.as_str();
    let digits = rest.bytes().take(3);
    let digits = digits.take_while(|b| (b'0'..=b'7').contains(b)).count();
    for len in (1..=digits).rev() {
        if let Ok(octal) = u8::from_str_radix(&rest[..len], 8) {
            *chars = rest[len..].chars();
            return Some(char::from(octal));
        }
    }
    Some(match chars.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_password_is_read_back_unchanged() {
        for password in ["", r#"a"b\c\"; \101 // '"#, "\u{e9}\n"] {
            let text = with_password(Mechanism::Plain, "u", password).unwrap();
            let read = options(&Properties::from_iter([(KEY, &*text)]), Mechanism::Plain);
            assert_eq!(read.unwrap().raw("password"), Some(password));
        }
    }
}
