//! The table of goals: each goal of the broker and of the mirror, its cases, what is counted, and
//! which figure is the target and which the stretch target.
//!
//! A verdict is always computed from this table and the measured figures. Not here: how anything is
//! measured (`scenarios`).

mod everyday;

/// What is counted, with its unit. Scenarios and this table use the same words, so that figures
/// find their goal.
pub mod measure {
    /// User and system time of the processes under test for 10^9 bytes: of values, or of whole
    /// batches where the scenario says so.
    pub const PROCESSOR_S_PER_GB: &str = "processor s/GB";
    /// User and system time of the processes under test, as a share of one core.
    pub const PERCENT_OF_A_CORE: &str = "% of a core";
    /// 10^6 bytes a second of wall time.
    pub const MB_PER_S: &str = "MB/s";
    /// Committed transactions in a second.
    pub const TRANSACTIONS_PER_S: &str = "transactions/s";
    /// Synchronous offset commits in a second.
    pub const COMMITS_PER_S: &str = "commits/s";
    /// The part of [`PROCESSOR_S_PER_GB`] that a JVM's compiler threads used; small if it is warm.
    pub const JIT_S_PER_GB: &str = "JIT processor s/GB";
    /// Bytes written to the block device for each byte of values and each replica.
    pub const DISK_BYTES_PER_BYTE: &str = "disk bytes/byte";
    /// [`PROCESSOR_S_PER_GB`] of the source with a destination, less that without one.
    pub const SOURCE_ADDED_S_PER_GB: &str = "added source processor s/GB";
    /// The CPU of the source without a destination.
    pub const SOURCE_ALONE_S_PER_GB: &str = "source processor s/GB alone";
    /// The idle time of the machine, as a share of one core.
    pub const IDLE_PERCENT: &str = "% of a core idle";
    /// Syncs of one Tarn broker in a second.
    pub const SYNCS_PER_S: &str = "syncs/s";
    /// [`SYNCS_PER_S`] as a multiple of its value with 8 partitions in the same round.
    pub const SYNC_GROWTH: &str = "times the syncs of 8 partitions";
    /// What the link carries of what it could.
    pub const PERCENT_OF_LINK: &str = "% of the link";
    /// A rate as a share of what 32 plain connections read over the same link.
    pub const PERCENT_OF_CONTROL: &str = "% of the control";
    /// Wall time, less that of the same work without network delay.
    pub const SECONDS_ADDED: &str = "s added";
    /// Median latency.
    pub const P50_MS: &str = "p50 ms";
    /// 99th percentile of the latency.
    pub const P99_MS: &str = "p99 ms";
    /// 99.9th percentile of the latency.
    pub const P999_MS: &str = "p99.9 ms";
    /// Longest latency.
    pub const MAX_MS: &str = "max ms";
    /// Wall time.
    pub const SECONDS: &str = "s";
    /// Until every partition has accepted a write.
    pub const FAILOVER_S: &str = "s to fail over";
    /// The measure that the case names, as a multiple of its value at a tenth of the size.
    pub const GROWTH: &str = "times a tenth";
    /// Resident memory of the processes under test.
    pub const MIB: &str = "MiB";
    /// A latency as a multiple of the same latency without disturbance, same side, same round.
    pub const TIMES_UNDISTURBED: &str = "times undisturbed";
    /// How many partitions the figures of a case are of, where a Java broker held fewer than the
    /// case's name says.
    pub const PARTITIONS_HELD: &str = "partitions held";
    /// A mirror's CPU as a multiple of that of a mirror beside it that tracks nothing.
    pub const TIMES_UNTRACKED: &str = "times untracked";
    /// A mirror's CPU as a multiple of that of a mirror without an archive in the same round.
    pub const TIMES_UNARCHIVED: &str = "times without an archive";
    /// Transactions committed since the start of the load.
    pub const TRANSACTIONS: &str = "transactions";
    /// Transactions that a failover left committed in part.
    pub const TORN: &str = "torn transactions";
    /// From the oldest commit that a failover lost to the source's last append.
    pub const POINT_AGE_S: &str = "s from the point";
    /// From the oldest batch that was not copied to the source's last append.
    pub const SLOWEST_AGE_S: &str = "s from the slowest partition";
    /// By how much [`POINT_AGE_S`] exceeds [`SLOWEST_AGE_S`].
    pub const BEHIND_SLOWEST_S: &str = "s behind the slowest partition";
    /// Requests to a bucket.
    pub const REQUESTS: &str = "requests";
    /// Bytes that the source sent, with all headers, for each byte of the log or of the values.
    pub const SENT_PER_BYTE: &str = "sent bytes/byte";
    /// User-space instructions of all nodes for one mirrored append.
    pub const INSTRUCTIONS: &str = "instructions/append";
    /// The longest time from a record's scheduled send until a consumer of the copy has it.
    pub const LONGEST_LAG_S: &str = "s of longest lag";
    /// The longest time from an offset commit on the source until the mirror returns it.
    pub const COMMIT_AGE_S: &str = "s to sync an offset";
    /// The CPU of a command, and of the nodes that work for it.
    pub const PROCESSOR_S: &str = "processor s";
    /// The CPU of all nodes until a restarted one is in sync.
    pub const RESTART_PROCESSOR_S: &str = "processor s to restart";
    /// The CPU of all nodes during a consistent failover.
    pub const FAILOVER_PROCESSOR_S: &str = "processor s to fail over";
}

