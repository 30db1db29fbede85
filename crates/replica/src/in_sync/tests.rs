//! The rules one by one, and all of them together against a controller whose answers and news come
//! late, twice in doubt, or not at all.

use super::*;

const LEADER: NodeId = NodeId(1);
const LAG_MAX: Duration = Duration::from_secs(10);

fn assignment(isr: &[i32], partition_epoch: i32) -> Assignment {
    Assignment {
        leader: LEADER,
        leader_epoch: LeaderEpoch(4),
        partition_epoch,
        replicas: NodeId::from_numbers(&[1, 2, 3]),
        isr: NodeId::from_numbers(isr),
        has_eligible: false,
    }
}

fn fetch(id: i32, log_end: i64) -> FollowerFetch {
    FollowerFetch {
        id: NodeId(id),
        broker_epoch: 7,
        log_end,
        log_start: 0,
    }
}

struct Leader {
    leadership: Leadership,
    situation: Situation,
}

impl Leader {
    /// Of a log that ends at 10.
    fn new(isr: &[i32]) -> Leader {
        let now = Instant::now();
        Leader {
            leadership: Leadership::new(LEADER, &assignment(isr, 0), 10, now),
            situation: Situation {
                now,
                leader_end: 10,
                high_watermark: 0,
                lag_max: LAG_MAX,
                min_in_sync: 2,
            },
        }
    }

    fn fetched(&mut self, id: i32, log_end: i64) {
        self.fetched_in(&SessionClock::new(self.situation.now), fetch(id, log_end));
    }

    fn fetched_in(&mut self, session: &SessionClock, fetch: FollowerFetch) {
        self.leadership
            .fetched(fetch, session, true, &self.situation);
        session.advance(self.situation.now);
    }

    /// Follower 2 is at `log_end`, and its session then goes on for long without this partition.
    fn after_long_silence(log_end: i64) -> (Leader, SessionClock) {
        let mut leader = Leader::new(&[1, 2]);
        let session = SessionClock::new(leader.situation.now);
        leader.fetched_in(&session, fetch(2, log_end));
        leader.pass(LAG_MAX * 100);
        session.advance(leader.situation.now);
        (leader, session)
    }

    fn pass(&mut self, time: Duration) {
        self.situation.now += time;
    }

    fn end(&self) -> Option<i64> {
        self.leadership.replicated_end(self.situation.leader_end, 1)
    }

    fn wanted(&self) -> Option<Vec<i32>> {
        let wanted = self.leadership.wanted_isr(|_| true, &self.situation)?;
        Some(wanted.iter().map(|id| id.0).collect())
    }
}

#[test]
fn an_idle_follower_stays_in_sync_until_its_session_stops() {
    let (mut leader, _) = Leader::after_long_silence(10);
    leader.pass(LAG_MAX + IDLE_MAX);
    assert_eq!(leader.wanted(), None);
    leader.pass(Duration::from_millis(1));
    assert_eq!(leader.wanted(), Some(vec![1]));
}

#[test]
fn a_session_does_not_keep_a_follower_in_sync_that_is_behind() {
    let (leader, _) = Leader::after_long_silence(9);
    assert_eq!(leader.wanted(), Some(vec![1]));
}

#[test]
fn an_idle_follower_has_the_whole_lag_limit_after_a_change_and_no_more() {
    let changes: [fn(&mut Leader, &SessionClock); 4] = [
        |leader, session| leader.fetched_in(session, fetch(2, 10)),
        // In a new session.
        |leader, _| leader.fetched(2, 10),
        |leader, _| leader.leadership.forget_log_ends(),
        |leader, _| leader.leadership.forget_older_registrations(|_| 8),
    ];
    for change in changes {
        let (mut leader, session) = Leader::after_long_silence(10);
        leader.situation.leader_end = 11;
        assert_eq!(leader.wanted(), None);
        change(&mut leader, &session);
        leader.pass(LAG_MAX);
        assert_eq!(leader.wanted(), None);
        leader.pass(Duration::from_millis(1));
        session.advance(leader.situation.now);
        assert_eq!(leader.wanted(), Some(vec![1]));
    }
}

#[test]
fn the_high_watermark_waits_for_all_in_sync_replicas_and_for_enough_of_them() {
    let mut leader = Leader::new(&[1, 2]);
    assert_eq!(leader.end(), None, "replica 2 was not heard of yet");
    leader.fetched(2, 6);
    assert_eq!(leader.end(), Some(6));
    assert_eq!(leader.leadership.replicated_end(4, 2), Some(4));
    assert_eq!(leader.leadership.replicated_end(10, 3), None, "too few");
    leader.leadership.forget_log_ends();
    assert_eq!(leader.end(), None);
}

