//! The state of a partition against a store and a data plane that are the test itself.

use tarn_types::LeaderEpoch;
use tarn_wire::Str;

use super::*;

const AT: Now = Now {
    ms: 1_000,
    policy: RetryPolicy {
        initial_backoff_ms: 1_000,
        backoff_ms_max: 300_000,
        step_backoff_ms: 1_000,
        attempts_max: 100,
    },
    random: 0.5,
};

fn leadership(leader_epoch: i32) -> Leadership {
    Leadership {
        topic_id: Uuid([1; 16]),
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch: leader_epoch,
    }
}

fn mirroring() -> PartitionState {
    let partition = MirrorPartition {
        mirror: Str::from("m"),
        topic: Str::from("t"),
        topic_id: Uuid([1; 16]),
        partition: 0,
    };
    let mut state = PartitionState::new(partition, leadership(1), DesiredState::Mirroring, 5, None);
    let record = PartitionRecord {
        state: MirrorState::Mirroring,
        ..PartitionRecord::default()
    };
    let entry = Entry {
        record,
        change_offset: 5,
        ..Entry::default()
    };
    state.read_done(Ok(Some(entry)), AT);
    state
}

fn stored(state: &mut PartitionState) {
    let Some(Work::Write(write)) = state.due(AT) else {
        panic!("nothing to store");
    };
    let entry = Entry {
        record: write.record,
        change_offset: 5,
        ..Entry::default()
    };
    state.write_done(Ok(entry), AT);
}

/// A resume that comes while the failure is still being stored counts.
#[test]
fn a_resume_during_the_write_of_a_failure_is_not_lost() {
    let mut state = mirroring();
    let failure = FetchFailure {
        kind: FailureKind::Permanent,
        text: "another cluster".into(),
    };
    state.fail(failure, AT);
    assert_eq!(state.shown().state, MirrorState::Failed);
    state.set_desired(DesiredState::Mirroring, 6, AT);
    stored(&mut state);
    assert_eq!(state.shown().state, MirrorState::Preparing);
}

/// "cannot say" is waited for, visibly, and for a limited time only.
#[test]
fn an_undecided_preparation_becomes_a_failure_after_the_limit() {
    let mut state = mirroring();
    state.undecided("loading".into(), 60_000, AT);
    assert_eq!(state.delay, Some(("loading".to_string(), 1_000)));
    let late = Now { ms: 60_999, ..AT };
    state.undecided("loading".into(), 60_000, late);
    assert_eq!(state.shown().state, MirrorState::Mirroring);
    let too_late = Now { ms: 61_000, ..AT };
    state.undecided("loading".into(), 60_000, too_late);
    assert_eq!(state.shown().state, MirrorState::Failed);
}

/// Whatever text becomes a failure, it is stored cut.
#[test]
fn a_failure_is_stored_with_a_cut_text() {
    let mut state = mirroring();
    let failure = FetchFailure {
        kind: FailureKind::Limited,
        text: "x".repeat(100_000),
    };
    state.fail(failure, AT);
    let error = state.shown().error.as_ref().map(String::len);
    assert_eq!(error, Some(1024));
}

fn after(ms: i64) -> Now {
    Now {
        ms: AT.ms + ms,
        ..AT
    }
}

fn due_write(state: &mut PartitionState, at: Now) -> Write {
    match state.due(at) {
        Some(Work::Write(write)) => write,
        other => panic!("a write is due, not {other:?}"),
    }
}

/// A job that was given up for another leaves no result.
#[test]
fn a_result_of_an_earlier_job_is_dropped() {
    let mut state = mirroring();
    state.job = Some(Job {
        kind: JobKind::StopFetching,
        generation: 7,
        cancel: CancellationToken::new(),
    });
    assert!(!state.finish_job(6));
    assert!(state.due(after(60_000)).is_none(), "the later job runs");
    assert!(state.finish_job(7));
    assert!(state.due(after(60_000)).is_some());
}

/// A stop stores where the logs part only after fetching has ended, under the change that asked
/// for it; and STOPPED shows when it is stored, not before.
#[test]
fn a_stop_stores_the_sync_point_of_a_log_that_is_at_rest() {
    let mut state = mirroring();
    state.set_desired(DesiredState::Stopped, 6, AT);
    assert!(matches!(state.due(AT), Some(Work::Job(JobKind::Quiesce))));
    state.quiesced(Err("closed".into()), AT);
    assert!(
        state.due(AT).is_none(),
        "the log could not be read: not at once again"
    );
    let at = after(STORE_BACKOFF_MS);
    assert!(matches!(state.due(at), Some(Work::Job(JobKind::Quiesce))));
    state.quiesced(Ok((Some(4), 120)), at);
    let stopping = due_write(&mut state, at);
    assert_eq!(stopping.record.state, MirrorState::Stopping);
    assert_eq!(stopping.record.last_mirror_epoch, Some(4));
    assert_eq!(stopping.record.last_mirror_offset, Some(120));
    assert_eq!((stopping.change_offset, stopping.leader_epoch.0), (6, 1));
    let entry = |write: Write| Entry {
        record: write.record,
        change_offset: write.change_offset,
        leader_epoch: write.leader_epoch,
        state_epoch: write.expected_state_epoch + 1,
    };
    state.write_done(Ok(entry(stopping)), at);
    assert!(matches!(state.due(at), Some(Work::Job(JobKind::Stop))));
    state.on(Event::StopDone, at);
    let stopped = due_write(&mut state, at);
    assert_eq!(stopped.record.state, MirrorState::Stopped);
    assert_eq!(state.shown().state, MirrorState::Stopping);
    assert!(!state.is_stopped());
    state.write_done(Ok(entry(stopped)), at);
    assert!(state.is_stopped() && state.due(at).is_none());
}