/// The cases of K1, K2 and K4. All but the last are paced.
pub const KEYED_CASES: [&str; 4] = [
    "8 partitions",
    "100 partitions",
    "1,000 partitions",
    "100 partitions, unthrottled",
];

/// The cases of S1, H1 and H3.
pub const STANDBY_CASES: [&str; 2] = ["100 partitions", "1,000 partitions"];

/// The second case of `standby-wan`.
pub const FAR_STANDBY_CASE: &str = "1,000 partitions, 70 ms";

/// The cases of Z2.
pub const PARTITION_CASES: [&str; 2] = ["2,000 partitions", "20,000 partitions"];

/// The uneven logs of W2, on the current Kafka and on the oldest.
pub const UNEVEN_CASES: [[&str; 3]; 2] = [
    ["documents", "phases", "runs"],
    [
        "documents, Kafka 2.1",
        "phases, Kafka 2.1",
        "runs, Kafka 2.1",
    ],
];

/// The cases of A2.
pub const ARCHIVE_READ_CASES: [&str; 2] = ["8 partitions", "1 partition"];

/// The cases of A3.
pub const ARCHIVE_COST_CASES: [&str; 2] = ["10,000 idle partitions", "bulk copy"];

/// Which way is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Better {
    /// Smaller figures win; the ratio is rival ÷ Tarn.
    Less,
    /// Larger figures win; the ratio is Tarn ÷ rival.
    More,
}

impl Better {
    /// The direction of one of [`measure`]: rates are maximized, costs and times minimized.
    #[must_use]
    pub fn of(measure: &str) -> Self {
        use self::measure::*;
        match measure {
            MB_PER_S | TRANSACTIONS_PER_S | COMMITS_PER_S | PERCENT_OF_LINK
            | PERCENT_OF_CONTROL | IDLE_PERCENT => Self::More,
            _ => Self::Less,
        }
    }
}

/// What has to hold for a figure. Everything given must hold.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Bound {
    /// Least ratio to the rival, formed so that more is better.
    pub ratio: Option<f64>,
    /// The figure itself: at most this when less is better, at least this when more is.
    pub absolute: Option<f64>,
}

/// One figure of a goal that has a target.
#[derive(Clone, Debug)]
pub struct Case {
    /// What is measured, as in [`crate::scenario::Sample::case`]; empty when the goal has one case.
    pub name: &'static str,
    /// One of [`measure`].
    pub measure: &'static str,
    /// What must be shown.
    pub target: Bound,
    /// What to try for.
    pub stretch: Bound,
}

