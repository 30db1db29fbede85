//! Which step is advised after a failover, and when.

use std::collections::BTreeMap;

use super::*;
use crate::failback_marks::{REPLACES_LOGS, Rejection};

/// The verdict on a mirror whose topics have all failed over, and have one partition each.
pub(super) fn after_failover(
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
pub(super) fn command(verdict: &MirrorVerdict) -> &str {
    let action = verdict.action.as_ref();
    action.map_or("", |action| &action.command["tarn mirror ".len()..])
}

pub(super) fn with_source(
    state: SourceState,
    partition: MirrorLossPartition,
) -> MirrorLossPartition {
    MirrorLossPartition {
        source_state: state as i8,
        source_growth: -1,
        ..partition
    }
}

pub(super) fn set_progress(facts: &mut Facts<'_>, progress: FailbackProgress) {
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
        (
            SourceState::Tarn,
            "create back --source here:9092; tarn mirror add back a",
        ),
        (SourceState::MirrorsBack, "promote the topics there"),
    ] {
        let topics = [("a", with_source(state, used(3, [0, 4])))];
        let verdict = after_failover(&topics, &[("a", Cause::Fence)], |facts| {
            facts.own_address = "here:9092".into();
        });
        assert_eq!(verdict.diagnosis, Diagnosis::ReverseMirror);
        assert_eq!(verdict.action, None);
        assert!(verdict.advice.contains(words), "{verdict}");
        assert!(!verdict.next_steps.concat().contains("Kafka is back"));
        assert!(!verdict.next_steps.concat().contains("return to Kafka"));
    }
    let unused = MirrorLossPartition {
        source_state: SourceState::Tarn as i8,
        ..used(0, [0, 0])
    };
    let verdict = after_failover(&[("a", unused)], &[], |_| {});
    assert_eq!(command(&verdict), "add m a", "{verdict}");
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
        // The plan asks whether to keep the offsets.
        (gap(1_000), ""),
    ] {
        let verdict = after_failover(&[("a", partition)], &[], |facts| {
            facts.memory.salvaged.insert("a".into());
        });
        assert_eq!(command(&verdict), format!("failback m --all{options}"));
    }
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
    use StoredOption::CopyAcls;
    #[rustfmt::skip]
    let cases = [
        (None, 0, " --dry-run"),
        (None, CopyAcls as i16, ""),
        (Some(Cause::FailbackUnfinished), 0, " --dry-run"),
        (Some(Cause::FailbackVerified), 0, " --dry-run"),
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

fn checkpoint_at(next_offset: i64) -> Offsets {
    let stored = serde_json::json!({
        "failedOverAtMs": TIME_MS,
        "next": {"offset": next_offset, "epoch": 0},
        "kafkaNext": 50,
        "kafkaOnly": {"records": 0, "from": 0, "to": 0},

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
            ..FailbackProgress::default()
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
        "can remove records that only Kafka has",
        "tarn mirror failback m --all --dry-run",
    ];
    assert_eq!(verdict.advice_lines().len(), expected.len(), "{verdict:?}");
    for (line, words) in verdict.advice_lines().iter().zip(expected) {
        assert!(line.contains(words), "{line}");
    }
}
