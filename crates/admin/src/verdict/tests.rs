//! The situations and the sentences of verdicts.

use tarn_client::ConnectFault;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::state::MirrorState;
use tarn_wire::messages::DescribeMirrorLossResponse;
use tarn_wire::messages::describe_mirror_loss_response::{MirrorLossPartition, MirrorLossTopic};

use super::facts::Facts;
use super::*;
use crate::consistent::Consistency;
use crate::describe::{NoticeRow, PartitionRow};
use crate::loss::Loss;

/// 2023-11-14T22:13:20Z.
const TIME_MS: i64 = 1_700_000_000_000;

fn row(topic: &str, state: MirrorState) -> PartitionRow {
    PartitionRow {
        state,
        lag: 0,
        lag_ms: 0,
        ..PartitionRow::unknown("m", topic, 0)
    }
}

fn behind(ms: i64) -> PartitionRow {
    PartitionRow {
        lag: 7,
        lag_ms: ms,
        ..row("b", MirrorState::Mirroring)
    }
}

fn faulty(fault: ConnectFault) -> PartitionRow {
    let mut row = behind(0);
    row.error_message = Some("any words".into());
    row.tarn.source_fault = Some(fault);
    row.tarn.lag_unknown_since_ms = Some(TIME_MS);
    row
}

/// Its leader does not respond, but other brokers of the source do.
fn silent() -> PartitionRow {
    let mut row = behind(0);
    row.tarn.lag_unknown_since_ms = Some(TIME_MS);
    row
}

fn verdict(rows: &[PartitionRow], causes: &[Cause]) -> MirrorVerdict {
    let notice = |cause: &Cause| NoticeRow {
        mirror: "m".into(),
        notice: Notice::of_topic(*cause, &"a".into(), "any words"),
    };
    let notices = Vec::from_iter(causes.iter().map(notice));
    MirrorVerdict::new("m", rows, &notices, "dr:9092")
}

#[test]
fn each_situation_keeps_its_released_command_and_only_a_disaster_has_no_safer_step() {
    use ConnectFault::{Credentials, NoResponse};
    use MirrorState::{Failed, Mirroring, Stopped};
    use Situation::*;
    let (ok, stopped) = (|| row("a", Mirroring), |topic| row(topic, Stopped));
    let paused = || row("a", MirrorState::Paused);
    let rejected = || faulty(ConnectFault::Rejected);
    #[rustfmt::skip]
    let cases = [
        (vec![], None, Empty, Some("add"), false),
        (vec![ok(), behind(100)], Some(Cause::Fence), Healthy, Some("promote"), true),
        (vec![ok(), stopped("b")], None, Healthy, Some("failback"), true),
        (vec![ok()], Some(Cause::Unjoined), NeedsAttention, None, true),
        (vec![ok(), behind(9_000)], None, Lagging, Some("promote"), true),
        (vec![paused(), behind(0)], None, Paused, Some("resume"), true),
        (vec![ok(), row("b", Failed)], None, Stalled, Some("resume"), true),
        (vec![faulty(NoResponse), rejected()], None, Rejected, Some("config"), true),
        (vec![faulty(Credentials)], None, CredentialsUnusable, Some("config"), true),
        (vec![ok(), faulty(NoResponse)], None, PartlyUnreachable, None, true),
        (vec![paused(), faulty(NoResponse)], None, SourceDown, Some("failover"), false),
        (vec![stopped("a")], Some(Cause::Tombstones), FailedOver, Some("failback"), false),
        (vec![stopped("a")], Some(Cause::SplitBrain), SplitBrain, None, false),
        (vec![stopped("a")], Some(Cause::FailbackUnfinished), FailingBack, Some("failback"), false),
        (vec![stopped("a")], Some(Cause::FailbackVerified), FailedBack, Some("failback"), false),
        (vec![stopped("a"), stopped("b")], Some(Cause::FailbackVerified), FailedBack,
            Some("failback"), false),
        (vec![faulty(Credentials), faulty(NoResponse)], None, SourceDown, Some("failover"), false),
        (vec![ok(), silent()], None, Stalled, None, true),
        (vec![ok(), silent()], Some(Cause::SourceUnavailable), Stalled, Some("failover"), true),
        (vec![ok()], Some(Cause::SourceUnavailable), Healthy, Some("promote"), true),
        (vec![ok()], Some(Cause::SourceUnreplicated), NeedsAttention, None, true),
        (vec![behind(100), behind(-1)], None, Lagging, Some("promote"), true),
        (vec![ok()], Some(Cause::Deletion), NeedsAttention, Some("undo"), true),
        (vec![row("a", Failed)], Some(Cause::LostTopic), Stalled, Some("undo"), true),
        (vec![stopped("a")], Some(Cause::Deletion), FailedOver, Some("undo"), false),
        (vec![paused(), faulty(NoResponse)], Some(Cause::Deletion), SourceDown, Some("failover"),
            false),
    ];
    for (rows, cause, situation, verb, warns) in cases {
        let verdict = verdict(&rows, cause.as_slice());
        let command = verdict.released_command.as_deref();
        assert_eq!(verdict.situation, situation, "{verdict}");
        assert_eq!(command.and_then(|text| text.split(' ').nth(2)), verb);
        assert_eq!(
            verdict.advice.ends_with(':'),
            verdict.action.is_some(),
            "{verdict}"
        );
        assert_eq!(
            verdict.failover_warning(false).is_some(),
            warns,
            "{verdict}"
        );
    }
}