#[test]
fn a_follower_joins_at_the_high_watermark_with_all_from_before_the_leadership() {
    let mut leader = Leader::new(&[1, 2]);
    leader.fetched(2, 10);
    leader.situation.high_watermark = 8;
    leader.fetched(3, 9);
    assert_eq!(
        leader.wanted(),
        None,
        "it has not reached the begin of the leadership"
    );
    leader.fetched(3, 10);
    assert_eq!(leader.wanted(), Some(vec![1, 2, 3]));
    leader.situation.leader_end = 30;
    leader.situation.high_watermark = 12;
    leader.fetched(3, 11);
    assert_eq!(leader.wanted(), None);
    leader.fetched(3, 12);
    let not_three = |follower: &Follower| follower.id != NodeId(3);
    let wanted = leader.leadership.wanted_isr(not_three, &leader.situation);
    assert_eq!(wanted, None, "its broker is fenced");
    assert_eq!(leader.wanted(), Some(vec![1, 2, 3]));
}

#[test]
fn a_follower_leaves_when_it_had_not_everything_for_too_long() {
    let mut leader = Leader::new(&[1, 2, 3]);
    for end in 1..=5 {
        leader.pass(LAG_MAX / 4);
        // Always one step behind, but it had what there was when it asked last.
        leader.fetched(2, leader.situation.leader_end);
        leader.situation.leader_end = 10 + end;
    }
    assert_eq!(leader.wanted(), Some(vec![1, 2]), "replica 3 never fetched");
    leader.pass(LAG_MAX * 2);
    assert_eq!(leader.wanted(), Some(vec![1]));
    leader.fetched(2, 15);
    leader.fetched(3, 15);
    leader.pass(LAG_MAX + IDLE_MAX);
    assert_eq!(leader.wanted(), None, "nothing new is no lag");
    leader.fetched(2, 15);
    leader.pass(IDLE_MAX);
    assert_eq!(leader.wanted(), Some(vec![1, 2]), "replica 3 asks no more");
}

#[test]
fn a_proposed_replica_counts_until_the_metadata_says_otherwise() {
    let mut leader = Leader::new(&[1, 2]);
    leader.fetched(2, 10);
    leader.fetched(3, 10);
    let isr = NodeId::from_numbers(&[1, 2, 3]);
    let later = leader.situation.now + LAG_MAX;
    let epoch = leader.leadership.propose(&isr, later);
    leader.situation.leader_end = 20;
    leader.fetched(2, 20);
    assert_eq!(leader.end(), Some(10), "it may be in the ISR by now");
    leader
        .leadership
        .answered((&isr, epoch), Answer::Unknown, later);
    assert_eq!((leader.end(), leader.wanted()), (Some(10), None));
    leader
        .leadership
        .update(&assignment(&[1, 2], epoch + 1), later);
    // Nobody took it in, but it is near and may ask again.
    leader.leadership.drop_joining(|_| false, &leader.situation);
    assert_eq!(leader.end(), Some(20));
}

#[test]
fn a_refused_proposal_holds_nothing_up_and_is_made_again_later() {
    let mut leader = Leader::new(&[1, 2]);
    leader.fetched(2, 10);
    leader.fetched(3, 10);
    let isr = NodeId::from_numbers(&[1, 2, 3]);
    let soon = leader.situation.now + LAG_MAX / 10;
    let epoch = leader.leadership.propose(&isr, soon + LAG_MAX);
    leader
        .leadership
        .answered((&isr, epoch), Answer::Refused, soon);
    leader.situation.leader_end = 20;
    leader.fetched(2, 20);
    assert_eq!((leader.end(), leader.wanted()), (Some(20), None));
    leader.pass(LAG_MAX / 10);
    assert_eq!(leader.wanted(), Some(vec![1, 2, 3]));
}

#[test]
fn under_load_the_high_watermark_waits_for_a_follower_that_is_about_to_join() {
    let mut leader = Leader::new(&[1]);
    leader.fetched(2, 10);
    leader.situation.leader_end = 50;
    leader.fetched(2, 40);
    assert_eq!(leader.end(), Some(40));
    leader.pass(LAG_MAX * 2);
    leader.leadership.drop_joining(|_| true, &leader.situation);
    assert_eq!(leader.end(), Some(50), "it did not come");
}

