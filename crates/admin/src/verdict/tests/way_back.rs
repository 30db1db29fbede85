//! Which step is advised after a failover, and when.

use std::collections::BTreeMap;

use tarn_metadata::failback::FailbackPhase;

use super::*;
use crate::failback_marks::{FailbackProgress, REPLACES_LOGS, Rejection};

/// The verdict on a mirror whose topics have all failed over, and have one partition each.
fn after_failover(
    partitions: &[(&str, MirrorLossPartition)],
    causes: &[(&str, Cause)],
    change: impl FnOnce(&mut Facts<'_>),
) -> MirrorVerdict {
    let rows = Vec::from_iter(partitions.iter().map(|(topic, _)| PartitionRow {
        destination_offset: 100,
        ..row(topic, MirrorState::Stopped)
    }));
    let notices = Vec::from_iter(causes.iter().map(|(topic, cause)| notice_of(topic, *cause)));
    let mut facts = Facts::new("m", &rows, &notices);
    facts.clients.address = "dr:9092".into();
    facts.groups_ahead = Some(BTreeMap::new());
    for (topic, partition) in partitions {
        facts.recorded_loss.add(report_of(topic, partition.clone()));
    }
    change(&mut facts);
    verdict_of(&facts)
}

/// The advised command without `tarn mirror`, or an empty text.
fn command(verdict: &MirrorVerdict) -> &str {
    let action = verdict.action.as_ref();
    action.map_or("", |action| &action.command["tarn mirror ".len()..])
}

fn with_source(state: SourceState, partition: MirrorLossPartition) -> MirrorLossPartition {
    MirrorLossPartition {
        source_state: state as i8,
        source_growth: -1,
        ..partition
    }
}

fn set_progress(facts: &mut Facts<'_>, progress: FailbackProgress) {
    facts.memory.progress.insert("a".into(), progress);
}

#[test]
fn the_way_back_depends_on_the_side_that_each_topic_was_used_on() {
    use UsedSide::{Both, Kafka, Neither, Tarn, Unknown};
    let idle = || used(0, [0, 0]);
    // The loss and the growth of Kafka and Tarn for the topics a and b, their sides, and the step.
    #[rustfmt::skip]
    let cases = [
        ([used(1, [999, 0]), idle()], [Kafka, Neither], "add m a b"),
        // The source's first response already includes what was written after the failover.
        ([used(1_000, [0, 0]), idle()], [Unknown, Neither], "add m a b"),
        ([used(0, [9, 0]), used(0, [0, 4])], [Kafka, Tarn], "failback m --all"),
        ([used(0, [9, 0]), used(0, [0, -1])], [Kafka, Unknown], "failback m --all"),
        ([used(2, [0, 0]), used(0, [0, 4])], [Unknown, Tarn], "salvage m --all"),
        ([used(2, [9, 4]), idle()], [Both, Neither], "salvage m --all"),
        ([used(0, [0, 4]), idle()], [Tarn, Neither], "failback m --all"),
        ([idle(), idle()], [Neither, Neither], "failback m --all"),
        ([used(2, [9, -1]), idle()], [Unknown, Neither], "salvage m --all"),
    ];
    for ([a, b], sides, expected) in cases {
        let verdict = after_failover(&[("a", a), ("b", b)], &[], |_| {});
        let found = Vec::from_iter(verdict.usage.iter().map(|topic| topic.side));
        assert_eq!(found, sides, "{verdict}");
        assert_eq!(command(&verdict), expected, "{verdict}");
        let has_used_tarn = sides.contains(&Tarn) || sides.contains(&Both);
        let points = verdict.advice.contains("dr:9092");
        assert_eq!(points, !has_used_tarn, "{verdict}");
    }
}

#[test]
fn after_a_false_alarm_no_step_stops_the_producers_of_kafka() {
    let topics = [("a", used(1, [999, 0]))];
    let split = ("a", Cause::SplitBrain);
    for (causes, expected) in [
        (vec![split, ("a", Cause::Fence)], "unfence m --all"),
        (vec![split], "add m a"),
    ] {
        let verdict = after_failover(&topics, &causes, |_| {});
        assert_eq!(verdict.diagnosis, Diagnosis::MirrorAgain);
        assert_eq!(command(&verdict), expected);
        assert!(verdict.advice.contains("at least 1000 offsets"));
        for word in ["stop", "Stop", "salvage", "failback"] {
            assert!(!verdict.advice.contains(word), "{verdict}");
        }
    }
}

#[test]
fn a_topic_that_was_used_on_both_clusters_has_both_counts_and_both_choices() {
    let split = [("a", Cause::SplitBrain)];
    let written = after_failover(&[("a", used(0, [9, 4]))], &split, |_| {});
    let read = after_failover(&[("a", used(0, [9, 0]))], &split, |facts| {
        let groups = BTreeSet::from(["billing".to_owned()]);
        facts.groups_ahead = Some(BTreeMap::from([("a".to_owned(), groups)]));
    });
    for (verdict, on_tarn) in [(written, "4 offsets"), (read, "read by billing")] {
        assert_eq!(verdict.diagnosis, Diagnosis::SplitBrain);
        let counts = format!("a ({on_tarn} on Tarn, at least 9 offsets on the source)");
        assert!(verdict.advice.contains(&counts), "{verdict}");
        for words in [
            "add the topics again",
            "resets the groups",
            "stop the source's",
        ] {
            assert!(verdict.advice.contains(words), "{verdict}");
        }
    }
}

#[test]
fn a_topic_without_writes_on_tarn_is_only_a_choice_while_applications_use_tarn() {
    let split = ("a", Cause::SplitBrain);
    let new_topic = ("dlq", Cause::NewTopic);
    let returned = ("b", Cause::FailbackVerified);
    // What Tarn has accepted in b, the notices, whether a group has read b there, and the step.
    for (written, causes, is_read, expected) in [
        (0, vec![split], false, Diagnosis::MirrorAgain),
        (4, vec![split], false, Diagnosis::SplitBrain),
        (0, vec![split], true, Diagnosis::SplitBrain),
        (0, vec![split, new_topic], false, Diagnosis::SplitBrain),
        (4, vec![split, returned], false, Diagnosis::MirrorAgain),
    ] {
        let topics = [("a", used(0, [9, 0])), ("b", used(0, [0, written]))];
        let verdict = after_failover(&topics, &causes, |facts| {
            let groups = BTreeSet::from_iter(is_read.then(|| "billing".to_owned()));
            facts.groups_ahead = Some(BTreeMap::from([("b".to_owned(), groups)]));
        });
        assert_eq!(verdict.diagnosis, expected, "{verdict}");
        let is_split = expected == Diagnosis::SplitBrain;
        assert_eq!(command(&verdict) == "salvage m --all", is_split);
        let is_choice = verdict.advice.contains("with tarn mirror add m a.");
        assert_eq!(is_choice, is_split, "{verdict}");
    }
}

/// The second partition of a topic, which was added after the failover and has two records.
fn added_partition(source_end: i64) -> MirrorLossPartition {
    MirrorLossPartition {
        partition_index: 1,
        local_end: -1,
        failed_over_at_ms: -1,
        source_end,
        ..with_source(SourceState::NotPolled, used(0, [0, 2]))
    }
}

#[test]
fn a_partition_that_both_clusters_have_added_is_lost_as_a_whole() {
    use SourceState::{Kafka, LacksTopic};
    const SALVAGE: &str = "salvage m --all";
    const FAILBACK: &str = "failback m --all";
    const UNKNOWN: &str = "The failover lost nothing in the partitions whose loss is known";
    // The source, its end in that partition, whether a salvage has run, and what follows.
    #[rustfmt::skip]
    let cases = [
        (Kafka, 4, false, Some(4), "4 offsets in 1 of 2 partitions", SALVAGE),
        (Kafka, 4, true, Some(4), "A salvage has run", FAILBACK),
        (Kafka, 0, false, Some(0), "Tarn has everything", FAILBACK),
        (Kafka, -1, false, None, UNKNOWN, SALVAGE),
        (Kafka, -1, true, None, UNKNOWN, FAILBACK),
        (LacksTopic, -1, false, None, UNKNOWN, "failback m --all --dry-run"),
    ];
    for (source, source_end, is_salvaged, only_on_kafka, words, expected) in cases {
        let first = MirrorLossPartition {
            source_state: source as i8,
            ..used(0, [0, 0])
        };
        let verdict = after_failover(&[("a", first)], &[], |facts| {
            facts.recorded_loss.add(report_of("a", added_partition(-1)));
            let is_asked = facts.topics_grown_since_failover().contains("a");
            assert_eq!(is_asked, source == Kafka);
            let current = loss_of("a", added_partition(source_end));
            facts.recorded_loss.count_added_partitions(&current);
            if is_salvaged {
                facts.memory.salvaged.insert("a".into());
            }
        });
        assert_eq!(verdict.usage[0].only_on_kafka, only_on_kafka, "{verdict}");
        assert!(verdict.to_string().contains(words), "{verdict}");
        assert_eq!(command(&verdict), expected, "{verdict}");
    }
}

#[test]
fn an_unknown_count_is_not_zero() {
    let silent = with_source(SourceState::Awaited, used(0, [0, -1]));
    let verdict = after_failover(&[("a", silent), ("b", used(3, [0, 0]))], &[], |_| {});
    let counts = |topic: &TopicUsage| [topic.written_on_tarn, topic.written_on_kafka];
    assert_eq!(counts(&verdict.usage[0]), [None, None]);
    assert_eq!(verdict.usage[0].only_on_kafka, None);
    assert_eq!(counts(&verdict.usage[1]), [Some(0), None]);
}

#[test]
fn nothing_is_advised_until_the_source_responds_and_the_final_loss_is_known() {
    let of_earlier_release = MirrorLossPartition {
        source_end_at_ms: TIME_MS - 1,
        ..failed_over_partition(3, 0)
    };
    let partitions = [
        with_source(SourceState::Awaited, used(0, [0, 4])),
        with_source(SourceState::Awaited, used(3, [0, 0])),
        of_earlier_release,
        // No leader has responded.
        MirrorLossPartition::default(),
    ];
    for partition in partitions {
        for cause in [Cause::FencePending, Cause::Fence, Cause::SplitBrain] {
            let topics = [("a", partition.clone()), ("b", used(0, [9, 0]))];
            let verdict = after_failover(&topics, &[("a", cause)], |_| {});
            assert_eq!(verdict.diagnosis, Diagnosis::AwaitingSource);
            assert_eq!(verdict.action, None);
            assert!(verdict.advice.contains("Wait until"), "{verdict}");
            assert!(!verdict.advice.contains("tarn mirror"), "{verdict}");
        }
    }
}

#[test]
fn the_unfence_is_advised_with_the_failback_and_the_producers_to_stop() {
    let topics = [("a", used(0, [9, 4])), ("b", used(0, [0, 4]))];
    let fences = [("a", Cause::Fence), ("b", Cause::Fence)];
    let verdict = after_failover(&topics, &fences, |_| {});
    assert_eq!(command(&verdict), "unfence m --all");
    for words in [
        "first stop the old producers of a, b",
        "have written to a there",
        "only just before the failback",
    ] {
        assert!(verdict.advice.contains(words), "{verdict}");
    }
}

#[test]
fn a_salvage_that_a_fenced_source_outgrows_comes_with_the_producers_to_stop() {
    let fence = ("a", Cause::Fence);
    for causes in [vec![fence], vec![fence, ("a", Cause::SplitBrain)]] {
        let verdict = after_failover(&[("a", used(2, [9, 4]))], &causes, |_| {});
        assert_eq!(command(&verdict), "salvage m --all");
        let stops = verdict.advice.contains("stop the producers of a");
        assert_eq!(stops, causes.len() == 2, "{verdict}");
    }
}

#[test]
fn a_source_that_is_tarn_gets_a_reverse_mirror() {
    for (state, words) in [
        (SourceState::Tarn, "tarn mirror add back a"),
        (SourceState::MirrorsBack, "promote the topics there"),
    ] {
        let topics = [("a", with_source(state, used(3, [0, 4])))];
        let verdict = after_failover(&topics, &[("a", Cause::Fence)], |_| {});
        assert_eq!(verdict.diagnosis, Diagnosis::ReverseMirror);
        assert_eq!(verdict.action, None);
        assert!(verdict.advice.contains(words), "{verdict}");
    }
}

#[test]
fn the_failback_itself_is_advised_only_without_a_known_obstacle() {
    let table = |partition| MirrorLossPartition {
        can_displace: true,
        ..partition
    };
    let gap = |offset_gap| MirrorLossPartition {
        offset_gap,
        ..used(0, [0, 4])
    };
    for (partition, options) in [
        (used(3, [9, 4]), ""),
        (table(used(0, [0, 4])), ""),
        (table(used(3, [0, 4])), " --dry-run"),
        (table(used(0, [9, 4])), " --dry-run"),
        (
            with_source(SourceState::LacksTopic, used(3, [0, 4])),
            " --dry-run",
        ),
        (gap(1_000), " --keep-offsets"),
        (
            gap(12_000_000),
            " --keep-offsets --max-padding 22000000 --dry-run",
        ),
    ] {
        let verdict = after_failover(&[("a", partition)], &[], |facts| {
            facts.memory.salvaged.insert("a".into());
        });
        assert_eq!(command(&verdict), format!("failback m --all{options}"));
    }
}

#[test]
fn offsets_are_not_kept_once_a_released_run_has_copied_records() {
    let partition = MirrorLossPartition {
        offset_gap: 1_000,
        ..with_source(SourceState::NotPolled, used(0, [0, 4]))
    };
    let copying = FailbackProgress {
        phase: FailbackPhase::Copying,
        ..FailbackProgress::default()
    };
    let verdict = after_failover(&[("a", partition)], &[], |facts| {
        set_progress(facts, copying);
    });
    assert_eq!(command(&verdict), "failback m --all");
}

#[test]
fn no_failback_is_advised_for_a_topic_whose_log_an_earlier_release_replaces() {
    use Cause::{FailbackUnfinished, FailbackVerified};
    let stored = |failed_over_at_ms: i64, is_replaced: bool| {
        let stored = serde_json::json!({
            "failedOverAtMs": failed_over_at_ms,
            "next": {"offset": 0, "epoch": -1},
            "kafkaNext": 50,
            "kafkaOnly": {"records": 0, "from": 0, "to": 0},
            "replacement": is_replaced.then(|| serde_json::json!({"oldEnd": 50})),
        });
        Some(checkpoints(&[("a", stored.to_string().as_str())]))
    };
    // The stored options, the checkpoints if they could be read, and whether a run is rejected.
    let cases = [
        (0, stored(TIME_MS, true), true),
        (REPLACES_LOGS, stored(TIME_MS, true), true),
        (REPLACES_LOGS, None, true),
        (REPLACES_LOGS, stored(TIME_MS, false), false),
        (0, stored(TIME_MS - 1, true), false),
        (0, None, false),
    ];
    // A released failback has no notice.
    for cause in [None, Some(FailbackUnfinished), Some(FailbackVerified)] {
        let causes = Vec::from_iter(cause.map(|cause| ("a", cause)));
        for (options, stored, is_rejected) in &cases {
            let verdict = after_failover(&[("a", used(0, [0, 4]))], &causes, |facts| {
                facts
                    .memory
                    .failbacks
                    .entry("a".into())
                    .or_default()
                    .options = *options;
                if let Some(stored) = stored {
                    facts.add_checkpoints(stored);
                }
            });
            let case = format!("{cause:?} {options} {stored:?}: {verdict}");
            assert_eq!(verdict.action.is_none(), *is_rejected, "{case}");
            assert_eq!(verdict.advice.contains("0.5.0"), *is_rejected, "{case}");
        }
    }
}

#[test]
fn a_command_that_its_plan_has_rejected_is_not_advised_again() {
    use StoredOption::{CopyAcls, ResumeMirroring};
    #[rustfmt::skip]
    let cases = [
        (None, 0, " --dry-run"),
        (None, CopyAcls as i16, ""),
        (Some(Cause::FailbackUnfinished), 0, " --dry-run"),
        (Some(Cause::FailbackVerified), ResumeMirroring as i16, " --resume-mirroring --dry-run"),
    ];
    for (cause, options, expected) in cases {
        let causes = Vec::from_iter(cause.map(|cause| ("a", cause)));
        let at_ms = TIME_MS;
        let rejected = FailbackProgress {
            is_caught_up: true,
            rejection: Some(Rejection { at_ms, options }),
            ..FailbackProgress::default()
        };
        let verdict = after_failover(&[("a", used(0, [0, 4]))], &causes, |facts| {
            set_progress(facts, rejected);
            facts.add_checkpoints(&Offsets::new());
        });
        assert_eq!(command(&verdict), format!("failback m --all{expected}"));
        assert!(!verdict.advice.contains("The copy has caught"), "{verdict}");
        let says_when = verdict.advice.contains("rejected at 2023-11-14T22:13:20Z");
        assert_eq!(says_when, expected.ends_with("--dry-run"), "{verdict}");
    }
}

/// The checkpoint of a table with 2 differing keys. Its copy ends at offset 50 on Kafka.
fn checkpoint_at(next_offset: i64) -> Offsets {
    let stored = serde_json::json!({
        "failedOverAtMs": TIME_MS,
        "next": {"offset": next_offset, "epoch": 0},
        "kafkaNext": 50,
        "kafkaOnly": {"records": 0, "from": 0, "to": 0},
        "returnedAt": 50,
        "differingKeys": 2,
    });
    checkpoints(&[("a", stored.to_string().as_str())])
}

#[test]
fn the_applications_keep_running_until_the_copy_has_caught_up() {
    use FailbackPhase::{Begun, Copying};
    const KEEP: &str = "Keep the applications running";
    const STOP: &str = "Stop the applications on Tarn";
    let topics = [("a", used(0, [0, 95]))];
    let unfinished = [("a", Cause::FailbackUnfinished)];
    for (phase, is_caught_up, next_offset, expected, detail) in [
        (Begun, false, 5, KEEP, "have no members there"),
        (Copying, false, 20, KEEP, "About 80 offsets remain"),
        (Copying, true, 97, STOP, "since then: about 3 offsets"),
        (Copying, false, 100, STOP, "its command is still running"),
    ] {
        let progress = FailbackProgress {
            phase,
            is_caught_up,
            rejection: None,
        };
        let verdict = after_failover(&topics, &unfinished, |facts| {
            set_progress(facts, progress);
            facts.add_checkpoints(&checkpoint_at(next_offset));
        });
        for words in [KEEP, STOP] {
            let is_advised = verdict.advice.contains(words);
            assert_eq!(is_advised, words == expected, "{verdict}");
        }
        assert!(verdict.advice.contains(detail), "{verdict}");
        assert_eq!(command(&verdict), "failback m --all");
    }
}

#[test]
fn a_table_that_applications_have_written_on_kafka_is_no_longer_a_choice() {
    let verified = [("a", Cause::FailbackVerified)];
    for (current_source_end, expected) in [
        (-1, Diagnosis::TablesDiffer),
        (50, Diagnosis::TablesDiffer),
        (51, Diagnosis::FailedBack),
    ] {
        let partition = MirrorLossPartition {
            current_source_end,
            ..with_source(SourceState::NotPolled, used(3, [0, 4]))
        };
        let verdict = after_failover(&[("a", partition)], &verified, |facts| {
            let stored = marks(&[], &[Difference::Tables]);
            facts.memory.failbacks.insert("a".into(), stored);
            facts.add_checkpoints(&checkpoint_at(100));
        });
        assert_eq!(verdict.diagnosis, expected);
        let is_offered = verdict.advice.contains("--reconcile-tables");
        assert_eq!(is_offered, expected == Diagnosis::TablesDiffer);
    }
}

#[test]
fn the_applications_start_on_kafka_only_while_it_has_everything_that_tarn_has_accepted() {
    const AGAIN: &str = "failback m --all";
    const RESUME: &str = "failback m --all --resume-mirroring";
    const START: &str = "Start the applications";
    const LACKS: &str = "Kafka lacks 2 offsets";
    let verified = [("a", Cause::FailbackVerified)];
    let resuming = [StoredOption::ResumeMirroring];
    // The ends on Tarn and on Kafka, the options of the latest run, and the advice.
    for (on_tarn, on_kafka, options, expected, words) in [
        (Some(100), 50, &[][..], RESUME, START),
        (Some(102), 50, &[], AGAIN, LACKS),
        (Some(102), -1, &[], AGAIN, LACKS),
        (Some(102), 51, &[], RESUME, LACKS),
        (Some(102), 50, &resuming, RESUME, LACKS),
        (None, 50, &[], RESUME, "It is unknown whether"),
    ] {
        let partition = MirrorLossPartition {
            current_source_end: on_kafka,
            ..with_source(SourceState::NotPolled, used(0, [0, 4]))
        };
        let verdict = after_failover(&[("a", partition)], &verified, |facts| {
            let stored = marks(options, &[]);
            facts.memory.failbacks.insert("a".into(), stored);
            facts.add_checkpoints(&checkpoint_at(100));
            let ends = on_tarn.map(|end| (("a".into(), 0), end));
            facts.local_ends.extend(ends);
        });
        assert_eq!(command(&verdict), expected, "{verdict}");
        assert!(verdict.advice.contains(words), "{verdict}");
        assert_eq!(verdict.advice.contains(START), words == START, "{verdict}");
    }
}

#[test]
fn a_new_topic_is_copied_before_the_applications_start_on_kafka_and_is_not_forgotten() {
    const ALONE: &str = "failback m dlq --copy-new-topics";
    let topics = [("a", used(0, [0, 4]))];
    let new_topic = ("dlq", Cause::NewTopic);
    let first = after_failover(&topics, &[new_topic], |_| {});
    assert_eq!(command(&first), "failback m --all");

    let causes = [new_topic, ("a", Cause::FailbackUnfinished)];
    let repeated = after_failover(&topics, &causes, |facts| {
        let stored = marks(&[StoredOption::CopyNewTopics], &[]);
        facts.memory.failbacks.insert("a".into(), stored);
        facts.add_checkpoints(&Offsets::new());
    });
    assert_eq!(command(&repeated), "failback m --all");

    let causes = [new_topic, ("a", Cause::FailbackVerified)];
    for differences in [&[][..], &[Difference::Tables], &[Difference::TopicIds]] {
        let second = after_failover(&topics, &causes, |facts| {
            let stored = marks(&[], differences);
            facts.memory.failbacks.insert("a".into(), stored);
        });
        assert_eq!(command(&second), ALONE);
        assert!(!second.advice.contains("Start the applications"));
    }

    let rows = [row("a", MirrorState::Mirroring)];
    let notices = [notice_of("dlq", Cause::NewTopic)];
    let resumed = MirrorVerdict::new("m", &rows, &notices, "dr:9092");
    assert_eq!(resumed.diagnosis, Diagnosis::NewTopics);
    assert_eq!(command(&resumed), ALONE);
}

#[test]
fn a_new_topic_whose_copy_is_rejected_holds_up_no_other_topic() {
    let rows = [row("a", MirrorState::Stopped)];
    let mut notices = Vec::from(["x", "y"].map(|topic| notice_of(topic, Cause::NewTopic)));
    notices.push(notice_of("a", Cause::FailbackVerified));
    notices[2].notice.since_ms = Some(10);
    // When the copies of x and y were rejected, and the step.
    for (times_ms, expected) in [
        ([None, None], "x y --copy-new-topics"),
        ([Some(5), Some(5)], "x y --copy-new-topics"),
        ([Some(20), None], "y --copy-new-topics"),
        ([Some(20), Some(20)], "x --copy-new-topics"),
        ([Some(30), Some(20)], "y --copy-new-topics"),
        ([Some(30), Some(40)], "--all --resume-mirroring"),
    ] {
        let mut facts = Facts::new("m", &rows, &notices);
        for (topic, at_ms) in ["x", "y"].into_iter().zip(times_ms) {
            let options = StoredOption::CopyNewTopics as i16;
            let progress = FailbackProgress {
                rejection: at_ms.map(|at_ms| Rejection { at_ms, options }),
                ..FailbackProgress::default()
            };
            facts.memory.progress.insert(topic.into(), progress);
        }
        let verdict = verdict_of(&facts);
        assert_eq!(command(&verdict), format!("failback m {expected}"));
        assert!(verdict.advice.contains(": x, y."), "{verdict}");
    }
}

#[test]
fn late_records_are_advised_for_export_after_mirroring_has_resumed() {
    let rows = [row("a", MirrorState::Mirroring)];
    let notices = [notice_of("a", Cause::LateRecords)];
    let verdict = MirrorVerdict::new("m", &rows, &notices, "dr:9092");
    assert_eq!(verdict.diagnosis, Diagnosis::Healthy);
    let export = "tarn mirror truncated export m";
    assert!(verdict.advice.contains(export), "{verdict}");
    assert!(!verdict.advice.contains("No action is needed"), "{verdict}");
}

#[test]
fn later_steps_do_not_promise_that_groups_resume_at_their_synced_offsets() {
    let verdict = after_failover(&[("a", used(0, [0, 4]))], &[], |_| {});
    let steps = verdict.next_steps.concat();
    assert!(steps.contains("tarn mirror status m --groups"), "{steps}");
    assert!(!steps.contains("synced offsets"), "{steps}");
}

#[test]
fn a_problem_of_other_topics_does_not_hide_the_way_back() {
    use MirrorState::{Mirroring, Stopped};
    // The notice and the item that fails in the last check, and the diagnosis without a failover.
    for (cause, item, without_failover) in [
        (Some(Cause::AclSync), None, Diagnosis::Problems),
        (Some(Cause::Unjoined), None, Diagnosis::Problems),
        (Some(Cause::HeldGroups), None, Diagnosis::Problems),
        (Some(Cause::Unjoined), Some("topics"), Diagnosis::NotReady),
        (None, Some("topics"), Diagnosis::NotReady),
        (None, Some("groups"), Diagnosis::NotReady),
        (None, Some("acls"), Diagnosis::NotReady),
        (None, Some("disk"), Diagnosis::NotReady),
    ] {
        let way_back = Diagnosis::FailedOver;
        for (state, expected) in [(Stopped, way_back), (Mirroring, without_failover)] {
            let rows = [row("a", Mirroring), row("b", state)];
            let notices = Vec::from_iter(cause.map(|cause| notice_of("c", cause)));
            let mut facts = Facts::new("m", &rows, &notices);
            facts.memory.failing_items.extend(item.map(String::from));
            facts.recorded_loss.add(report_of("b", used(0, [0, 4])));
            let verdict = verdict_of(&facts);
            assert_eq!(verdict.diagnosis, expected, "{verdict}");
            assert_eq!(verdict.situation, Situation::NeedsAttention, "{verdict}");
            let named = item.unwrap_or("has problems");
            assert!(verdict.state.contains(named), "{verdict}");
        }
    }
}

#[test]
fn the_lag_of_other_topics_does_not_hide_the_way_back() {
    let verdict = verdict(&[row("a", MirrorState::Stopped), behind(9_000)], &[]);
    assert_eq!(command(&verdict), "failback m a");
    assert_eq!(verdict.situation, Situation::Lagging);
    assert!(verdict.state.contains("has not caught up"), "{verdict}");
}

#[test]
fn the_topics_can_be_added_again_while_neither_cluster_has_been_used() {
    let fence = ("a", Cause::Fence);
    let new_topic = ("dlq", Cause::NewTopic);
    for (written, causes, ending) in [
        (
            0,
            vec![fence],
            "add the topics again: tarn mirror unfence m --all",
        ),
        (
            0,
            vec![],
            "Mirror the topics again: tarn mirror add m a\nIf groups have read them on Tarn, only \
             a failback returns that progress: tarn mirror failback m --all",
        ),
        (0, vec![new_topic], "tarn mirror failback m --all"),
        (
            4,
            vec![fence],
            "before the failback: tarn mirror unfence m --all",
        ),
        (
            4,
            vec![],
            "To return to Kafka: tarn mirror failback m --all",
        ),
    ] {
        let verdict = after_failover(&[("a", used(0, [0, written]))], &causes, |_| {});
        let text = verdict.to_string();
        assert!(text.trim_end().ends_with(ending), "{text}");
        assert_eq!(text.contains("dr:9092"), written == 0, "{text}");
    }
}

#[test]
fn each_risk_of_a_failback_has_a_line_above_its_command() {
    let partition = MirrorLossPartition {
        can_displace: true,
        offset_gap: 1_000,
        ..used(3, [9, 4])
    };
    let verdict = after_failover(&[("a", partition)], &[], |facts| {
        facts.memory.salvaged.insert("a".into());
    });
    let expected = [
        "Both clusters were used",
        "is then on Kafka twice",
        "It cannot be added later",
        "can remove records that only Kafka has",
        "tarn mirror failback m --all --keep-offsets --dry-run",
    ];
    assert_eq!(verdict.advice_lines().len(), expected.len(), "{verdict:?}");
    for (line, words) in verdict.advice_lines().iter().zip(expected) {
        assert!(line.contains(words), "{line}");
    }
}
