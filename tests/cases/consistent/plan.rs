//! What happens in a round. It depends only on the round's number.

/// How the mirror falls behind before the source dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lag {
    None,
    /// `credits` is paused until `latest` is compacted and the repartition topic is purged.
    PausedWhileCleaning,
    PausedTopic,
    ThrottledTopics,
    /// Each broker has another delay, so the coordinators' logs can also be behind the data.
    SlowLinks,
    SlowLinksAndPausedTopic,
    /// The source purges repartition records that were not copied.
    PurgedBeforeCopied,
    /// The source compacts records of `latest` that were not copied, and `credits` stays paused.
    CompactedBeforeCopied,
}

/// How the source dies. While its links are down, it keeps running for the next round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Death {
    /// SIGKILL of all brokers.
    Killed,
    LinksClosed,
    LinksSilent,
    /// Up to 600 ms apart.
    LinksClosedInTurn,
}

/// When one of three Tarn nodes is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    WhileMirroring,
    BeforeCommand,
    DuringCommand,
    AfterCommand,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) round: usize,
    pub(super) lag: Lag,
    pub(super) death: Death,
    /// Without a loss, Tarn has one node.
    pub(super) loss: Option<Loss>,
    /// The lost node, counted from the mirror's coordinator.
    pub(super) victim: i32,
    /// One source broker is killed before the others.
    pub(super) kills_broker: bool,
    /// The command is `kafka-mirrors.sh`.
    pub(super) uses_script: bool,
    /// The applications continue on Tarn after the failover.
    pub(super) resumes_applications: bool,
}

impl Plan {
    /// The periods have no common factor, so that the long form has all combinations.
    pub(super) fn of(round: usize, is_last_of_source: bool) -> Plan {
        let lags = [
            Lag::PausedWhileCleaning,
            Lag::SlowLinks,
            Lag::ThrottledTopics,
            Lag::PausedTopic,
            Lag::None,
            Lag::SlowLinksAndPausedTopic,
            [Lag::PurgedBeforeCopied, Lag::CompactedBeforeCopied][round / 7 % 2],
        ];
        let losses = [
            None,
            Some(Loss::BeforeCommand),
            Some(Loss::DuringCommand),
            Some(Loss::AfterCommand),
            None,
            Some(Loss::WhileMirroring),
            Some(Loss::DuringCommand),
            None,
        ];
        let cuts = [
            Death::LinksClosed,
            Death::LinksClosedInTurn,
            Death::LinksSilent,
        ];
        Plan {
            round,
            lag: lags[round % lags.len()],
            death: match is_last_of_source {
                true => Death::Killed,
                false => cuts[round % cuts.len()],
            },
            loss: losses[round % losses.len()],
            victim: [0, 1, 0, 2][round / losses.len() % 4],
            kills_broker: round % 11 == 7,
            uses_script: round % 13 == 3,
            resumes_applications: is_last_of_source,
        }
    }
}
