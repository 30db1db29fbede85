//! When the voter set may be changed, and what a changed set does at once (KIP-853).

use std::collections::BTreeMap;

use tarn_raft::{
    Action, BatchSpan, Core, DirectoryId, Election, EpochHistory, Event, FetchOutcome, LogEnd,
    Message, RequestId, Role, Settings, SnapshotEpoch, VOTERS_MAX, Voter, VoterChange,
    VoterChangeError, VoterHistory, Voters,
};
use tarn_types::NodeId;

const ME: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

fn disk(id: NodeId) -> DirectoryId {
    DirectoryId([u8::try_from(id.0).unwrap(); 16])
}

fn voter(id: NodeId) -> Voter {
    Voter {
        directory: disk(id),
        endpoints: Vec::new(),
        kraft_versions: (0, 1),
    }
}

fn named(ids: &[NodeId]) -> BTreeMap<NodeId, Voter> {
    ids.iter().map(|id| (*id, voter(*id))).collect()
}

fn dynamic(ids: &[NodeId]) -> Voters {
    Voters::Dynamic(named(ids))
}

fn core(me: NodeId, voters: Voters) -> Core {
    let settings = Settings {
        directory: Some(disk(me)),
        voters: VoterHistory::new(voters),
        ..Settings::new(me, Vec::new())
    };
    let mut core = Core::new(settings, Election::default(), EpochHistory::default(), None).unwrap();
    core.step(Event::Start, 0);
    core
}

fn durable(core: &mut Core, now_ms: i64) -> Vec<Action> {
    let end_offset = core.log_end().offset;
    core.step(Event::Durable { end_offset }, now_ms)
}

/// A lone leader whose first record is committed.
fn leader(voters: Voters) -> Core {
    let mut core = core(ME, voters);
    core.step(Event::Appended { end_offset: 1 }, 1);
    durable(&mut core, 1);
    core
}

fn fetch(core: &mut Core, from: NodeId, directory: DirectoryId, now_ms: i64) -> Vec<Action> {
    let message = Message::Fetch {
        epoch: core.epoch(),
        log_end: core.log_end(),
        directory: Some(directory),
        request: RequestId(1),
    };
    core.step(Event::Receive(from, message), now_ms)
}

/// Makes a change that the core allows.
fn change(core: &mut Core, change: &VoterChange, now_ms: i64) -> Vec<Action> {
    let voters = core.plan_voters(change).unwrap();
    let end_offset = core.log_end().offset + 1;
    core.step(Event::VotersAppended { end_offset, voters }, now_ms)
}

/// A leader that took in two others at the beginning.
fn leader_of_three() -> Core {
    let mut core = leader(dynamic(&[ME]));
    fetch(&mut core, SECOND, disk(SECOND), 10);
    change(&mut core, &VoterChange::Add(SECOND, voter(SECOND)), 20);
    durable(&mut core, 20);
    fetch(&mut core, SECOND, disk(SECOND), 20);
    fetch(&mut core, THIRD, disk(THIRD), 20);
    change(&mut core, &VoterChange::Add(THIRD, voter(THIRD)), 30);
    durable(&mut core, 30);
    core
}

#[test]
fn a_node_becomes_a_voter_once_it_has_caught_up_with_the_disk_that_is_named() {
    let mut core = leader(dynamic(&[ME]));
    let add = VoterChange::Add(SECOND, voter(SECOND));
    let lagging = Err(VoterChangeError::Lagging(SECOND));
    assert_eq!(core.plan_voters(&add), lagging);
    fetch(&mut core, SECOND, disk(THIRD), 10);
    assert_eq!(core.plan_voters(&add), lagging, "another disk");
    fetch(&mut core, SECOND, disk(SECOND), 20);
    assert_eq!(core.plan_voters(&add), Ok(dynamic(&[ME, SECOND])));
    core.step(Event::Tick, 60_000);
    assert_eq!(core.plan_voters(&add), lagging, "silent for a minute");
}

#[test]
fn a_set_is_in_force_when_it_is_written_and_the_next_waits_for_its_commit() {
    let mut core = leader(dynamic(&[ME]));
    fetch(&mut core, SECOND, disk(SECOND), 10);
    fetch(&mut core, THIRD, disk(THIRD), 10);
    change(&mut core, &VoterChange::Add(SECOND, voter(SECOND)), 20);
    durable(&mut core, 21);
    assert_eq!(core.high_watermark(), Some(1), "two are needed now");
    let next = VoterChange::Add(THIRD, voter(THIRD));
    assert_eq!(core.plan_voters(&next), Err(VoterChangeError::Pending));
    fetch(&mut core, SECOND, disk(SECOND), 30);
    assert_eq!(core.high_watermark(), Some(2));
    assert_eq!(core.plan_voters(&next), Ok(dynamic(&[ME, SECOND, THIRD])));
}

