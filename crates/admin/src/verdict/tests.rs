//! The situations and the sentences of verdicts.

mod causes;
mod cutover;
mod switchover;
mod way_back;

use std::collections::BTreeSet;

use tarn_client::ConnectFault;
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_mirror_model::notice::{Cause, Notice, lost_topic_remedy};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::usage::SourceState;
use tarn_wire::messages::DescribeMirrorLossResponse;
use tarn_wire::messages::describe_mirror_loss_response::{MirrorLossPartition, MirrorLossTopic};

use super::facts::Facts;
use super::*;
use crate::brokers::Offsets;
use crate::consistent::Consistency;
use crate::describe::{NoticeRow, PartitionRow};
use crate::failback_marks::{FailbackMarks, FailbackProgress, OTHER_TOPIC_ID, StoredOption};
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

fn notice_of(topic: &str, cause: Cause) -> NoticeRow {
    NoticeRow {
        mirror: "m".into(),
        notice: Notice::of_topic(cause, &topic.into(), "any words"),
    }
}

/// Every verdict of these tests passes here, so that each next step is counted.
#[track_caller]
fn verdict_of(facts: &Facts<'_>) -> MirrorVerdict {
    let verdict = MirrorVerdict::of(facts);
    let step = verdict.advice_lines().pop().unwrap();
    assert!(step.split_whitespace().count() <= 40, "{step}");
    verdict
}

fn verdict(rows: &[PartitionRow], causes: &[Cause]) -> MirrorVerdict {
    let notices = Vec::from_iter(causes.iter().map(|cause| notice_of("a", *cause)));
    let mut facts = Facts::new("m", rows, &notices);
    let stopped = rows.iter().filter(|row| row.state == MirrorState::Stopped);
    for row in stopped {
        let report = report_of(&row.topic, failed_over_partition(0, 0));
        facts.recorded_loss.add(report);
    }
    verdict_of(&facts)
}

#[test]
fn only_a_disaster_has_no_safer_step_than_a_failover() {
    use ConnectFault::{Credentials, NoResponse};
    use MirrorState::{Failed, Mirroring, Stopped};
    use Situation::*;
    let (ok, stopped) = (|| row("a", Mirroring), |topic| row(topic, Stopped));
    let paused = || row("a", MirrorState::Paused);
    let rejected = || faulty(ConnectFault::Rejected);
    #[rustfmt::skip]
    let cases = [
        (vec![], None, Empty, false),
        (vec![ok(), behind(100)], Some(Cause::Fence), Healthy, true),
        (vec![ok(), stopped("b")], None, Healthy, true),
        (vec![ok()], Some(Cause::Unjoined), NeedsAttention, true),
        (vec![ok(), behind(9_000)], None, Lagging, true),
        (vec![paused(), behind(0)], None, Paused, true),
        (vec![ok(), row("b", Failed)], None, Stalled, true),
        (vec![faulty(NoResponse), rejected()], None, Rejected, true),
        (vec![faulty(Credentials)], None, CredentialsUnusable, true),
        (vec![ok(), faulty(NoResponse)], None, PartlyUnreachable, true),
        (vec![paused(), faulty(NoResponse)], None, SourceDown, false),
        (vec![stopped("a")], Some(Cause::Tombstones), FailedOver, false),
        (vec![stopped("a")], Some(Cause::SplitBrain), SplitBrain, false),
        (vec![stopped("a")], Some(Cause::FailbackUnfinished), FailingBack, false),
        (vec![stopped("a")], Some(Cause::FailbackVerified), FailingBack, false),
        (vec![stopped("a"), stopped("b")], Some(Cause::FailbackVerified), FailingBack, false),
        (vec![faulty(Credentials), faulty(NoResponse)], None, SourceDown, false),
        (vec![ok(), silent()], None, Stalled, true),
        (vec![ok(), silent()], Some(Cause::SourceUnavailable), Stalled, true),
        (vec![ok()], Some(Cause::SourceUnavailable), Healthy, true),
        (vec![ok()], Some(Cause::SourceUnreplicated), NeedsAttention, true),
        (vec![behind(100), behind(-1)], None, Lagging, true),
        (vec![ok()], Some(Cause::Deletion), NeedsAttention, true),
        (vec![row("a", Failed)], Some(Cause::LostTopic), Stalled, true),
        (vec![stopped("a")], Some(Cause::Deletion), FailedOver, false),
        (vec![paused(), faulty(NoResponse)], Some(Cause::Deletion), SourceDown, false),
    ];
    for (rows, cause, situation, warns) in cases {
        let verdict = verdict(&rows, cause.as_slice());

        assert_eq!(verdict.situation, situation, "{verdict}");

        assert_eq!(
            verdict.advice.ends_with(':'),
            verdict.action.is_some(),
            "{verdict}"
        );
        assert_eq!(verdict.failover_warning().is_some(), warns, "{verdict}");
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
        let verdict = verdict_of(&facts);
        assert_eq!(verdict.advice.contains("can tear"), !available);
        assert_eq!(verdict.action.unwrap().options.concat(), options);
    }
}