/// Somebody else wrote: nothing is decided before what is stored was read again. A store that
/// only did not answer gets the same write again.
#[test]
fn a_fenced_write_reads_again_and_an_unanswered_one_is_repeated() {
    let failure = || FetchFailure {
        kind: FailureKind::Limited,
        text: "corrupt".into(),
    };
    let mut fenced = mirroring();
    fenced.fail(failure(), AT);
    due_write(&mut fenced, AT);
    let error = MirrorError::FencedStateEpoch { given: 0, known: 3 };
    fenced.write_done(Err(error), AT);
    assert!(fenced.due(AT).is_none(), "not at once again");
    let again = fenced.due(after(STORE_BACKOFF_MS));
    assert!(matches!(again, Some(Work::Read(_))), "{again:?}");

    let mut unanswered = mirroring();
    unanswered.fail(failure(), AT);
    let first = due_write(&mut unanswered, AT);
    unanswered.write_done(Err(MirrorError::CoordinatorLoading), AT);
    assert!(unanswered.delay.is_some(), "describe says why it waits");
    assert_eq!(due_write(&mut unanswered, after(STORE_BACKOFF_MS)), first);
}

/// The data plane is told again ever more rarely, and at once when the leadership changes.
#[test]
fn a_new_leadership_is_told_to_the_data_plane_at_once() {
    let mut state = mirroring();
    let assigned = |work: Option<Work>| match work {
        Some(Work::Fetch(assignment)) => Some(assignment.leader_epoch.0),
        _ => None,
    };
    assert_eq!(assigned(state.due(AT)), Some(1));
    assert_eq!(assigned(state.due(after(REASSIGN_MS - 1))), None);
    assert_eq!(assigned(state.due(after(REASSIGN_MS))), Some(1));
    assert_eq!(assigned(state.due(after(2 * REASSIGN_MS))), None);
    state.learn(leadership(2), None);
    assert_eq!(assigned(state.due(after(2 * REASSIGN_MS))), Some(2));
}

/// The wait before a retry counts from the failure, and the source's answer ends it only for
/// what could not reach the source.
#[test]
fn an_answer_of_the_source_ends_the_wait_of_what_could_not_reach_it() {
    for (kind, ends) in [
        (FailureKind::Connectivity, true),
        (FailureKind::Limited, false),
    ] {
        let mut state = mirroring();
        let text = "connection refused".to_owned();
        state.fail(FetchFailure { kind, text }, AT);
        stored(&mut state);
        assert_eq!(state.shown().state, MirrorState::Failed);
        assert!(state.due(AT).is_none(), "the back-off");
        assert_eq!(state.source_answers(), ends, "{kind:?}");
        assert_eq!(state.due(AT).is_some(), ends, "{kind:?}");
    }
}

#[test]
fn an_add_and_remove_that_no_leader_acted_on_is_a_new_failover() {
    let mut state = mirroring();
    state.desired = DesiredState::Stopped;
    let mut earlier = Entry {
        change_offset: 3,
        ..Entry::default()
    };
    earlier.record.state = MirrorState::Stopped;
    earlier.record.last_mirror_epoch = Some(2);
    earlier.record.last_mirror_offset = Some(10);
    state.read_done(Ok(Some(earlier)), AT);
    assert!(!state.is_stopped());
    state.quiesced(Ok((Some(7), 25)), AT);
    stored(&mut state);
    assert!(matches!(state.due(AT), Some(Work::Job(JobKind::Stop))));
    state.on(Event::StopDone, AT);
    stored(&mut state);
    let copied = (state.now.last_mirror_epoch, state.now.last_mirror_offset);
    assert_eq!(
        copied,
        (Some(2), Some(10)),
        "local records were not mirrored"
    );
    assert!(state.is_stopped() && state.due(AT).is_none());
}

#[test]
fn idle_partitions_that_started_at_different_times_are_due_together() {
    let due_times = |start_ms| {
        let (mut state, mut ms, mut times) = (mirroring(), start_ms, Vec::new());
        while ms < 10 * REASSIGN_MS_MAX {
            assert!(matches!(state.due(Now { ms, ..AT }), Some(Work::Fetch(_))));
            times.push(ms);
            let next_ms = state.due_next_ms().expect("it is assigned again");
            assert!((1..=REASSIGN_MS_MAX).contains(&(next_ms - ms)));
            ms = next_ms;
        }
        times.retain(|ms| *ms >= 3 * REASSIGN_MS_MAX);
        times
    };
    assert_eq!(due_times(1_000).len(), 7);
    assert_eq!(due_times(1_000), due_times(8_765));
}