#[test]
fn who_may_not_be_added_removed_or_moved_is_told_why() {
    let core = leader(dynamic(&[ME]));
    let refused = |core: &Core, change: VoterChange| core.plan_voters(&change).unwrap_err();
    let add = VoterChange::Add(ME, voter(SECOND));
    assert_eq!(refused(&core, add), VoterChangeError::Duplicate(ME));
    let last = VoterChange::Remove(ME, disk(ME));
    assert_eq!(refused(&core, last), VoterChangeError::Last(ME));
    let other_disk = VoterChange::Remove(ME, disk(SECOND));
    assert_eq!(refused(&core, other_disk), VoterChangeError::NotFound(ME));
    let moved = VoterChange::Update(SECOND, voter(SECOND));
    assert_eq!(refused(&core, moved), VoterChangeError::NotFound(SECOND));

    let mut core = leader_of_three();
    fetch(&mut core, SECOND, disk(SECOND), 2_500);
    let runs = VoterChange::Remove(SECOND, disk(SECOND));
    let needed = VoterChangeError::NoMajority(SECOND);
    assert_eq!(refused(&core, runs), needed, "the third does not run");
    let silent = VoterChange::Remove(THIRD, disk(THIRD));
    assert_eq!(core.plan_voters(&silent), Ok(dynamic(&[ME, SECOND])));
}

#[test]
fn a_full_set_takes_no_more_voters() {
    let mut core = leader(dynamic(&[ME]));
    let last = i32::try_from(VOTERS_MAX).unwrap();
    let others = (2..=last).map(|id| (NodeId(id), voter(THIRD)));
    let voters = Voters::Dynamic(named(&[ME]).into_iter().chain(others).collect());
    let end_offset = 2;
    core.step(Event::VotersAppended { end_offset, voters }, 10);
    durable(&mut core, 10);
    for id in 2..=last / 2 + 1 {
        fetch(&mut core, NodeId(id), disk(THIRD), 20);
    }
    let add = VoterChange::Add(NodeId(last + 1), voter(THIRD));
    assert_eq!(core.plan_voters(&add), Err(VoterChangeError::TooMany));
}

/// Its old disk is the voter, and will never answer again.
#[test]
fn a_new_disk_that_fetches_the_snapshot_is_not_the_voter_with_the_old_one() {
    let mut core = leader_of_three();
    fetch(&mut core, SECOND, disk(SECOND), 2_500);
    let mut remove_second = |directory: DirectoryId| {
        let epoch = SnapshotEpoch(core.epoch());
        let piece = Event::SnapshotPiece(THIRD, Some(directory), epoch);
        core.step(piece, 2_500);
        core.plan_voters(&VoterChange::Remove(SECOND, disk(SECOND)))
    };
    let needed = VoterChangeError::NoMajority(SECOND);
    assert_eq!(remove_second(DirectoryId([9; 16])), Err(needed));
    assert_eq!(remove_second(disk(THIRD)), Ok(dynamic(&[ME, THIRD])));
}

/// The leader of epoch 1 wrote it and reached only this node; the others went on without it.
#[test]
fn a_set_that_was_never_committed_goes_with_the_log_that_a_snapshot_replaces() {
    let fixed = Voters::Static([ME, SECOND, THIRD].into());
    let mut core = core(THIRD, fixed.clone());
    let begun = core.step(Event::Receive(ME, Message::BeginEpoch { epoch: 1 }), 1);
    let span = |end_offset| BatchSpan {
        epoch: 1,
        end_offset,
    };
    let records = FetchOutcome::Records(vec![span(1), span(2)]);
    core.step(answer(ME, &begun, 1, records), 2);
    let voters = dynamic(&[ME, SECOND, THIRD]);
    let end_offset = 2;
    core.step(Event::VotersAppended { end_offset, voters }, 2);
    durable(&mut core, 3);
    assert!(core.voters().is_dynamic());

    let begun = core.step(Event::Receive(SECOND, Message::BeginEpoch { epoch: 2 }), 4);
    let end = LogEnd {
        epoch: 2,
        offset: 5,
    };
    core.step(answer(SECOND, &begun, 2, FetchOutcome::Snapshot(end)), 5);
    core.step(Event::SnapshotFetched(end), 6);
    assert_eq!(core.log_end(), end);
    assert_eq!(core.voters(), &fixed);
}

/// What a leader answers to the Fetch among these actions.
fn answer(leader: NodeId, actions: &[Action], epoch: i32, outcome: FetchOutcome) -> Event {
    let request = actions.iter().find_map(|action| match action {
        Action::Send(_, Message::Fetch { request, .. }) => Some(*request),
        _ => None,
    });
    let reply = Message::FetchReply {
        request: request.unwrap(),
        epoch,
        leader: Some(leader),
        high_watermark: None,
        outcome,
    };
    Event::Receive(leader, reply)
}

