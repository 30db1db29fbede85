//! Generates a plan from a seed, as a series of short episodes. A broken bucket, a node that is
//! down, a drill and a failover outlast their episodes, and so combine with the later ones.

use super::bucket::BucketFault;
use super::plan::{Arrivals, Mistake, Mode, Origin, Plan, Return, Step};
use crate::incident::Interruption;
use crate::random::Random;

const EPISODES: usize = 9;
/// About as many requests as an undo sends.
const UNDO_REQUESTS: usize = 200;
const INTERRUPTIONS: [Interruption; 2] = [Interruption::Kill, Interruption::LoseResponse];
/// Consecutive seeds take these in turn.
const MODES: [Mode; 9] = [
    Mode::TieredArchive,
    Mode::BucketArchive,
    Mode::LocalArchive,
    Mode::Tiered,
    Mode::TieredWithoutMirror,
    Mode::TieredArchive,
    Mode::BucketArchive,
    Mode::TieredArchive,
    Mode::BucketArchive,
];
const FAULTS: [BucketFault; 8] = [
    BucketFault::SlowMs(300),
    BucketFault::SlowMs(1_500),
    BucketFault::ThrottledPercent(40),
    BucketFault::Silent,
    BucketFault::DeniesWrites,
    BucketFault::DeniesWrites,
    BucketFault::CorruptsWrites,
    BucketFault::LosesResponses,
];

/// An episode adds no step if it does not apply.
type Episode = fn(&mut Generator);

const WEIGHTS: [(Episode, usize); 16] = [
    (Generator::write, 3),
    (Generator::transact, 2),
    (Generator::remove, 4),
    (Generator::compact, 1),
    (Generator::restore, 3),
    (Generator::change_window, 1),
    (Generator::skip_time, 1),
    (Generator::purge, 1),
    (Generator::drill, 1),
    (Generator::change_sides, 3),
    (Generator::undo, 1),
    (Generator::break_node, 3),
    (Generator::recover_quorum, 1),
    (Generator::break_bucket, 4),
    (Generator::lose_bucket, 1),
    (Generator::replicate, 1),
];

/// Most of these take longer, so only every fourth seed has them.
const RARE_WEIGHTS: [(Episode, usize); 7] = [
    (Generator::restore_open_transaction, 1),
    (Generator::drain, 3),
    (Generator::undo_mistake, 3),
    (Generator::switch_over, 1),
    (Generator::verify, 1),
    (Generator::suspend_archive, 1),
    (Generator::replace_bucket, 2),
];

struct Generator {
    random: Random,
    mode: Mode,
    nodes: i32,
    steps: Vec<Step>,
    marks: usize,
    is_compacted: bool,
    has_failed_over: bool,
}

impl Plan {
    /// The plan of a seed. Each seed omits some kinds of episode and favours others.
    pub fn generate(seed: u64) -> Self {
        let mut random = Random(seed);
        let mode = MODES[seed as usize % MODES.len()];
        let nodes = random.pick([1, 3]);
        let partitions = random.pick([1, 1, 2]);
        let interval_ms = random.pick([300, 300, 3_000]);
        let mut episodes: Vec<Episode> = vec![Generator::write];
        let rare = RARE_WEIGHTS.into_iter().filter(|_| seed.is_multiple_of(4));
        for (episode, weight) in WEIGHTS.into_iter().chain(rare) {
            episodes.extend(std::iter::repeat_n(
                episode,
                weight * random.pick([0, 1, 1, 3]),
            ));
        }
        let mut generator = Generator {
            random,
            mode,
            nodes,
            steps: Vec::new(),
            marks: 0,
            is_compacted: false,
            has_failed_over: false,
        };
        generator.begin();
        for _ in 0..EPISODES {
            let before = generator.steps.len();
            while generator.steps.len() == before {
                episodes[generator.random.below(episodes.len())](&mut generator);
            }
        }
        generator.end();
        Self {
            seed,
            mode,
            nodes,
            partitions,
            configs: vec![format!("archive.upload.interval.ms={interval_ms}")],
            steps: generator.steps,
        }
    }
}

impl Generator {
    fn begin(&mut self) {
        if !self.mode.is_tiered() && self.random.percent(40) {
            self.compact();
        }
        self.write();
        self.mark();
    }