/// The controller's truth, and what is on the way to and from it.
struct World {
    isr: Vec<NodeId>,
    partition_epoch: i32,
    /// A proposal that has not arrived.
    asked: Option<(Vec<NodeId>, i32)>,
    /// An answer that has not arrived.
    answer: Option<(Vec<NodeId>, i32, Answer)>,
}

impl World {
    fn decide(&mut self, random: &mut fastrand::Rng) {
        let Some((isr, epoch)) = self.asked.take() else {
            return;
        };
        let is_applied = epoch == self.partition_epoch && random.u64(..5) > 0;
        if is_applied && isr != self.isr {
            self.isr.clone_from(&isr);
            self.partition_epoch += 1;
        }
        let answer = match random.u64(..4) {
            0 => Answer::Unknown,
            _ if is_applied => Answer::Accepted,
            _ => Answer::Refused,
        };
        self.answer = Some((isr, epoch, answer));
    }
}

/// I-2: whatever is late or lost, each replica that may be elected has all below the high
/// watermark.
#[test]
fn whoever_is_in_the_isr_has_everything_below_the_high_watermark() {
    let mut joined = 0;
    for seed in 1..=3_000 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let mut leader = Leader::new(&[1, 2, 3]);
        let mut ends = [10, 10];
        let mut world = World {
            isr: NodeId::from_numbers(&[1, 2, 3]),
            partition_epoch: 0,
            asked: None,
            answer: None,
        };
        for step in 0..300 {
            leader.pass(Duration::from_millis(random.u64(..2_000)));
            let now = leader.situation.now;
            let retry_at = now + Duration::from_millis(random.u64(..3_000));
            match random.u64(..8) {
                0 => leader.situation.leader_end += 1 + random.u64(..9) as i64,
                1..=3 => {
                    // One of them is slow.
                    let at = usize::from(random.u64(..6) == 0);
                    leader.fetched(at as i32 + 2, ends[at]);
                    let behind = (leader.situation.leader_end - ends[at]) as u64;
                    ends[at] += random.u64(..=behind).max(behind / 2) as i64;
                }
                4 if world.asked.is_none() && world.answer.is_none() => {
                    if let Some(isr) = leader.leadership.wanted_isr(|_| true, &leader.situation) {
                        let epoch = leader.leadership.propose(&isr, retry_at);
                        world.asked = Some((isr, epoch));
                    }
                }
                5 => world.decide(random),
                6 => {
                    if let Some((isr, epoch, answer)) = world.answer.take() {
                        leader.leadership.answered((&isr, epoch), answer, retry_at);
                    }
                }
                _ => {
                    let isr: Vec<i32> = world.isr.iter().map(|id| id.0).collect();
                    joined += usize::from(isr.len() > leader.leadership.isr().len());
                    let news = assignment(&isr, world.partition_epoch);
                    leader.leadership.update(&news, now);
                }
            }
            let end = leader.end().unwrap_or(0);
            leader.situation.high_watermark = leader.situation.high_watermark.max(end);
            for id in world.isr.iter().filter(|&&id| id != LEADER) {
                let (has, seen) = (ends[id.0 as usize - 2], leader.situation.high_watermark);
                assert!(
                    has >= seen,
                    "seed {seed}, step {step}: {id:?} has {has} of {seen}"
                );
            }
        }
    }
    assert!(joined > 1_000, "{joined} came back");
}

#[test]
fn only_a_full_and_current_isr_with_everything_committed_is_steady() {
    let whole: &[i32] = &[1, 2, 3];
    for (isr, registered, high_watermark, silence, expected) in [
        (whole, 7, 10, Duration::ZERO, true),
        (&whole[..2], 7, 10, Duration::ZERO, false),
        (whole, 8, 10, Duration::ZERO, false),
        (whole, 7, 9, Duration::ZERO, false),
        (whole, 7, 10, LAG_MAX * 2, false),
    ] {
        let mut leader = Leader::new(isr);
        leader.fetched(2, 10);
        leader.fetched(3, 10);
        leader.situation.high_watermark = high_watermark;
        leader.pass(silence);
        let found = leader
            .leadership
            .is_steady(|_| registered, &leader.situation);
        assert_eq!(
            found, expected,
            "{isr:?} {registered} {high_watermark} {silence:?}"
        );
    }
}