/// One goal: what shall be shown of the broker or of the mirror.
#[derive(Clone, Debug)]
pub struct Goal {
    /// The key of its samples in the stored results: "P1".
    pub id: &'static str,
    /// Its name in the output.
    pub title: &'static str,
    /// The figures with targets. Figures that have none are shown beside them.
    pub cases: Vec<Case>,
}

/// How a goal, or a case of it, came out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// There are no figures.
    NotMeasured,
    /// The target was not reached.
    Missed,
    /// The target was reached, the stretch target was not.
    Met,
    /// The stretch was reached.
    Stretch,
}

impl Verdict {
    /// How the output says it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::NotMeasured => "not measured",
            Self::Missed => "missed",
            Self::Met => "met",
            Self::Stretch => "met (stretch)",
        }
    }
}

impl Bound {
    const fn ratio(ratio: f64) -> Self {
        Self {
            ratio: Some(ratio),
            absolute: None,
        }
    }

    const fn absolute(absolute: f64) -> Self {
        Self {
            ratio: None,
            absolute: Some(absolute),
        }
    }

    /// Whether it holds; `None` when what it compares with was not measured.
    fn holds(&self, better: Better, own: f64, rival: Option<f64>) -> Option<bool> {
        let by_value = self.absolute.is_none_or(|bound| match better {
            Better::Less => own <= bound,
            Better::More => own >= bound,
        });
        let Some(wanted) = self.ratio else {
            return Some(by_value);
        };
        if !by_value {
            return Some(false);
        }
        Some(ratio(better, own, rival?) >= wanted)
    }
}

/// How many times better `own` is than `rival`. Infinite when nothing was used or the rival did
/// nothing.
#[must_use]
pub fn ratio(better: Better, own: f64, rival: f64) -> f64 {
    match better {
        Better::Less => rival / own,
        Better::More => own / rival,
    }
}

impl Case {
    /// The verdict on a median of Tarn and of the rival.
    #[must_use]
    pub fn verdict(&self, own: Option<f64>, rival: Option<f64>) -> Verdict {
        let Some(own) = own else {
            return Verdict::NotMeasured;
        };
        let holds = |bound: &Bound| bound.holds(Better::of(self.measure), own, rival);
        match (holds(&self.target), holds(&self.stretch)) {
            (None, _) => Verdict::NotMeasured,
            (Some(false), _) => Verdict::Missed,
            (Some(true), Some(true)) => Verdict::Stretch,
            (Some(true), _) => Verdict::Met,
        }
    }
}

/// The goal called `id`.
#[must_use]
pub fn find(id: &str) -> Option<Goal> {
    all().into_iter().find(|goal| goal.id == id)
}

/// Every goal: those of the broker, of the mirror, of the coordinators, of keyed producers, of
/// the failover, of a standby and of its archive.
#[must_use]
pub fn all() -> Vec<Goal> {
    let mut goals = stock_client_goals();
    goals.extend(mirror_goals());
    goals.extend(coordination_goals());
    goals.extend(keyed_goals());
    goals.extend(recovery_goals());
    goals.extend(archive_goals());
    goals.extend(everyday::goals());
    goals
}

fn case(name: &'static str, measure: &'static str, target: Bound, stretch: Bound) -> Case {
    Case {
        name,
        measure,
        target,
        stretch,
    }
}

fn goal(id: &'static str, title: &'static str, cases: Vec<Case>) -> Goal {
    Goal { id, title, cases }
}

fn stock_client_goals() -> Vec<Goal> {
    use measure::*;
    let ratio = Bound::ratio;
    vec![
        goal(
            "P13",
            "Stock producer",
            vec![
                case("", PROCESSOR_S_PER_GB, ratio(4.0), ratio(6.0)),
                case("", P99_MS, ratio(3.0), ratio(5.0)),
            ],
        ),
        goal(
            "P14",
            "Stock consumer",
            vec![case("", PROCESSOR_S_PER_GB, ratio(4.0), ratio(6.0))],
        ),
    ]
}