    fn end(&mut self) {
        self.steps
            .extend([Step::StartNodes, Step::Upload, Step::Read]);
        if self.mode.has_archive() {
            self.steps.push(Step::RestoreAll(Origin::Destination));
        }
        if self.has_remote_archive() {
            self.steps.push(Step::RestoreAll(Origin::BucketAlone));
        }
        self.steps.push(Step::ExpectNoGarbage);
    }

    fn has_remote_archive(&self) -> bool {
        self.mode.has_archive() && self.mode.has_bucket()
    }

    fn is_mirroring(&self) -> bool {
        self.mode.has_mirror() && !self.has_failed_over
    }

    fn sometimes(&mut self, percent: usize, step: Step) {
        if self.random.percent(percent) {
            self.steps.push(step);
        }
    }

    fn mark(&mut self) {
        if self.mode.has_archive() {
            self.steps.push(Step::Mark);
            self.marks += 1;
        }
    }

    /// The pauses let the next step fall into any phase of an upload.
    fn write(&mut self) {
        for _ in 0..self.random.pick([2, 3]) {
            self.steps.push(Step::Write(self.random.pick([1, 3, 20])));
            let pause = Step::WaitMs(self.random.below(1_200) as u64);
            self.sometimes(50, pause);
        }
    }

    fn transact(&mut self) {
        let commits = self.random.percent(60);
        self.steps.push(Step::Transact { commits });
        self.marks += usize::from(self.mode.has_archive());
        self.write();
    }

    /// While the marker is in the active segment, the cleaner stops at the end of the mark.
    fn restore_open_transaction(&mut self) {
        if self.mode.has_archive() && self.is_compacted {
            self.steps.extend([
                Step::Transact { commits: true },
                Step::WaitMs(5_000),
                Step::Restore(Origin::Destination, self.marks),
            ]);
            self.marks += 1;
        }
    }

    /// Removes records that a mark needs.
    fn remove(&mut self) {
        self.write();
        self.mark();
        self.delete_or_compact();
    }

    fn delete_or_compact(&mut self) {
        if self.is_compacted {
            self.write();
            self.steps.push(Step::WaitMs(1_500));
        } else if self.random.percent(20) {
            self.steps.push(Step::LowerRetention);
        } else {
            self.steps
                .push(Step::DeletePercent(self.random.pick([10, 50, 90, 100])));
        }
    }

    /// Only a mirror must accept this change of a tiered topic.
    fn compact(&mut self) {
        if self.is_mirroring() && !self.is_compacted {
            self.is_compacted = true;
            self.steps.push(Step::EnableCompaction);
        }
    }

    fn restore(&mut self) {
        let step = match self.random.below(4) {
            _ if self.marks == 0 => Step::Read,
            0 => Step::Read,
            1 => Step::RestoreAnyTime,
            _ => Step::Restore(Origin::Destination, self.random.below(self.marks)),
        };
        self.steps.push(step);
    }

    fn change_window(&mut self) {
        if self.mode.has_archive() {
            self.sometimes(50, Step::SetWindowMs(7));
            let hours = self.random.pick([1, 48, 168]);
            self.steps.push(Step::SetWindowMs(hours * Plan::WINDOW_MS));
            self.sometimes(50, Step::SkipHours(30));
        }
    }

    /// The existing points keep their window while no new ones are taken.
    fn suspend_archive(&mut self) {
        if self.mode.has_archive() {
            self.mark();
            self.steps.push(Step::SetWindowMs(0));
            self.delete_or_compact();
            self.steps.push(Step::SetWindowMs(Plan::WINDOW_MS));
        }
    }

    fn skip_time(&mut self) {
        let hours = self.random.pick([2, 30]);
        self.steps
            .extend([Step::SkipHours(hours), Step::WaitMs(2_000)]);
        self.restore();
    }

    fn purge(&mut self) {
        if self.mode.has_archive() {
            self.remove();
            self.steps.push(match self.random.percent(30) {
                true => Step::PurgeBefore(self.random.below(self.marks)),
                false => Step::Purge,
            });
            self.restore();
        }
    }

    fn drill(&mut self) {
        if self.is_mirroring() {
            self.steps.push(Step::BeginDrill);
        }
    }

    fn verify(&mut self) {
        if self.is_mirroring() {
            self.steps.push(Step::Verify);
        }
    }

    fn fail_over(&mut self, step: Step) {
        self.has_failed_over = true;
        self.steps.push(step);
        self.write();
        self.mark();
        if self.random.percent(40) {
            self.change_sides();
        }
    }

