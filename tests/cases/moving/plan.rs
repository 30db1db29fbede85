//! The applications of a round, and the request at which each is cut off.

use std::fmt;

use kafka_protocol::messages::ApiKey::{
    self, AddOffsetsToTxn, AddPartitionsToTxn, ConsumerGroupHeartbeat, EndTxn, Fetch,
    FindCoordinator, Heartbeat, JoinGroup, OffsetCommit, OffsetFetch, Produce, SyncGroup,
    TxnOffsetCommit,
};

use self::Library::{FranzGo, Java3, Java4, Librdkafka, Sarama};
use self::Role::{Assigned, ClassicGroup, ConsumerGroup, Copier, Producer, Streams};

/// Of every topic. Each Kafka broker leads one.
pub(super) const PARTITIONS: i32 = 3;
pub(super) const LIBRARIES: [Library; 5] = [Java4, Java3, Librdkafka, FranzGo, Sarama];
pub(super) const CONSUMERS: &[Role] = &[Assigned, ClassicGroup, ConsumerGroup];
/// The roles that commit offsets.
pub(super) const GROUPS: &[Role] = &[ClassicGroup, ConsumerGroup, Copier, Streams];
pub(super) const TRANSACTIONAL: &[Role] = &[Copier, Streams];

/// Named as the sections of the guide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Move {
    Switchover,
    Failover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Library {
    Java4,
    Java3,
    Librdkafka,
    FranzGo,
    Sarama,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// An idempotent producer. It writes the input of its library's other applications.
    Producer,
    /// A consumer without a group.
    Assigned,
    /// Two members with the classic protocol.
    ClassicGroup,
    /// Two members with the protocol of KIP-848.
    ConsumerGroup,
    /// Copies its input in transactions that include its offsets.
    Copier,
    /// Counts its input exactly once, with two threads.
    Streams,
}

impl Library {
    fn has(self, role: Role) -> bool {
        match role {
            Producer | Assigned | ClassicGroup => true,
            ConsumerGroup => !matches!(self, Java3 | Sarama),
            Copier => self != Sarama,
            Streams => self == Java4,
        }
    }
}

impl Role {
    pub(super) const ALL: [Role; 6] = [
        Producer,
        Assigned,
        ClassicGroup,
        ConsumerGroup,
        Copier,
        Streams,
    ];

    pub(super) fn word(self) -> &'static str {
        match self {
            Producer => "producer",
            Assigned => "assigned",
            ClassicGroup => "classic",
            ConsumerGroup => "consumer",
            Copier => "copier",
            Streams => "streams",
        }
    }

    /// At most five, so that ten rounds cut before and after each.
    fn requests(self, library: Library) -> &'static [ApiKey] {
        let has_kip_890 = matches!(library, Java4 | FranzGo);
        match self {
            Producer => &[Produce],
            Assigned => &[Fetch],
            ClassicGroup => &[JoinGroup, SyncGroup, Heartbeat, OffsetCommit, OffsetFetch],
            ConsumerGroup => &[ConsumerGroupHeartbeat, OffsetCommit, Fetch, FindCoordinator],
            Streams => &[TxnOffsetCommit, EndTxn, Produce],
            Copier if has_kip_890 => &[Produce, EndTxn, TxnOffsetCommit],
            Copier => &[
                AddPartitionsToTxn,
                EndTxn,
                AddOffsetsToTxn,
                TxnOffsetCommit,
                Produce,
            ],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cut {
    /// Kafka does not get the request.
    Before(ApiKey),
    /// The client does not get the response.
    After(ApiKey),
}

#[derive(Debug)]
pub(super) struct Application {
    /// Also its group, its transactional id, its output topic and the start of its client ids.
    pub(super) name: String,
    /// The topic of its library's producer.
    pub(super) input: String,
    pub(super) library: Library,
    pub(super) role: Role,
    pub(super) cut: Cut,
}

impl Application {
    /// The client id of a member that must join, because a stable group does not send the request.
    pub(super) fn late_member(&self) -> Option<String> {
        let (Cut::Before(request) | Cut::After(request)) = self.cut;
        match request {
            // This id is not cut off, so the cut meets an established member.
            JoinGroup | SyncGroup => Some(format!("late-{}", self.name)),
            FindCoordinator | OffsetFetch => Some(format!("{}-late", self.name)),
            _ => None,
        }
    }
}

pub(super) struct Plan {
    pub(super) round: usize,
    pub(super) kind: Move,
    /// The start of the names of all its topics and groups.
    pub(super) prefix: String,
    pub(super) applications: Vec<Application>,
}

impl Plan {
    pub(super) fn new(round: usize) -> Plan {
        let prefix = format!("r{round}-");
        let earlier_of_its_kind = (round - 1) / 2;
        let mut applications = Vec::new();
        for (index, library) in LIBRARIES.into_iter().enumerate() {
            let name = |role: Role| format!("{prefix}{library:?}-{}", role.word());
            for role in Role::ALL.into_iter().filter(|role| library.has(*role)) {
                let requests = role.requests(library).iter();
                let cuts =
                    requests.flat_map(|&request| [Cut::Before(request), Cut::After(request)]);
                applications.push(Application {
                    name: name(role),
                    input: name(Producer),
                    library,
                    role,
                    // The stride gives the libraries different cuts in one round.
                    cut: cuts.cycle().nth(earlier_of_its_kind + 3 * index).unwrap(),
                });
            }
        }
        Plan {
            round,
            kind: [Move::Failover, Move::Switchover][round % 2],
            prefix,
            applications,
        }
    }

    pub(super) fn with_roles(&self, roles: &[Role]) -> impl Iterator<Item = &Application> {
        let applications = self.applications.iter();
        applications.filter(|application| roles.contains(&application.role))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Round {}: {:?}", self.round, self.kind)?;
        for application in &self.applications {
            write!(out, "\n  {} {:?}", application.name, application.cut)?;
        }
        Ok(())
    }
}