#[test]
fn a_static_set_is_changed_only_once_the_log_names_the_same_nodes() {
    let core = leader(Voters::Static([ME].into()));
    let add = VoterChange::Add(SECOND, voter(SECOND));
    assert_eq!(core.plan_voters(&add), Err(VoterChangeError::Static));
    let others = VoterChange::Name(named(&[ME, SECOND]));
    assert_eq!(
        core.plan_voters(&others),
        Err(VoterChangeError::OtherVoters)
    );
    let same = VoterChange::Name(named(&[ME]));
    assert_eq!(core.plan_voters(&same), Ok(dynamic(&[ME])));
}

#[test]
fn a_leader_that_was_removed_leads_until_that_is_committed() {
    let mut core = leader(dynamic(&[ME]));
    fetch(&mut core, SECOND, disk(SECOND), 10);
    change(&mut core, &VoterChange::Add(SECOND, voter(SECOND)), 20);
    durable(&mut core, 20);
    fetch(&mut core, SECOND, disk(SECOND), 20);
    change(&mut core, &VoterChange::Remove(ME, disk(ME)), 30);
    durable(&mut core, 30);
    assert!(core.is_leader());
    assert_eq!(
        core.high_watermark(),
        Some(2),
        "its own disk does not count"
    );
    let actions = fetch(&mut core, SECOND, disk(SECOND), 40);
    assert_eq!(core.high_watermark(), Some(3));
    assert!(matches!(core.role(), Role::Resigned { .. }));
    let ends = |action: &Action| {
        matches!(action, Action::Send(SECOND, Message::EndEpoch { successors, .. })
            if successors == &[SECOND])
    };
    assert!(actions.iter().any(ends), "{actions:?}");
}

/// It may be asked by a candidate whose log names it, before its own log does.
#[test]
fn a_node_votes_when_its_disk_is_named_and_not_when_another_is() {
    let mut core = core(THIRD, dynamic(&[ME, SECOND]));
    let mut ask = |directory: DirectoryId, epoch: i32| {
        let message = Message::Vote {
            epoch,
            log_end: LogEnd {
                epoch: 1,
                offset: 5,
            },
            pre_vote: false,
            directory: Some(disk(ME)),
            voter_directory: Some(directory),
        };
        let actions = core.step(Event::Receive(ME, message), 10);
        let granted = |action: &Action| {
            matches!(
                action,
                Action::Send(_, Message::VoteReply { granted: true, .. })
            )
        };
        actions.iter().any(granted)
    };
    assert!(!ask(disk(SECOND), 2));
    assert!(ask(disk(THIRD), 3));
}

/// The third node has an uncommitted record that adds this one, and the other voter lost its disk.
#[test]
fn an_observer_that_blocks_the_election_leads_until_the_voters_have_its_log() {
    let mut core = core(ME, dynamic(&[SECOND, THIRD]));
    let receive = |core: &mut Core, from, message| core.step(Event::Receive(from, message), 1);
    let actions = receive(&mut core, SECOND, Message::BeginEpoch { epoch: 2 });
    let (epoch, end_offset) = (2, 5);
    let records = FetchOutcome::Records(vec![BatchSpan { epoch, end_offset }]);
    core.step(answer(SECOND, &actions, epoch, records), 1);
    durable(&mut core, 1);
    core.step(Event::Tick, 60_000);
    let receive = |core: &mut Core, from, message| core.step(Event::Receive(from, message), 60_000);
    for _ in 0..3 {
        assert_eq!(core.role().name(), "Unattached");
        let vote = Message::Vote {
            epoch,
            log_end: LogEnd {
                epoch: 1,
                offset: 9,
            },
            pre_vote: true,
            directory: Some(disk(THIRD)),
            voter_directory: Some(disk(ME)),
        };
        receive(&mut core, THIRD, vote);
    }
    let mut unanswered = core.clone();
    unanswered.step(Event::Tick, 120_000);
    assert_eq!(unanswered.role().name(), "Unattached", "it stands once");

    for (epoch, pre_vote) in [(2, true), (3, false)] {
        for voter in [SECOND, THIRD] {
            assert!(!core.is_leader(), "its own vote does not count");
            let granted = Message::VoteReply {
                epoch,
                leader: None,
                granted: true,
                pre_vote,
            };
            receive(&mut core, voter, granted);
        }
    }
    core.step(Event::Appended { end_offset: 6 }, 60_000);
    durable(&mut core, 60_000);
    for voter in [SECOND, THIRD] {
        assert!(core.is_leader());
        fetch(&mut core, voter, disk(voter), 60_000);
    }
    assert_eq!(core.high_watermark(), Some(6));
    assert_eq!(core.role().name(), "Resigned");
}
