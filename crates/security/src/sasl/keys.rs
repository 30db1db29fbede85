//! Reads `sasl.*` keys that hold numbers, lists and names of Java classes. Not here: what they
//! mean.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::{InvalidKey, Properties};

/// The packages of the classes that Kafka and Amazon ship. Some classes moved inside them from one
/// release to the next, so a class is known by such a package and its simple name.
const PACKAGES: [&str; 2] = [
    "org.apache.kafka.common.security.",
    "software.amazon.msk.auth.iam.",
];

/// The simple name of the class that `key` names. Tarn runs no classes, so a class whose work it
/// does not do itself is refused: it may be the one that keeps strangers out.
pub(super) fn class(
    properties: &Properties,
    key: &str,
    understood: &[&'static str],
) -> Result<Option<&'static str>, InvalidKey> {
    let Some(class) = properties.get(key) else {
        return Ok(None);
    };
    let is_shipped = PACKAGES.iter().any(|package| class.starts_with(package));
    let simple = class.rsplit('.').next().filter(|_| is_shipped);
    match understood.iter().find(|name| simple == Some(name)) {
        Some(name) => Ok(Some(name)),
        None => {
            let reason = format!(
                "Tarn cannot run Java classes; for this mechanism it has built-in equivalents of \
                 {} only: remove this config, or set it to the fully qualified name of such a \
                 class",
                understood.join(", ")
            );
            Err(InvalidKey::new(key, reason))
        }
    }
}

/// The number that `key` is set to.
pub(super) fn number<T: FromStr + PartialOrd + Display>(
    properties: &Properties,
    key: &str,
    range: RangeInclusive<T>,
) -> Result<Option<T>, InvalidKey> {
    let parse = |text: &str| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        let (min, max) = (range.start(), range.end());
        number.ok_or_else(|| InvalidKey::new(key, format!("must be a number from {min} to {max}")))
    };
    properties.get(key).map(parse).transpose()
}

/// Whether `key` is set to `true`.
pub(super) fn flag(properties: &Properties, key: &str) -> bool {
    let value = properties.get(key);
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The items between the commas of `key`.
pub(super) fn list(properties: &Properties, key: &str) -> Vec<String> {
    let items = properties.get(key).unwrap_or_default().split(',');
    let items = items.map(str::trim).filter(|item| !item.is_empty());
    items.map(str::to_owned).collect()
}
