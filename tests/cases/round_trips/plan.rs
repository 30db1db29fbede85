//! What a seed chooses, as plain data. Any change to this file changes what every seed does.

use tarn_model::Random;

use super::names::Topic;

pub(super) const TRIPS_PER_SEED: usize = 4;
pub(super) const DAY_MS: i64 = 86_400_000;
const WEEK_MS: i64 = 7 * DAY_MS;
const YEAR_MS: i64 = 365 * DAY_MS;
const UNLIMITED: i64 = -1;
/// The number of keys in `Topic::Profiles`.
pub(super) const PROFILES: usize = 4;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) setup: Setup,
    pub(super) trips: Vec<Trip>,
}

#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) kafka: Defaults,
    pub(super) tarn: Defaults,
    /// Set on `Topic::Archive`, which otherwise has the broker's.
    pub(super) archive_retention_ms: Option<i64>,
    /// The topics of a second mirror of the same Kafka.
    pub(super) second_mirror: Vec<Topic>,
    /// How often Streams deletes what it has read from its repartition topic.
    pub(super) purge_interval_ms: i64,
}

/// Broker configs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Defaults {
    retention_ms: i64,
    compression: &'static str,
    producer_expiration_ms: i64,
}

/// Something that applications or administrators do, on whichever cluster is the primary.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Writes so many new numbers to a topic.
    Append(Topic, usize),
    /// The teller processes all orders, with a transaction for each.
    Transfer {
        aborts_first: bool,
    },
    /// A second teller leaves a transaction open until the cluster stops being the primary.
    Hang,
    /// Streams processes all input.
    Count,
    /// Streams dies after its first stage, with records in the repartition topic.
    Crash,
    Put(usize),
    Delete(usize),
    /// The reader advances by up to so many records in each partition.
    Read(Topic, usize),
    CreateTopic {
        is_compacted: bool,
    },
    DeleteTopic,
    /// `Topic::Events` gets another partition.
    Grow,
    Configure(Topic, &'static str, i64),
    /// Grants or revokes the permission of a user.
    ToggleAcl(usize),
    /// Enough time passes for the short retention, the tombstones and the producers to expire.
    Idle,
}

#[derive(Debug)]
pub(super) struct Trip {
    /// On Kafka, before the readiness check.
    pub(super) mirrored: Vec<Step>,
    pub(super) paused: Option<Topic>,
    /// On Kafka, after the check and the pause.
    pub(super) lagging: Vec<Step>,
    /// On Kafka, when Tarn can no longer reach it.
    pub(super) isolated: Vec<Step>,
    pub(super) is_consistent: bool,
    pub(super) on_tarn: Vec<Step>,
    /// On Tarn, after the bank and Streams have processed everything and stopped.
    pub(super) before_failback: Vec<Step>,
    pub(super) kafka_returns: Return,
    /// Whether the offsets of the reader expire on Kafka during the outage.
    pub(super) offsets_expire: bool,
    pub(super) consent: Consent,
    pub(super) trouble: Option<Trouble>,
    /// Whether the operator repeats the failback once the applications are back on Kafka.
    pub(super) repeats_failback: bool,
    pub(super) offset_gap: i32,
    pub(super) fault: Option<Fault>,
}

/// A cluster is half alive during a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) during: During,
    pub(super) side: Side,
    pub(super) state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum During {
    Check,
    /// It takes the place of the disaster and the failover.
    Switchover,
    Failover,
    Failback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Kafka,
    Tarn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    DeposedLeader,
    StalledFollower,
    TooFewInSync,
    BrokenLink,
    NoQuorum,
}

/// The state of Kafka after the outage.
#[derive(Clone, Copy, Debug)]
pub(super) enum Return {
    Intact,
    LostTopic(Topic, Defaults),
    Rebuilt(Defaults),
}

/// The options with which the operator agrees to the choices of the failback.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Consent {
    pub(super) tables: bool,
    pub(super) new_topics: bool,
    pub(super) configs: bool,
    pub(super) acls: bool,
    pub(super) removal: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// An earlier command was suspended, and continues when the failback is complete.
    Suspended,
    /// An earlier command is still running.
    Overlapping,
    /// The reader has a member on Kafka.
    EarlyConsumer,
}