#[test]
fn a_disaster_says_since_when_and_what_would_be_lost() {
    assert_eq!(
        verdict(&[faulty(ConnectFault::NoResponse)], &[]).to_string(),
        "The source of mirror m has been unreachable since 2023-11-14T22:13:20Z.\n\
         A failover would lose at least 7 offsets, and whatever the source accepted \
         after 2023-11-14T22:13:20Z.\n\
         No consistent point is known, so a failover can tear transactions. \
         Mirroring resumes if the source returns. If it is lost, fail over: tarn mirror failover \
         m --all\n"
    );
}

#[test]
fn a_command_names_only_the_topics_that_it_is_for() {
    use MirrorState::{Failed, Paused, Stopped};
    let command = |rows: &[PartitionRow], causes| verdict(rows, causes).action.unwrap().command;
    let rows = [row("a", Paused), row("b", Failed)];
    assert_eq!(command(&rows, &[]), "tarn mirror resume m b");
    let rows = [row("a", MirrorState::Mirroring), row("b", Stopped)];
    assert_eq!(command(&rows, &[]), "tarn mirror failback m b");
    assert!(
        verdict(&rows, &[])
            .state
            .ends_with("1 topic has failed over, and is not mirrored.")
    );
    let rows = [row("a", Stopped), row("b", Stopped)];
    let unfinished = command(&rows, &[Cause::FailbackUnfinished]);
    assert_eq!(unfinished, "tarn mirror failback m a");
}

#[test]
fn a_topic_that_was_never_copied_counts_as_lost() {
    let mut never = faulty(ConnectFault::NoResponse);
    never.lag = -1;
    assert_eq!(
        verdict(&[never], &[Cause::Unjoined]).loss.unwrap(),
        "A failover would lose an unknown amount in 1 partition, and 1 topic that \
         could not be added."
    );
}

#[test]
fn a_stall_names_its_cause_if_there_is_only_one() {
    let mut stalled = behind(0);
    stalled.error_message = Some("any words".into());
    assert_eq!(
        verdict(&[behind(0), stalled.clone()], &[]).state,
        "Mirror m is not copying 1 of 2 partitions: any words."
    );
    assert_eq!(
        verdict(&[silent(), stalled], &[]).state,
        "Mirror m is not copying 2 of 2 partitions."
    );
}

#[test]
fn the_advised_failover_follows_its_plan_and_the_configs() {
    let rows = [faulty(ConnectFault::NoResponse)];
    for (by_default, available, torn, options) in [
        (Some(false), true, 0, ""),
        (Some(false), true, 3, "--consistent"),
        (Some(false), false, 3, ""),
        (Some(true), true, 3, ""),
        (Some(true), false, 3, "--consistent=false"),
        (None, true, 3, "--consistent"),
        (None, false, 3, ""),
    ] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.is_consistent_by_default = by_default;
        facts.point = Some(Consistency {
            available,
            torn_count: Some(torn),
            ..Consistency::default()
        });
        let verdict = MirrorVerdict::of(&facts);
        assert_eq!(verdict.advice.contains("can tear"), !available);
        assert_eq!(verdict.action.unwrap().options.concat(), options);
    }
}

#[test]
fn the_last_check_counts_only_for_what_the_partitions_do_not_show() {
    let rows = [behind(0)];
    for (item, diagnosis) in [("rpo", Diagnosis::Healthy), ("acls", Diagnosis::NotReady)] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.memory.failing_items = vec![item.into()];
        assert_eq!(MirrorVerdict::of(&facts).diagnosis, diagnosis);
    }
}

#[test]
fn a_fence_ends_the_split_brain() {
    let rows = [row("a", MirrorState::Stopped)];
    let verdict = verdict(&rows, &[Cause::SplitBrain, Cause::Fence]);
    assert!(verdict.state.ends_with("is now fenced."), "{verdict}");
    assert_eq!(verdict.diagnosis, Diagnosis::Fenced);
    assert!(verdict.next_steps[0].contains("It is fenced"));
}

fn failed_over_partition(lost: i64, offset_gap: i32) -> MirrorLossPartition {
    MirrorLossPartition {
        state: MirrorState::Stopped.name().into(),
        local_end: 5,
        source_end: 5 + lost,
        failed_over_at_ms: TIME_MS,
        source_end_at_ms: TIME_MS + 1,
        offset_gap,
        ..Default::default()
    }
}

