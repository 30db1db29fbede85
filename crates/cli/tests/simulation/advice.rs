//! Follows the advice of every verdict. A new diagnosis does not compile without a story.

use tarn_admin::Diagnosis;
use tarn_model::incident::Shape::{Combined, Single};
use tarn_model::incident::{Command, Plan, Step, Story};

use crate::{child, steps_of};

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
        HalfDeadSource reaches SourceDegraded | Unsalvaged | Fenced | FailedOver | FailedBack;
    a_dead_source_leads_to_whole_transactions:
        DeadSource reaches Stalled | SourceDown | SplitBrain;
    tables_return_with_the_values_of_tarn:
        Tables reaches Empty | FailingBack | TablesDiffer | Rebuilt;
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
