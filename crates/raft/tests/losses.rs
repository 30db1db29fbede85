//! What a node does with the news that another is gone: it acts sooner, and not otherwise.

use tarn_raft::{
    Action, Core, Election, EpochHistory, Event, FetchOutcome, LogEnd, Message, RequestId, Role,
    Settings,
};
use tarn_types::NodeId;

const ME: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);
const EPOCH: i32 = 5;
/// After this a follower that knows its leader to be gone has asked for votes.
const SOON_MS: i64 = 100;

/// A follower that has heard its leader at 1 ms, and the Fetch that it waits for.
fn follower(me: NodeId) -> (Core, RequestId) {
    let voters = vec![ME, LEADER, THIRD];
    let election = Election {
        epoch: EPOCH,
        ..Election::default()
    };
    let history = EpochHistory::new(0..30, vec![(4, 0)]);
    let mut core = Core::new(Settings::new(me, voters), election, history, None).unwrap();
    core.step(Event::Start, 0);
    let begin = Message::BeginEpoch { epoch: EPOCH };
    let asked = fetch(&core.step(Event::Receive(LEADER, begin), 1)).unwrap();
    let answer = answer(asked);
    let next = fetch(&core.step(Event::Receive(LEADER, answer), 1)).unwrap();
    (core, next)
}

fn answer(request: RequestId) -> Message {
    Message::FetchReply {
        request,
        epoch: EPOCH,
        leader: Some(LEADER),
        high_watermark: Some(30),
        outcome: FetchOutcome::Records(Vec::new()),
    }
}

fn fetch(actions: &[Action]) -> Option<RequestId> {
    actions.iter().find_map(|action| match action {
        Action::Send(_, Message::Fetch { request, .. }) => Some(*request),
        _ => None,
    })
}

fn pre_votes(actions: &[Action]) -> usize {
    let asks = |action: &&Action| {
        let vote = |message: &Message| matches!(message, Message::Vote { pre_vote: true, .. });
        matches!(action, Action::Send(_, message) if vote(message))
    };
    actions.iter().filter(asks).count()
}

/// Whether a pre-vote of the third node is granted.
fn grants(core: &mut Core, now_ms: i64) -> bool {
    let vote = Message::Vote {
        epoch: EPOCH,
        log_end: LogEnd {
            epoch: 4,
            offset: 30,
        },
        pre_vote: true,
        directory: None,
        voter_directory: None,
    };
    let actions = core.step(Event::Receive(THIRD, vote), now_ms);
    actions.iter().any(|action| {
        matches!(
            action,
            Action::Send(_, Message::VoteReply { granted: true, .. })
        )
    })
}

#[test]
fn a_leader_that_is_gone_is_defended_no_more_and_replaced_at_once() {
    let (mut core, _) = follower(ME);
    assert!(!grants(&mut core, 2));
    core.step(Event::NodeGone(LEADER), 3);
    assert!(grants(&mut core, 3));
    assert_eq!(pre_votes(&core.step(Event::Tick, 3 + SOON_MS)), 2);
    // Refused by one that had not noticed yet, it asks again soon.
    let refused = Message::VoteReply {
        epoch: EPOCH,
        leader: Some(LEADER),
        granted: false,
        pre_vote: true,
    };
    core.step(Event::Receive(THIRD, refused), 4 + SOON_MS);
    assert_eq!(pre_votes(&core.step(Event::Tick, 210 + SOON_MS)), 2);
}

#[test]
fn the_answer_of_a_leader_that_was_taken_for_gone_ends_the_haste() {
    let (mut core, request) = follower(ME);
    core.step(Event::NodeGone(LEADER), 3);
    core.step(Event::Receive(LEADER, answer(request)), 3);
    assert!(!grants(&mut core, 4));
    core.step(Event::Tick, 3 + SOON_MS);
    assert!(matches!(core.role(), Role::Follower { .. }));
}

#[test]
fn the_loss_of_another_than_the_leader_moves_nobody() {
    let (mut core, _) = follower(ME);
    core.step(Event::NodeGone(THIRD), 3);
    assert!(!grants(&mut core, 4));
    assert_eq!(pre_votes(&core.step(Event::Tick, 3 + SOON_MS)), 0);
}

#[test]
fn an_observer_asks_somebody_else() {
    let (mut core, _) = follower(NodeId(9));
    core.step(Event::NodeGone(LEADER), 3);
    let actions = core.step(Event::Tick, 3 + SOON_MS);
    assert!(fetch(&actions).is_some());
    assert!(matches!(core.role(), Role::Unattached { .. }));
}

#[test]
fn a_lost_fetch_is_sent_again_by_the_next_tick_and_another_is_not() {
    let (mut core, request) = follower(ME);
    core.step(Event::FetchLost(RequestId(request.0.wrapping_sub(1))), 3);
    assert_eq!(fetch(&core.step(Event::Tick, 50)), None);
    core.step(Event::FetchLost(request), 51);
    assert!(fetch(&core.step(Event::Tick, 52)).is_some());
}

#[test]
fn the_first_election_after_a_start_waits_a_while_for_all_voters() {
    let settings = Settings {
        first_election_wait_ms: 500,
        ..Settings::new(ME, vec![ME, LEADER, THIRD])
    };
    let election = Election {
        epoch: EPOCH,
        ..Election::default()
    };
    let history = EpochHistory::new(0..30, vec![(4, 0)]);
    let mut core = Core::new(settings, election, history, None).unwrap();
    core.step(Event::Start, 0);
    assert_eq!(pre_votes(&core.step(Event::Tick, 2_000)), 2);
    let stands = |core: &mut Core, voter, now_ms| {
        let granted = Message::VoteReply {
            epoch: EPOCH,
            leader: None,
            granted: true,
            pre_vote: true,
        };
        core.step(Event::Receive(voter, granted), now_ms);
        matches!(core.role(), Role::Candidate(_))
    };
    assert!(!stands(&mut core, THIRD, 2_000));
    assert!(stands(&mut core.clone(), LEADER, 2_001));
    assert!(!stands(&mut core, THIRD, 2_499));
    assert!(stands(&mut core, THIRD, 2_500));
}