    fn switch_over(&mut self) {
        if self.is_mirroring() {
            let step = match self.random.percent(50) {
                true => Step::Promote,
                false => Step::FailOverConsistently,
            };
            self.fail_over(step);
        }
    }

    fn change_sides(&mut self) {
        if self.is_mirroring() {
            self.fail_over(Step::FailOver);
        } else if self.has_failed_over {
            self.has_failed_over = false;
            self.sometimes(60, Step::Upload);
            let how = match self.nodes > 1 && self.random.percent(40) {
                true => Return::TruncateAndCrash,
                false => self
                    .random
                    .pick([Return::FailBack, Return::Truncate, Return::Recreate]),
            };
            self.steps.push(Step::MirrorAgain(how));
        }
    }

    fn undo(&mut self) {
        if self.mode.has_archive() && !self.is_compacted {
            self.mark();
            self.write();
            self.steps.extend([
                Step::DeletePercent(self.random.pick([50, 100])),
                Step::Undo(
                    self.random.pick(INTERRUPTIONS),
                    self.random.below(UNDO_REQUESTS),
                ),
            ]);
        }
    }

    fn undo_mistake(&mut self) {
        let mut mistakes = Vec::new();
        if self.is_mirroring() {
            mistakes.push(
                self.random
                    .pick([Mistake::DeletedTopic, Mistake::RecreatedTopic]),
            );
            mistakes.extend((!self.is_compacted).then_some(Mistake::DeletionWhilePaused));
        }
        if !mistakes.is_empty() {
            self.mark();
            self.write();
            let mistake = mistakes[self.random.below(mistakes.len())];
            let how = self.random.pick(INTERRUPTIONS);
            let request = self.random.below(UNDO_REQUESTS);
            self.steps.push(Step::UndoMistake(mistake, how, request));
        }
    }

    fn drain(&mut self) {
        if self.nodes > 1 {
            self.steps.push(Step::MoveToNewBroker);
            self.remove();
            self.steps.push(Step::Drain);
        }
    }

    fn break_node(&mut self) {
        // Node 1 uploads the points.
        let node = self.random.pick([1, 1, 2, 3]);
        match self.random.below(6) {
            _ if self.nodes == 1 => self.steps.push(Step::CrashAll),
            0 => self.steps.push(Step::CrashAll),
            1 => self.steps.push(Step::LoseDisk(node)),
            kind => {
                self.steps.push(if kind == 2 {
                    Step::Stop(node)
                } else {
                    Step::Kill(node)
                });
                self.remove();
                self.sometimes(60, Step::StartNodes);
            }
        }
    }

    fn recover_quorum(&mut self) {
        if self.nodes > 1 {
            self.nodes = 1;
            self.steps.push(Step::RecoverQuorum);
        }
    }

    fn break_bucket(&mut self) {
        if self.mode.has_bucket() {
            self.sometimes(30, Step::Upload);
            self.steps.push(Step::BreakBucket(self.random.pick(FAULTS)));
            self.write();
        }
    }

    /// A tiered topic would lose records.
    fn lose_bucket(&mut self) {
        if self.mode == Mode::BucketArchive {
            self.steps.extend([Step::Upload, Step::EmptyBucket]);
            self.write();
            self.steps.extend([Step::ReplaceBucket, Step::Upload]);
        }
    }

    /// Either the bucket is intact, or the records that only it had are given up.
    fn replace_bucket(&mut self) {
        if self.mode.has_bucket() && self.mode.has_mirror() {
            self.steps.push(Step::Upload);
            if !self.is_compacted && self.random.percent(60) {
                self.steps
                    .extend([Step::EndDrill, Step::EmptyBucket, Step::DeletePercent(100)]);
            }
            self.write();
            self.steps.extend([Step::ReplaceBucket, Step::Upload]);
        }
    }

    fn replicate(&mut self) {
        if self.has_remote_archive() {
            self.steps
                .extend([Step::Upload, Step::Replicate(Arrivals::All)]);
            self.write();
            let arrivals = self.random.pick([Arrivals::Manifests, Arrivals::Half]);
            self.steps.extend([Step::Upload, Step::Replicate(arrivals)]);
            self.steps.push(Step::RestoreAll(Origin::BucketCopy));
        }
    }
}
