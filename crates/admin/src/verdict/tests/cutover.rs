//! The advice in each state of a failback.

use Cutover::{Done, NotDone, Reverted};
use FailbackPhase::{Copying, Finished};

use super::way_back::{after_failover, command, set_progress, with_source};
use super::*;
use crate::failback_marks::{Rejection, SKIPS_LOST};

const FAILBACK: &str = "failback m --all";
const UNFINISHED: (&str, Cause) = ("a", Cause::FailbackUnfinished);
const VERIFIED: (&str, Cause) = ("a", Cause::FailbackVerified);
const NEW_TOPIC: (&str, Cause) = ("dlq", Cause::NewTopic);
/// The end of Kafka's log, if Kafka responds and if it does not.
const UP: i64 = 50;
const SILENT: i64 = -1;

/// A topic that was written on Tarn, and whose failback has begun.
fn returning(current_source_end: i64) -> [(&'static str, MirrorLossPartition); 1] {
    let partition = MirrorLossPartition {
        current_source_end,
        ..with_source(SourceState::NotPolled, used(0, [0, 4]))
    };
    [("a", partition)]
}

#[test]
fn the_applications_start_on_kafka_only_after_the_cutover_and_the_move_of_their_groups() {
    const START: &str = "Start the applications";
    const FAILOVER: &str = "failover m --all";
    #[rustfmt::skip]
    let cases = [
        (UNFINISHED, Copying, NotDone, SILENT, "Keep the applications running", FAILBACK),
        (UNFINISHED, Copying, Done, UP, "Keep the applications stopped", FAILBACK),
        (VERIFIED, Finished, Done, UP, START, FAILBACK),
        (UNFINISHED, Copying, Done, SILENT, "Kafka does not respond", FAILOVER),
        (VERIFIED, Finished, Done, SILENT, "Kafka does not respond", FAILOVER),
        // Release 0.5.0 has ended a failback without a cutover.
        (VERIFIED, Finished, NotDone, SILENT, "Tarn accepts writes too", FAILBACK),
    ];
    for (notice, phase, cutover, source_end, words, expected) in cases {
        let verdict = after_failover(&returning(source_end), &[notice], |facts| {
            set_progress(facts, progress(phase, cutover));
        });
        assert_eq!(verdict.diagnosis, Diagnosis::FailingBack, "{verdict}");
        assert_eq!(command(&verdict), expected, "{verdict}");
        assert!(verdict.advice.contains(words), "{verdict}");
        assert_eq!(verdict.advice.contains(START), words == START, "{verdict}");
    }
}

#[test]
fn a_reverted_cutover_goes_through_every_step_of_the_return_again() {
    use Diagnosis::{AwaitingSource, FailedOver, Fenced, Unsalvaged};
    let fence = [("a", Cause::Fence)];
    for (source_end, is_salvaged, causes, diagnosis, expected) in [
        (SILENT, false, &fence[..], AwaitingSource, ""),
        (UP, false, &fence[..], Unsalvaged, "salvage m --all"),
        (UP, true, &fence[..], Fenced, "unfence m --all"),
        (UP, true, &[][..], FailedOver, FAILBACK),
    ] {
        let verdict = after_failover(&returning(source_end), causes, |facts| {
            set_progress(facts, progress(Copying, Reverted));
            facts
                .memory
                .salvaged
                .extend(is_salvaged.then(|| "a".into()));
        });
        assert_eq!(verdict.diagnosis, diagnosis, "{verdict}");
        assert_eq!(command(&verdict), expected, "{verdict}");
        assert_eq!(verdict.lost_offsets, None);
        assert!(verdict.loss.unwrap().contains("after the cutover"));
    }
}

#[test]
fn an_unfinished_failback_is_repeated_with_its_choices() {
    let [(_, partition)] = returning(UP);
    let topics = ["a", "b"].map(|topic| (topic, partition.clone()));
    let causes = [UNFINISHED, ("b", Cause::FailbackUnfinished)];
    let verdict = after_failover(&topics, &causes, |facts| {
        let chosen = marks(&[StoredOption::KeepTables, StoredOption::ChangeOffsets], 0);
        let skipping = FailbackMarks {
            options: chosen.options | SKIPS_LOST,
            ..chosen
        };
        facts.memory.failbacks = [("a".into(), chosen), ("b".into(), skipping)].into();
    });
    let choices = "--reconcile-tables=false --keep-offsets=false --skip-lost b";
    assert_eq!(command(&verdict), format!("{FAILBACK} {choices}"));
}

#[test]
fn a_rebuilt_topic_leads_to_its_standby_once_the_new_topics_are_copied() {
    let rebuilt = |causes: &[(&str, Cause)]| {
        after_failover(&returning(UP), causes, |facts| {
            set_progress(facts, progress(Finished, Done));
            let stored = marks(&[], OTHER_TOPIC_ID);
            facts.memory.failbacks.insert("a".into(), stored);
        })
    };
    let first = rebuilt(&[VERIFIED, NEW_TOPIC]);
    assert_eq!(command(&first), "failback m dlq --copy-new-topics");
    assert!(!first.advice.contains("Start the applications"), "{first}");
    let last = rebuilt(&[VERIFIED]);
    assert_eq!((last.diagnosis, command(&last)), (Diagnosis::Rebuilt, ""));
    let commands = "tarn topic delete a; tarn mirror add m a";
    assert!(last.advice.ends_with(commands), "{last}");
}

#[test]
fn a_new_topic_is_not_forgotten_until_it_has_a_standby() {
    const COPY: &str = "failback m dlq --copy-new-topics";
    let first = after_failover(&[("a", used(0, [0, 4]))], &[NEW_TOPIC], |_| {});
    assert_eq!(command(&first), FAILBACK);
    let repeated = after_failover(&returning(UP), &[NEW_TOPIC, UNFINISHED], |facts| {
        let stored = marks(&[StoredOption::CopyNewTopics], 0);
        facts.memory.failbacks.insert("a".into(), stored);
    });
    assert_eq!(command(&repeated), format!("{FAILBACK} --copy-new-topics"));

    let rejected = FailbackProgress {
        rejection: Some(Rejection {
            at_ms: TIME_MS,
            options: StoredOption::CopyNewTopics as i16,
        }),
        ..FailbackProgress::default()
    };
    let rows = [row("a", MirrorState::Mirroring)];
    let (new, unjoined) = (Some(Cause::NewTopic), Some(Cause::Unjoined));
    #[rustfmt::skip]
    let cases = [
        (new, FailbackProgress::default(), Diagnosis::NewTopics, COPY.to_owned()),
        (new, rejected, Diagnosis::NewTopics, format!("{COPY} --dry-run")),
        (unjoined, progress(Finished, NotDone), Diagnosis::Rebuilt, COPY.to_owned()),
        (None, progress(Finished, Done), Diagnosis::Rebuilt, "add m dlq".to_owned()),
    ];
    for (cause, of_new_topic, diagnosis, ending) in cases {
        let notices = Vec::from_iter(cause.map(|cause| notice_of("dlq", cause)));
        let mut facts = Facts::new("m", &rows, &notices);
        facts.memory.progress.insert("dlq".into(), of_new_topic);
        let verdict = verdict_of(&facts);
        assert_eq!(verdict.diagnosis, diagnosis, "{verdict}");
        assert!(
            verdict.to_string().trim_end().ends_with(&ending),
            "{verdict}"
        );
    }
}

#[test]
fn a_commit_after_the_failback_is_reported_with_a_reset_that_names_no_offset() {
    let rows = [row("a", MirrorState::Mirroring)];
    let notices = [notice_of("a", Cause::LateCommit)];
    for failing_items in [vec![], vec!["groups".to_owned()]] {
        let mut facts = Facts::new("m", &rows, &notices);
        facts.memory.failing_items = failing_items;
        facts.late_commit = Some(crate::verdict::facts::LateCommit {
            group: "worker".into(),
            topic: "a".into(),
            partition: 2,
        });
        let verdict = verdict_of(&facts);
        let reset = "tarn group reset worker --topic a:2 --to OFFSET";
        assert!(verdict.advice.contains(reset), "{verdict}");
        assert_eq!(verdict.action, None);
    }
}
