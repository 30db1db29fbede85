//! The actions of ConsistentMirrorFailover, which brokers and tools share.

/// What a ConsistentMirrorFailover request asks for. The values are those on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsistentAction {
    /// Whether there was a point at the last step, and which groups are held back.
    Describe = 0,
    /// The current point, and what a plain failover tears.
    Preview = 1,
    /// Fail over at the current point.
    FailOver = 2,
    /// After a switchover: read the source's final state, and adopt every commit that is whole.
    AdoptFinal = 3,
}

impl ConsistentAction {
    /// `None` for an unknown value.
    pub fn from_code(code: i8) -> Option<ConsistentAction> {
        let all = [
            Self::Describe,
            Self::Preview,
            Self::FailOver,
            Self::AdoptFinal,
        ];
        all.into_iter().find(|it| *it as i8 == code)
    }
}
