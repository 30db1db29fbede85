//! Follows the advice of every verdict. A new diagnosis does not compile without a story.

use tarn_admin::Diagnosis;
use tarn_model::incident::Shape::{Combined, Single};
use tarn_model::incident::{Command, Plan, Printed, Step, Story};

use crate::{child, judge_script, steps_of};

macro_rules! stories {
    ($($test:ident: $story:ident reaches $($diagnosis:ident)|+;)+) => {
        const _: fn(Diagnosis) = |diagnosis| match diagnosis {
            $($(Diagnosis::$diagnosis)|+ => {})+
        };
        $(
            #[test]
            fn $test() {
                follow(Story::$story, &[$(Diagnosis::$diagnosis),+]);
            }
        )+
    };
}

stories! {
    a_mistaken_config_is_corrected_without_a_failover:
        Mistakes reaches Healthy | Paused | WrongAddress | Failed | BadCredentials | Lagging;
    a_failing_check_and_a_deletion_lead_to_their_remedies:
        Unready reaches NotReady | Deletion | Problems;
    a_broken_standby_advises_no_command:
        BrokenStandby reaches PartlyUnreachable | NoQuorum;
    a_half_dead_source_leads_to_tarn_and_back:
        HalfDeadSource reaches SourceDegraded | Unsalvaged | Fenced | FailedOver;
    a_dead_source_leads_to_whole_transactions:
        DeadSource reaches Stalled | SourceDown | SplitBrain;
    tables_return_with_the_values_of_tarn:
        Tables reaches Empty | FailingBack | Rebuilt;
    a_false_alarm_waits_for_the_source_and_then_mirrors_again:
        FalseAlarm reaches AwaitingSource | MirrorAgain;
    new_topics_return_or_stay_a_notice:
        NewTopics reaches NewTopics;
    a_source_that_is_tarn_gets_its_topics_back_through_a_reverse_mirror:
        TarnSource reaches ReverseMirror;
    a_killed_undo_is_continued:
        KilledUndo reaches UnfinishedUndo;
}

fn follow(story: Story, diagnoses: &[Diagnosis]) {
    let mut plan = Plan::script([Step::Transact, Step::Follow(story)]);
    plan.shapes = match story {
        Story::BrokenStandby => [Single, Combined],
        Story::HalfDeadSource | Story::DeadSource => [Combined, Single],
        _ => [Single; 2],
    };
    if matches!(
        story,
        Story::Tables | Story::NewTopics | Story::TarnSource | Story::KilledUndo
    ) {
        plan.steps = vec![Step::Run(Command::Create), Step::Follow(story)];
    }
    if story == Story::TarnSource {
        plan.configs.push("mirror.enable=true".into());
    }
    let steps = steps_of(|dir| child::incident(&plan, dir));
    println!("{steps}");
    for diagnosis in diagnoses {
        let line = format!("it is {}", serde_json::json!(diagnosis));
        assert!(steps.contains(&line), "{diagnosis:?} was not reached");
    }
}

const FAILED_OVER: &str = "
run create m --config-file mirror.properties
A create out
A write t 0
A commit 1
run add m t out
await healthy
run failover m --all --consistent=false --yes
";

/// Runs a script after a failover. Each command that it prints must have its words.
fn expect_after_failover(script: &str, expected: &[&str]) {
    judge_script(&format!("{FAILED_OVER}{script}"), |printed| {
        assert_eq!(printed.len(), expected.len());
        for (Printed { text, .. }, words) in printed.iter().zip(expected) {
            assert!(text.contains(words), "no {words:?} in:\n{text}");
        }
    });
}

/// Kafka has another topic with the name `logs`.
#[test]
fn new_topics_hold_up_no_failback_and_are_mirrored_afterwards() {
    let script = "
run config m --set mirror.topics.include=t,out,orders-dlq --yes
A create logs
A write logs 0
B create logs
B write logs 0
B create orders-dlq
B write orders-dlq 0
B write t 1
await failedOver
print status m
run failback m t out --yes
await newTopics
print status m
kill-at-cutover failback m orders-dlq --copy-new-topics --yes
settle
print status m
run failback m orders-dlq --copy-new-topics --yes
A expect-distinct orders-dlq 1
expect-read-only orders-dlq
await rebuilt
print status m
B delete orders-dlq
run add m orders-dlq
await newTopics
print status m
run failback m logs --release --yes
await healthy
B expect-distinct orders-dlq 1
A expect-distinct logs 1
B write logs 0
";
    let expected = [
        "To return to Kafka: tarn mirror failback m --all\n",
        "tarn mirror failback m logs orders-dlq --copy-new-topics\n",
        "run it again: tarn mirror failback m orders-dlq --copy-new-topics\n",
        "tarn topic delete orders-dlq; tarn mirror add m orders-dlq\n",
        "tarn mirror failback m logs --copy-new-topics\n",
    ];
    expect_after_failover(script, &expected);
}

/// An application on Tarn reads `t` and writes `out`. An old producer writes to `t` on Kafka.
#[test]
fn an_input_is_mirrored_again_only_by_choice_and_a_failback_then_names_its_readers() {
    let script = "
B write out 0
await failedOver
A write t 1
await splitBrain
print status m
run add m t --yes
await failedOver
print failback m out --dry-run
B consumer join
print failback m out --dry-run
";
    judge_script(&format!("{FAILED_OVER}{script}"), |printed| {
        let [status, unread, read] = [0, 1, 2].map(|index| &printed[index].text);
        assert!(status.contains("with tarn mirror add m t."), "{status}");
        assert!(!unread.contains("leaves out"), "{unread}");
        assert!(read.contains("repeat that work on Kafka: g (t)."), "{read}");
    });
}
