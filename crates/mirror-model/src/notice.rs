//! What describe reports about a mirror besides the states of its partitions.

use tarn_wire::Str;

/// Something about a mirror or one of its topics that an operator should know, beyond the state of
/// partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// `refresh`, `topic`, `configs`, `join`: something does not work. `carried`: a fact.
    pub kind: Str,
    /// The topic, or the step of the refresh.
    pub item: Str,
    /// The text for the operator.
    pub text: String,
    /// Since when, epoch ms; −1 = not known.
    pub since_ms: i64,
}