/// Limits the steps that are drawn.
#[derive(Clone, Copy)]
enum Phase {
    Mirrored,
    Unmirrored,
    OnTarn,
    Quiet,
}

impl Plan {
    /// The first trips of a seed are the same for every number of `trips`.
    pub(super) fn of(seed: u64, trips: usize) -> Plan {
        let random = &mut Random(seed);
        Plan {
            seed,
            setup: Setup::draw(random),
            trips: Vec::from_iter((0..trips.min(TRIPS_PER_SEED)).map(|index| {
                let mut trip = Trip::draw(random);
                trip.offset_gap = [0, 1_000_000, 3][(seed as usize + index) % 3];
                trip.add_fault(Fault::nth(seed as usize * TRIPS_PER_SEED + index));
                trip
            })),
        }
    }
}

fn one_in(random: &mut Random, count: usize) -> bool {
    random.below(count) == 0
}

fn any_topic(random: &mut Random) -> Topic {
    let all = Topic::all();
    all[random.below(all.len())]
}

impl Defaults {
    fn draw(random: &mut Random, retentions_ms: [i64; 4]) -> Defaults {
        Defaults {
            retention_ms: random.pick(retentions_ms),
            compression: random.pick(["producer", "producer", "gzip", "zstd"]),
            producer_expiration_ms: random.pick([DAY_MS, 1_000]),
        }
    }

    pub(super) fn configs(&self) -> [(&'static str, String); 3] {
        [
            ("log.retention.ms", self.retention_ms.to_string()),
            ("compression.type", self.compression.to_owned()),
            (
                "producer.id.expiration.ms",
                self.producer_expiration_ms.to_string(),
            ),
        ]
    }
}

impl Setup {
    fn draw(random: &mut Random) -> Setup {
        let second_mirror = match random.below(6) {
            0 => vec![Topic::Credits, Topic::Profiles],
            1 => vec![random.pick(Topic::BANK), random.pick(Topic::PLAIN)],
            2 => Topic::STREAMS.to_vec(),
            _ => Vec::new(),
        };
        Setup {
            kafka: Defaults::draw(random, [UNLIMITED, UNLIMITED, WEEK_MS, YEAR_MS]),
            tarn: Defaults::draw(random, [UNLIMITED, UNLIMITED, WEEK_MS, DAY_MS]),
            archive_retention_ms: one_in(random, 4).then_some(YEAR_MS),
            second_mirror,
            purge_interval_ms: random.pick([0, 0, DAY_MS]),
        }
    }

    /// Whether transactions write to the topics of both mirrors.
    pub(super) fn splits_bank(&self) -> bool {
        (Topic::BANK.iter()).any(|topic| self.second_mirror.contains(topic))
    }
}

impl Fault {
    /// Any 30 consecutive trips have every state during every command.
    fn nth(trip: usize) -> Fault {
        const COMMANDS: [(During, Side); 6] = [
            (During::Check, Side::Kafka),
            (During::Failback, Side::Kafka),
            (During::Switchover, Side::Tarn),
            (During::Switchover, Side::Kafka),
            (During::Failover, Side::Kafka),
            (During::Failback, Side::Tarn),
        ];
        const STATES: [State; 5] = [
            State::StalledFollower,
            State::BrokenLink,
            State::TooFewInSync,
            State::NoQuorum,
            State::DeposedLeader,
        ];
        let (during, side) = COMMANDS[trip % COMMANDS.len()];
        Fault {
            during,
            side,
            state: STATES[trip % STATES.len()],
        }
    }
}

impl Trip {
    pub(super) fn fault_during(&self, command: During) -> Option<Fault> {
        self.fault.filter(|fault| fault.during == command)
    }