fn exact_loss(topic: &str, lost: i64, offset_gap: i32) -> Loss {
    loss_of(topic, failed_over_partition(lost, offset_gap))
}

fn loss_of(topic: &str, partition: MirrorLossPartition) -> Loss {
    let mut loss = Loss::default();
    loss.add(DescribeMirrorLossResponse {
        topics: vec![MirrorLossTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    });
    loss
}

#[test]
fn a_next_step_appears_only_where_it_applies() {
    for (topic, lost, gap, expected) in [
        ("app-changelog", 0, 0, [false, false, false]),
        ("app-changelog", 3, 0, [true, true, true]),
        ("orders", 3, 2, [false, true, true]),
        ("orders", 3, 3, [false, false, true]),
    ] {
        let rows = [row(topic, MirrorState::Stopped)];
        let mut facts = Facts::new("m", &rows, &[]);
        facts.recorded_loss = exact_loss(topic, lost, gap);
        let steps = facts.next_steps().concat();
        let found = ["Streams", "rewind", "salvage"].map(|word| steps.contains(word));
        assert_eq!(found, expected, "{steps}");
        facts.memory.salvaged.insert(topic.into());
        assert!(!facts.next_steps().concat().contains("salvage"));
    }
}

#[test]
fn a_source_that_has_responded_is_not_awaited() {
    let rows = [row("a", MirrorState::Stopped)];
    let mut facts = Facts::new("m", &rows, &[]);
    facts.memory.records_steps = true;
    facts.recorded_loss = exact_loss("a", 3, 0);
    let advice = MirrorVerdict::of(&facts).advice;
    assert!(advice.ends_with(". Save the lost records:"), "{advice}");
}

#[test]
fn an_aborted_transaction_needs_a_salvage_although_no_offset_is_lost() {
    let rows = [row("a", MirrorState::Stopped)];
    for (open_transactions, expected) in [(0, false), (1, true)] {
        let partition = MirrorLossPartition {
            open_transactions,
            ..failed_over_partition(0, 0)
        };
        let mut facts = Facts::new("m", &rows, &[]);
        facts.memory.records_steps = true;
        facts.recorded_loss = loss_of("a", partition);
        assert_eq!(facts.needs_salvage(), expected);
    }
}

#[test]
fn deleting_lost_records_is_advised_only_for_transactions_without_stored_offsets() {
    let rows = [row("a", MirrorState::Stopped)];
    for (is_consistent, lost, gap, open_transactions, prepared_transactions, expected) in [
        (true, 3, 0, 0, 0, true),
        (true, 0, 0, 1, 0, true),
        (true, 0, 0, 0, 0, false),
        (false, 3, 0, 0, 0, false),
        (true, 3, 9, 0, 0, false),
        (true, 3, 0, 0, 1, false),
    ] {
        let partition = MirrorLossPartition {
            open_transactions,
            prepared_transactions,
            ..failed_over_partition(lost, gap)
        };
        let mut facts = Facts::new("m", &rows, &[]);
        facts.is_consistent_by_default = Some(is_consistent);
        facts.recorded_loss = loss_of("a", partition);
        let verdict = MirrorVerdict::of(&facts);
        assert_eq!(
            verdict.action.unwrap().options == ["--delete-lost-records"],
            expected
        );
        let released = released::command(&facts, facts.situation);
        assert_eq!(released.unwrap(), "tarn mirror failback m --all");
    }
}

#[test]
fn no_failback_is_advised_while_a_fact_that_decides_its_options_is_missing() {
    let rows = [row("a", MirrorState::Stopped)];
    let without_failover = |partition_index| MirrorLossPartition {
        partition_index,
        failed_over_at_ms: -1,
        ..failed_over_partition(3, 0)
    };
    let with_second_partition = |partitions| {
        let mut loss = exact_loss("a", 3, 0);
        loss.add(DescribeMirrorLossResponse {
            topics: vec![MirrorLossTopic {
                name: "a".into(),
                partition_count: 2,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        });
        loss
    };
    let added_later = with_second_partition(vec![without_failover(1)]);
    for (is_consistent, loss, is_advised) in [
        (Some(true), exact_loss("a", 3, 0), true),
        (Some(true), added_later, true),
        (Some(false), Loss::default(), true),
        (None, exact_loss("a", 3, 0), false),
        (Some(true), Loss::default(), false),
        (Some(true), with_second_partition(Vec::new()), false),
        (Some(true), loss_of("a", without_failover(0)), false),
    ] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.is_consistent_by_default = is_consistent;
        facts.recorded_loss = loss;
        let verdict = MirrorVerdict::of(&facts);
        assert_eq!(verdict.action.is_some(), is_advised, "{verdict}");
        assert!(verdict.advice.starts_with("Point the applications"));
        assert!(verdict.released_command.is_some());
    }
}
