//! What limits the copy of a partition that is behind its source.

/// Why a partition is not copied faster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyLimit {
    /// A rate that is configured on this cluster.
    Throttle,
    /// The source delays its responses because of a client quota.
    SourceQuota,
    /// The mirror uses all the connections that its configs allow.
    Connections,
    /// The source rejects further connections.
    SourceConnections,
    /// More connections do not raise the rate, so the link or the source is saturated.
    Network,
    /// This broker cannot append faster.
    Destination,
}

impl CopyLimit {
    const ALL: [CopyLimit; 6] = [
        CopyLimit::Throttle,
        CopyLimit::SourceQuota,
        CopyLimit::Connections,
        CopyLimit::SourceConnections,
        CopyLimit::Network,
        CopyLimit::Destination,
    ];

    /// Its name in the protocol and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            CopyLimit::Throttle => "throttle",
            CopyLimit::SourceQuota => "sourceQuota",
            CopyLimit::Connections => "connections",
            CopyLimit::SourceConnections => "sourceConnections",
            CopyLimit::Network => "network",
            CopyLimit::Destination => "destination",
        }
    }

    /// `None` for a name that this release does not know.
    pub fn from_name(name: &str) -> Option<CopyLimit> {
        CopyLimit::ALL.into_iter().find(|it| it.name() == name)
    }
}