#[test]
fn a_point_that_could_not_be_read_in_time_is_no_reason_for_a_plain_failover() {
    let rows = [faulty(ConnectFault::NoResponse)];
    for (by_default, options) in [
        (Some(false), "--consistent"),
        (None, "--consistent"),
        (Some(true), ""),
    ] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.is_consistent_by_default = by_default;
        facts.is_point_unread = true;
        let verdict = verdict_of(&facts);
        assert!(verdict.advice.contains("could not be read"), "{verdict}");
        assert_eq!(verdict.action.unwrap().options.concat(), options);
    }
}

#[test]
fn the_last_check_counts_only_for_what_the_partitions_do_not_show() {
    let rows = [behind(0)];
    for (item, diagnosis) in [("rpo", Diagnosis::Healthy), ("acls", Diagnosis::NotReady)] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.memory.failing_items = vec![item.into()];
        assert_eq!(verdict_of(&facts).diagnosis, diagnosis);
    }
}

#[test]
fn a_fence_ends_the_split_brain() {
    let rows = [row("a", MirrorState::Stopped)];
    let verdict = verdict(&rows, &[Cause::SplitBrain, Cause::Fence]);
    assert!(verdict.state.ends_with("is now fenced."), "{verdict}");
    assert_eq!(verdict.diagnosis, Diagnosis::Unsalvaged);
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

fn report_of(topic: &str, partition: MirrorLossPartition) -> DescribeMirrorLossResponse {
    DescribeMirrorLossResponse {
        topics: vec![MirrorLossTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn loss_of(topic: &str, partition: MirrorLossPartition) -> Loss {
    let mut loss = Loss::default();
    loss.add(report_of(topic, partition));
    loss
}

/// A partition that has lost this many offsets, while Kafka and Tarn have accepted these since.
fn used(lost: i64, [on_kafka, on_tarn]: [i64; 2]) -> MirrorLossPartition {
    MirrorLossPartition {
        source_state: SourceState::Kafka as i8,
        source_growth: on_kafka,
        written_offsets: on_tarn,
        ..failed_over_partition(lost, 0)
    }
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
    facts.recorded_loss = exact_loss("a", 3, 0);
    let advice = verdict_of(&facts).advice;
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
        facts.recorded_loss = loss_of("a", partition);
        assert_eq!(facts.needs_salvage(), expected);
    }
}

#[test]
fn the_advised_failback_only_appends_and_says_when_work_can_be_on_kafka_twice() {
    let rows = [row("a", MirrorState::Stopped)];
    let with_open_transaction = MirrorLossPartition {
        open_transactions: 1,
        ..failed_over_partition(0, 0)
    };
    for (loss, warns) in [
        (exact_loss("a", 0, 0), false),
        (exact_loss("a", 3, 0), true),
        (loss_of("a", with_open_transaction), true),
    ] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.is_consistent_by_default = Some(true);
        facts.recorded_loss = loss;
        facts.memory.salvaged.insert("a".into());
        let verdict = verdict_of(&facts);
        let has_warning = verdict.advice.contains("on Kafka twice");
        assert_eq!(has_warning, warns, "{verdict}");
        let command = verdict.action.unwrap().command;
        assert_eq!(command, "tarn mirror failback m --all");
    }
}

fn marks(options: &[StoredOption], differences: i16) -> FailbackMarks {
    FailbackMarks {
        options: options.iter().map(|option| *option as i16).sum(),
        differences,
    }
}

fn progress(phase: FailbackPhase, cutover: Cutover) -> FailbackProgress {
    FailbackProgress {
        phase,
        cutover,
        ..FailbackProgress::default()
    }
}

#[test]
fn continuing_a_failback_that_deletes_or_replaces_is_the_operators_choice() {
    use StoredOption::{CopyAcls, CopyConfigs, ReconcileTables};
    let rows = [row("a", MirrorState::Stopped)];
    let notices = [notice_of("a", Cause::FailbackUnfinished)];
    for (option, effect) in [
        (ReconcileTables, "replaces Kafka's values"),
        (CopyConfigs, "replaces Kafka's topic configs"),
        (CopyAcls, "deletes the applications' ACLs"),
    ] {
        let mut facts = Facts::new("m", &rows, &notices);
        let stored = marks(&[option], 0);
        facts.memory.failbacks.insert("a".into(), stored);
        let verdict = verdict_of(&facts);
        let flag = option.flag();
        let command = format!("tarn mirror failback m --all {flag}");
        assert_eq!(verdict.action, None);
        assert!(verdict.advice.contains(effect), "{verdict}");
        assert!(verdict.advice.ends_with(&command), "{verdict}");
    }
}

/// The checkpoints of these topics, each in a partition of its own.
fn checkpoints(stored: &[(&str, &str)]) -> Offsets {
    let mut offsets = Offsets::new();
    for (partition, &(topic, checkpoint)) in (0..).zip(stored) {
        offsets.insert((topic.into(), partition), (0, checkpoint.into()));
    }
    offsets
}

/// Fails unless the command leaves the data on Kafka alone, or only appends to it.
fn assert_keeps_kafkas_data(command: &str) {
    const FAILBACK_OPTIONS: [&str; 11] = [
        "--all",
        "--dry-run",
        "--copy-new-topics",
        "--accept-removal",
        "--reconcile-tables=false",
        "--keep-offsets=false",
        "--copy-new-topics=false",
        "--copy-configs=false",
        "--copy-acls=false",
        "--to-bootstrap-server",
        "--to-command-config",
    ];
    let words = Vec::from_iter(command.split(' '));
    let mut options = words.iter().filter(|word| word.starts_with("--"));
    let is_safe = match words[2] {
        "undo" => words.contains(&"--dry-run"),
        "failback" => options.all(|word| FAILBACK_OPTIONS.contains(word)),
        "add" | "resume" | "config" | "check" | "promote" | "failover" | "salvage" | "unfence" => {
            true
        }
        _ => false,
    };
    assert!(is_safe, "{command}");
}

/// Judges the verdict on these facts with all that a failback of topic `a` can have stored.
fn diagnoses_with_any_marks(mut facts: Facts<'_>) -> BTreeSet<usize> {
    let mut options = Vec::from_iter(StoredOption::ALL.map(|option| vec![option]));
    options.extend([Vec::new(), StoredOption::ALL.to_vec()]);
    let mut diagnoses = BTreeSet::new();
    for options in &options {
        for differences in [0, OTHER_TOPIC_ID] {
            let stored = marks(options, differences);
            facts.memory.failbacks.insert("a".into(), stored);
            let verdict = verdict_of(&facts);
            if let Some(action) = &verdict.action {
                assert_keeps_kafkas_data(&action.command);
            }
            diagnoses.insert(verdict.diagnosis as usize);
        }
    }
    diagnoses
}

#[test]
fn no_diagnosis_advises_a_command_that_deletes_or_replaces_data_on_kafka() {
    use MirrorState::{Failed, Mirroring, Paused, Stopped};
    let mirrors = [
        vec![],
        vec![row("a", Mirroring)],
        vec![row("a", Mirroring), behind(9_000)],
        vec![row("a", Mirroring), silent()],
        vec![row("a", Mirroring), faulty(ConnectFault::NoResponse)],
        vec![faulty(ConnectFault::NoResponse)],
        vec![faulty(ConnectFault::Rejected)],
        vec![row("a", Paused)],
        vec![row("a", Failed)],
        vec![row("a", Stopped)],
        vec![row("a", Stopped), row("b", Mirroring)],
    ];
    let circumstances: [fn(&mut Facts<'_>); 10] = [
        |_| {},
        |facts| facts.memory.is_switched_over = true,
        |facts| {
            let finished = progress(FailbackPhase::Finished, Cutover::Done);
            facts.memory.progress.insert("a".into(), finished);
        },
        |facts| facts.has_quorum = false,
        |facts| facts.memory.former_bootstrap = Some("kafka:9092".into()),
        |facts| facts.memory.failing_items = vec!["acls".into()],
        |facts| facts.memory.salvaged = ["a".into()].into(),
        |facts| facts.recorded_loss = Loss::default(),
        |facts| facts.recorded_loss = loss_of("a", used(3, [5, 0])),
        |facts| {
            let partition = MirrorLossPartition {
                source_state: SourceState::Tarn as i8,
                ..used(3, [0, 4])
            };
            facts.recorded_loss = loss_of("a", partition);
        },
    ];
    let mut diagnoses = BTreeSet::new();
    for rows in &mirrors {
        for &cause in Cause::ALL {
            let notices = [notice_of("a", cause)];
            for circumstance in circumstances {
                let mut facts = Facts::new("m", rows, &notices);
                facts.is_consistent_by_default = Some(true);
                facts.is_source_secured = true;
                facts.recorded_loss = exact_loss("a", 3, 0);
                circumstance(&mut facts);
                diagnoses.extend(diagnoses_with_any_marks(facts));
            }
        }
    }
    let every_diagnosis = BTreeSet::from_iter(0..=Diagnosis::FailedOver as usize);
    assert_eq!(diagnoses, every_diagnosis);
}

#[test]
fn an_unfinished_undo_leads_the_verdict_in_every_state_of_the_mirror() {
    use MirrorState::{Failed, Mirroring, Paused, Stopped};
    let states = [Mirroring, Paused, Failed, Stopped].map(|state| vec![row("a", state)]);
    for rows in states.into_iter().chain([Vec::new()]) {
        let verdict = verdict(&rows, &[Cause::UndoUnfinished, Cause::Deletion]);
        assert_eq!(verdict.diagnosis, Diagnosis::UnfinishedUndo);
        let abandon = "tarn mirror undo m a --abandon --dry-run";
        assert!(verdict.advice.contains(abandon), "{verdict}");
        // Releases have this field while an undo runs.
        assert_eq!(verdict.undo.is_some(), !rows.is_empty());
        let command = verdict.action.unwrap().command;
        assert_eq!(command, "tarn mirror undo m a --dry-run");
    }
}

#[test]
fn no_notice_advises_an_undo_or_an_option_that_deletes_or_replaces() {
    let lost_topic = lost_topic_remedy("m", "a");
    let rules = Cause::ALL.iter().map(|cause| cause.rule().advice);
    for advice in rules.chain([lost_topic.as_str()]) {
        assert!(
            !advice.contains("undo") || advice.contains("--dry-run"),
            "{advice}"
        );
        for option in StoredOption::ALL {
            let is_destructive = option.destructive_effect().is_some();
            assert!(
                !(is_destructive && advice.contains(option.flag())),
                "{advice}"
            );
        }
    }
}

#[test]
fn each_deletion_has_two_answers_that_name_no_other_topic() {
    let rows = [
        row("erased", MirrorState::Failed),
        row("t", MirrorState::Mirroring),
    ];
    let mut notices = [
        notice_of("erased", Cause::LostTopic),
        notice_of("t", Cause::Deletion),
    ];
    notices[1].notice.since_ms = Some(TIME_MS);
    let verdict = MirrorVerdict::new("m", &rows, &notices, "dr:9094");
    let undo = "tarn mirror undo m t --since 2023-11-14T22:13:15Z --dry-run";
    let answers = format!(
        "{undo}\n\
         If it was intended, accept it: tarn mirror accept m t\n\
         If the deletion in erased was a mistake: tarn mirror undo m erased --dry-run\n\
         If it was intended, accept it: tarn mirror accept m erased\n"
    );
    assert!(verdict.to_string().ends_with(&answers), "{verdict}");
}