fn keyed_goals() -> Vec<Goal> {
    use measure::*;
    let (ratio, absolute) = (Bound::ratio, Bound::absolute);
    let [eight, hundred, thousand, unthrottled] = KEYED_CASES;
    let disk = [
        &KEYED_CASES.map(|name| case(name, DISK_BYTES_PER_BYTE, absolute(2.5), absolute(2.0)))[..],
        &[hundred, thousand].map(|name| case(name, SYNC_GROWTH, absolute(1.25), absolute(1.0))),
    ]
    .concat();
    let cpu = |name| case(name, PROCESSOR_S_PER_GB, ratio(2.0), ratio(4.0));
    let top_rate = case(unthrottled, MB_PER_S, ratio(1.0), ratio(2.0));
    let mut defaults = [&[eight, hundred, thousand].map(cpu)[..], &disk].concat();
    defaults.push(top_rate.clone());
    let applications = vec![
        case("", PROCESSOR_S_PER_GB, ratio(3.0), ratio(6.0)),
        case("", DISK_BYTES_PER_BYTE, absolute(3.0), absolute(2.0)),
    ];
    vec![
        goal("K1", "Keyed producer", defaults),
        goal("K2", "Keyed producer, both syncing", vec![top_rate]),
        goal("K4", "Keyed producer, 2 ms added to each sync", disk),
        goal("K5", "Many slow producers and consumers", applications),
    ]
}

fn archive_goals() -> Vec<Goal> {
    use measure::*;
    let absolute = Bound::absolute;
    let costs = vec![
        case("added", PROCESSOR_S_PER_GB, absolute(1.0), absolute(0.5)),
        case("added", MIB, absolute(128.0), absolute(64.0)),
        case("idle", REQUESTS, absolute(0.0), absolute(0.0)),
    ];
    let reads = ARCHIVE_READ_CASES.map(|it| case(it, MB_PER_S, absolute(100.0), absolute(200.0)));
    let added = |name| case(name, TIMES_UNARCHIVED, absolute(1.15), absolute(1.05));
    vec![
        goal("A1", "Cost of uploads", costs),
        goal("A2", "Reading from a bucket", reads.into()),
        goal(
            "A3",
            "Cost of the default archive",
            ARCHIVE_COST_CASES.map(added).into(),
        ),
    ]
}

fn recovery_goals() -> Vec<Goal> {
    use measure::*;
    let absolute = Bound::absolute;
    let consistent = |measure, target, stretch| {
        let names = ["consistent", "consistent, one topic behind"];
        Vec::from(names.map(|name| case(name, measure, absolute(target), absolute(stretch))))
    };
    let age = |name| case(name, MAX_MS, absolute(1000.0), absolute(500.0));
    vec![
        goal(
            "F1",
            "The consistent point",
            consistent(BEHIND_SLOWEST_S, 1.0, 0.5),
        ),
        goal(
            "F2",
            "Consistent failover of 1,000 partitions",
            consistent(SECONDS, 3.0, 1.0),
        ),
        goal(
            "F3",
            "Cost of tracking transactions",
            vec![case("", TIMES_UNTRACKED, absolute(1.1), absolute(1.05))],
        ),
        goal(
            "F4",
            "Age of synced offsets",
            vec![age("plain"), age("transactional")],
        ),
    ]
}

fn coordination_goals() -> Vec<Goal> {
    use measure::*;
    let ratio = Bound::ratio;
    let as_kafka = |name, measure| case(name, measure, ratio(1.0), ratio(2.0));
    let twice = |name, measure| case(name, measure, ratio(2.0), ratio(3.0));
    let commits = ["1 consumer", "16 consumers"].map(|name| twice(name, COMMITS_PER_S));
    let transactions = ["1 producer", "16 producers"]
        .map(|name| [twice(name, TRANSACTIONS_PER_S), as_kafka(name, P99_MS)]);
    vec![
        goal("C1", "Transactions", transactions.concat()),
        goal("C5", "Offset commits", commits.to_vec()),
    ]
}