    /// Removes what the fault takes the place of.
    fn add_fault(&mut self, fault: Fault) {
        self.fault = Some(fault);
        match fault.during {
            During::Check => {}
            During::Switchover => {
                self.paused = None;
                self.lagging.clear();
                self.isolated.clear();
            }
            During::Failover => self.paused = self.paused.filter(|topic| *topic != Topic::Events),
            During::Failback => self.trouble = None,
        }
    }

    fn draw(random: &mut Random) -> Trip {
        let new_defaults = Defaults::draw(random, [WEEK_MS, WEEK_MS, WEEK_MS, UNLIMITED]);
        let troubles = [
            Trouble::Suspended,
            Trouble::Overlapping,
            Trouble::EarlyConsumer,
        ];
        Trip {
            mirrored: steps(random, Phase::Mirrored, 4),
            paused: one_in(random, 2).then(|| any_topic(random)),
            lagging: steps(random, Phase::Unmirrored, 3),
            isolated: steps(random, Phase::Unmirrored, 3),
            is_consistent: !one_in(random, 4),
            on_tarn: steps(random, Phase::OnTarn, 6),
            before_failback: steps(random, Phase::Quiet, 3),
            kafka_returns: match random.below(6) {
                0 => Return::Rebuilt(new_defaults),
                1 => Return::LostTopic(any_topic(random), new_defaults),
                _ => Return::Intact,
            },
            offsets_expire: one_in(random, 4),
            consent: Consent {
                tables: !one_in(random, 3),
                new_topics: one_in(random, 2),
                configs: one_in(random, 2),
                acls: one_in(random, 2),
                removal: one_in(random, 6),
            },
            trouble: one_in(random, 2).then(|| random.pick(troubles)),
            repeats_failback: one_in(random, 3),
            offset_gap: 0,
            fault: None,
        }
    }
}

/// Between one and `most` activities.
fn steps(random: &mut Random, phase: Phase, most: usize) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..=random.below(most) {
        steps.extend(match (phase, random.below(10)) {
            (Phase::Quiet, 0..4) => vec![Step::Idle],
            (Phase::Quiet, _) | (_, 0..3) => plain_activity(random),
            (Phase::Unmirrored | Phase::OnTarn, 3) => vec![Step::Hang],
            (Phase::Unmirrored, 4) => vec![topic_change(random)],
            (Phase::Unmirrored, _) | (_, 7..) => application_activity(random),
            _ => vec![administration(random)],
        });
    }
    steps
}

fn application_activity(random: &mut Random) -> Vec<Step> {
    let orders = Step::Append(Topic::Orders, 1 + random.below(3));
    let clicks = Step::Append(Topic::Clicks, 1 + random.below(6));
    let transfer = Step::Transfer {
        aborts_first: one_in(random, 3),
    };
    match random.below(8) {
        0 => vec![orders],
        1..4 => vec![orders, transfer],
        4 => vec![clicks],
        5 => vec![clicks, Step::Count],
        _ => vec![clicks, Step::Crash],
    }
}

fn plain_activity(random: &mut Random) -> Vec<Step> {
    let topic = random.pick([Topic::Events, Topic::Archive, Topic::Metrics]);
    let append = Step::Append(topic, 1 + random.below(6));
    match random.below(6) {
        0 => vec![Step::Put(random.below(PROFILES))],
        1 | 2 => vec![Step::Delete(random.below(PROFILES))],
        3 => vec![append],
        _ => vec![append, Step::Read(topic, 1 + random.below(6))],
    }
}

fn topic_change(random: &mut Random) -> Step {
    let is_compacted = one_in(random, 2);
    random.pick([
        Step::CreateTopic { is_compacted },
        Step::DeleteTopic,
        Step::Grow,
    ])
}

fn administration(random: &mut Random) -> Step {
    let topic = random.pick([Topic::Events, Topic::Archive]);
    match random.below(7) {
        0 => Step::Configure(topic, "retention.ms", random.pick([UNLIMITED, 2 * YEAR_MS])),
        1 => Step::Configure(topic, "retention.bytes", 1 << (30 + random.below(4))),
        2 => Step::ToggleAcl(random.below(2)),
        3 => Step::Idle,
        _ => topic_change(random),
    }
}