fn mirror_goals() -> Vec<Goal> {
    let mut goals = mirror_copy_goals();
    goals.extend(mirror_wide_goals());
    goals.extend(mirror_end_goals());
    goals
}

fn mirror_copy_goals() -> Vec<Goal> {
    use measure::*;
    let ratio = Bound::ratio;
    vec![
        goal(
            "X1",
            "Mirroring CPU",
            vec![case("", PROCESSOR_S_PER_GB, ratio(12.0), ratio(25.0))],
        ),
        goal(
            "X3",
            "Mirroring throughput",
            vec![case("", MB_PER_S, ratio(4.0), ratio(6.0))],
        ),
    ]
}

fn mirror_wide_goals() -> Vec<Goal> {
    use measure::*;
    let absolute = Bound::absolute;

    let share = |name, target| case(name, PERCENT_OF_CONTROL, absolute(target), absolute(95.0));
    let added = |name| case(name, SECONDS_ADDED, absolute(5.0), absolute(2.0));
    vec![goal(
        "W1",
        "A distant source with Kafka's defaults",
        vec![
            share("48 partitions", 80.0),
            share("1 partition", 80.0),
            share("verify", 40.0),
            share("failback", 25.0),
            case("following", MAX_MS, absolute(1_000.0), absolute(500.0)),
            case("with loss", PERCENT_OF_LINK, absolute(60.0), absolute(80.0)),
            added("500 topics, switchover"),
            added("500 topics, failback"),
            added("500 topics, mirroring again"),
        ],
    )]
}

fn mirror_end_goals() -> Vec<Goal> {
    use measure::*;
    let (ratio, absolute) = (Bound::ratio, Bound::absolute);
    vec![
        goal(
            "X10",
            "Local producers during a catch-up",
            vec![
                case(
                    "during the catch-up",
                    P99_MS,
                    absolute(10.0),
                    absolute(10.0),
                ),
                case(
                    "during the catch-up",
                    TIMES_UNDISTURBED,
                    absolute(2.0),
                    absolute(1.3),
                ),
            ],
        ),
        goal(
            "X11",
            "Mirror failover",
            vec![
                case("1,000 partitions", SECONDS, absolute(0.3), absolute(0.2)),
                case("10,000 partitions", SECONDS, absolute(15.0), absolute(5.0)),
            ],
        ),
        goal(
            "X12",
            "Mirroring memory",
            vec![case("", MIB, ratio(12.0), ratio(20.0))],
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_wins_by_the_ratio_of_the_rival_to_tarn() {
        let case = &find("X1").unwrap().cases[0];
        let verdict = |own, rival| case.verdict(Some(own), Some(rival));
        assert_eq!(verdict(1.0, 11.9), Verdict::Missed);
        assert_eq!(verdict(1.0, 12.0), Verdict::Met);
        assert_eq!(verdict(0.5, 12.5), Verdict::Stretch);
    }

    #[test]
    fn a_ratio_without_a_rival_is_not_measured() {
        let case = &find("X1").unwrap().cases[0];
        assert_eq!(case.verdict(Some(0.1), None), Verdict::NotMeasured);
    }

    #[test]
    fn an_absolute_bound_needs_no_rival() {
        let case = &find("X11").unwrap().cases[0];
        assert_eq!(case.verdict(Some(0.31), None), Verdict::Missed);
        assert_eq!(case.verdict(Some(0.25), None), Verdict::Met);
        assert_eq!(case.verdict(Some(0.2), None), Verdict::Stretch);
    }

    #[test]
    fn every_goal_is_here_once() {
        let ids: Vec<&str> = all().iter().map(|goal| goal.id).collect();
        let expected = "P13 P14 X1 X3 W1 X10 X11 X12 C1 C5 K1 K2 K4 K5 F1 F2 F3 F4 \
                        A1 A2 A3 H1 H3 S1 I1 W2 W3 Z2 Z3";
        assert_eq!(ids.join(" "), expected);
    }
}
