//! The stage after each sequence of changes to a mirror with the topics `a` and `b`.

use tarn_mirror_model::config::TOPICS_EXCLUDE;
use tarn_mirror_model::failback::Omission;
use tarn_wire::Uuid;
use tarn_wire::messages::{RemoveTopicRecord, TopicRecord};

use self::Step::*;
use super::super::{Change, ChangeTopics, change_topics, delete_mirror, members};
use super::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    CreateMirror,
    DeleteMirror,
    Add(&'static str),
    AddToOther(&'static str),
    Want(&'static str),
    Pause(&'static str),
    FailOver(&'static str),
    Promote(&'static str),
    Exclude(&'static str),
    SetExclusions(&'static str),
    Lose(&'static str, bool),
    Stop(&'static str),
    Delete(&'static str),
    FailBack(&'static str, FailbackPhase),
    Advance,
}

fn id(topic: &str) -> Uuid {
    Uuid([topic.as_bytes()[0]; 16])
}

fn records(image: &Image, step: Step) -> Vec<Record> {
    let join = |topic: &str, id, mirror: &str| {
        members::desire(
            &topic.into(),
            id,
            &mirror.into(),
            DesiredState::Mirroring,
            id,
        )
    };
    let change = |topic: &str, change, origin| {
        let request = ChangeTopics {
            topics: vec![(topic.into(), Uuid::ZERO)],
            origin,
            ..ChangeTopics::new("m".into(), change)
        };
        change_topics(image, &request).unwrap().records
    };
    match step {
        CreateMirror => vec![config_record("m", "bootstrap.servers", Some("a:1"))],
        DeleteMirror => [
            before_deletion(image, "m"),
            delete_mirror(image, "m", None).unwrap(),
        ]
        .concat(),
        Add(topic) if image.topic(topic).is_none() => {
            let created = TopicRecord {
                name: topic.into(),
                topic_id: id(topic),
                ..Default::default()
            };
            vec![created.into(), join(topic, id(topic), "m")]
        }
        Add(topic) => vec![join(topic, id(topic), "m")],
        AddToOther(topic) => vec![join(topic, id(topic), "other")],
        Want(topic) => vec![join(topic, Uuid::ZERO, "m")],
        Pause(topic) => change(topic, Change::Pause, Move::Failover),
        FailOver(topic) => change(topic, Change::Remove, Move::Failover),
        Promote(topic) => change(topic, Change::Remove, Move::Switchover),
        Exclude(topic) => change(topic, Change::Remove, Move::Automatic),
        SetExclusions(list) => vec![config_record("m", TOPICS_EXCLUDE, Some(list))],
        Lose(topic, is_lost) => omissions::note_losses(image, "m", &[(topic.into(), is_lost)]),
        Stop(topic) => vec![members::stopped(image.membership(topic).unwrap())],
        Delete(topic) => vec![Record::from(RemoveTopicRecord {
            topic_id: id(topic),
            ..Default::default()
        })],
        FailBack(topic, phase) => {
            let state = FailbackState {
                phase,
                ..Default::default()
            };
            vec![state.to_record(image, "m", topic)]
        }
        Advance => advance(image, "m"),
    }
}

fn image_after(steps: &[&[Step]]) -> Image {
    let mut image = Image::default();
    let setup = [CreateMirror, Add("a"), Add("b")];
    for step in setup.into_iter().chain(steps.concat()) {
        let records = records(&image, step);
        if !records.is_empty() {
            let offset = image.offset() + records.len() as i64;
            image = image.apply(&records, offset, 1).unwrap().0;
        }
    }
    image
}

/// Also checks that a snapshot has the same stage.
fn check(steps: &[&[Step]], expected: &Stage) -> Image {
    let image = image_after(steps);
    assert_eq!(Stage::of(&image, "m"), *expected, "{steps:?}");
    let (restored, _) = Image::default()
        .apply(&image.to_records(), 1_000, 1)
        .unwrap();
    assert_eq!(Stage::of(&restored, "m"), *expected, "{steps:?}");
    restored
}

const A: &[Step] = &[FailOver("a"), Stop("a"), Advance];
const B: &[Step] = &[FailOver("b"), Stop("b"), Advance];
const A_BACK: Step = FailBack("a", FailbackPhase::Finished);
const B_BACK: Step = FailBack("b", FailbackPhase::Finished);

#[test]
fn only_an_operators_failover_of_the_last_topic_opens() {
    let b = || vec![Str::from("b")];
    let cases: [(&[&[Step]], Stage); 11] = [
        (&[&[Advance]], Stage::Mirroring),
        (&[&[Delete("a"), Delete("b"), Advance]], Stage::Mirroring),
        (&[&[Pause("b")], A], Stage::Partial(b())),
        (&[A, &[FailOver("b"), Advance]], Stage::Stopping(b())),
        (&[A, &[FailOver("b"), Stop("b")]], Stage::Due),
        (&[A, &[FailOver("b"), Stop("b"), DeleteMirror]], Stage::Open),
        (&[&[Pause("b"), Want("c")], A, B], Stage::Open),
        (&[A, &[Delete("b"), Advance]], Stage::Open),
        (&[A, &[Exclude("b"), Stop("b"), Advance]], Stage::Held),
        (
            &[A, &[Exclude("b"), Stop("b"), DeleteMirror]],
            Stage::UnknownMirror,
        ),
        (&[&[Exclude("b"), Stop("b")], A], Stage::Open),
    ];
    for (steps, expected) in cases {
        check(steps, &expected);
    }
}

#[test]
fn only_the_return_of_the_last_topic_closes() {
    let copying = FailBack("b", FailbackPhase::Copying);
    let cases: [(&[Step], Stage); 13] = [
        (&[Add("c")], Stage::Open),
        (&[Add("a")], Stage::Open),
        (&[DeleteMirror, CreateMirror, Add("c")], Stage::Open),
        (&[Delete("a"), Delete("b")], Stage::Open),
        (&[A_BACK, copying], Stage::Open),
        (&[Add("c"), FailOver("c"), A_BACK, B_BACK], Stage::Open),
        (&[A_BACK, B_BACK], Stage::Returned),
        (&[A_BACK, Delete("b")], Stage::Returned),
        (&[Add("a"), AddToOther("b")], Stage::Returned),
        (
            &[DeleteMirror, CreateMirror, Add("a"), Add("b")],
            Stage::Returned,
        ),
        (&[A_BACK, B_BACK, DeleteMirror], Stage::UnknownMirror),
        (&[A_BACK, B_BACK, Advance, copying, Advance], Stage::Held),
        (&[Add("a"), Add("b"), Advance], Stage::Mirroring),
    ];
    for (steps, expected) in cases {
        check(&[A, B, steps], &expected);
    }
}

#[test]
fn an_omitted_topic_does_not_keep_the_listeners_open() {
    let excluded = [SetExclusions("b"), Exclude("b"), Stop("b")];
    let lost = [&[Lose("b", true)], B].concat();
    for omitted in [&excluded[..], &lost] {
        check(&[omitted, A], &Stage::Open);
        check(&[omitted, A, &[A_BACK]], &Stage::Returned);
    }
}

#[test]
fn a_topic_is_omitted_only_if_an_exclusion_has_stopped_it_or_the_source_had_lost_it() {
    use Omission::{Excluded, Lost};
    let pattern = SetExclusions("__.*,[b-c].*");
    let begun = FailBack("b", FailbackPhase::Begun);
    let cases: [(&[Step], Option<Omission>); 15] = [
        (&[pattern, Exclude("b")], Some(Excluded)),
        (
            &[SetExclusions("b"), Exclude("b"), Stop("b")],
            Some(Excluded),
        ),
        (&[pattern, Exclude("b"), FailOver("b")], Some(Excluded)),
        (&[pattern, Exclude("b"), SetExclusions("__.*")], None),
        (&[pattern, Exclude("b"), begun], None),
        (&[pattern, Exclude("b"), Add("b"), FailOver("b")], None),
        (&[FailOver("b"), pattern], None),
        (&[Pause("b"), pattern, Promote("b")], None),
        (&[Lose("b", true)], None),
        (&[Lose("b", true), FailOver("b"), Stop("b")], Some(Lost)),
        (&[Lose("b", true), Pause("b"), FailOver("b")], Some(Lost)),
        // The policy for deleted topics fails them over as an exclusion does.
        (&[Lose("b", true), Exclude("b")], Some(Lost)),
        (&[Lose("b", true), Lose("b", false), FailOver("b")], None),
        (&[FailOver("b"), Lose("b", true)], None),
        (
            &[Lose("b", true), FailOver("b"), Add("b"), FailOver("b")],
            None,
        ),
    ];
    for (steps, expected) in cases {
        let image = image_after(&[steps]);
        assert_eq!(omissions::of(&image, "b"), expected, "{steps:?}");
    }
    let named = [Add("__x"), pattern, Exclude("__x")];
    let image = image_after(&[&named]);
    assert_eq!(omissions::of(&image, "__x"), None);
}

#[test]
fn a_second_failover_is_like_the_first() {
    let back = &[A_BACK, B_BACK, Advance, Add("a"), Add("b")];
    check(&[A, B, back, A], &Stage::Partial(vec!["b".into()]));
    check(&[A, B, back, A, B], &Stage::Open);
}

#[test]
fn only_the_topics_of_the_latest_switchover_have_a_final_state() {
    let promote: &[Step] = &[Promote("b"), Stop("b"), Advance];
    let switched = |steps: &[&[Step]]| switched_topics(&check(steps, &Stage::Open), "m");
    assert_eq!(switched(&[A, promote]), Some(["b".into()].into()));
    assert_eq!(switched(&[promote, A]), None);
}

#[test]
fn a_failover_that_an_earlier_release_has_not_followed_is_due() {
    check(
        &[&[FailOver("a"), Stop("a"), FailOver("b"), Stop("b")]],
        &Stage::Due,
    );
}

#[test]
fn a_lost_topic_holds_up_no_failover_and_completes_none() {
    let lose: &[Step] = &[Lose("b", true), Advance];
    let cases: [(&[&[Step]], Stage); 5] = [
        (&[lose, A], Stage::Open),
        (
            &[lose, &[Lose("b", false)], A],
            Stage::Partial(vec!["b".into()]),
        ),
        (&[lose, &[Lose("a", true), Advance]], Stage::Mirroring),
        (&[A, lose], Stage::Held),
        (&[A, lose, B], Stage::Open),
    ];
    for (steps, stage) in cases {
        let image = check(steps, &stage);
        assert_eq!(
            has_taken_over(&image, "m"),
            stage == Stage::Open,
            "{steps:?}"
        );
    }
}

#[test]
fn a_standby_has_taken_over_from_its_last_failover_until_mirroring_resumes() {
    let cases: [(&[&[Step]], bool); 12] = [
        (&[], false),
        (&[&[Delete("a"), Delete("b")]], false),
        (&[A], false),
        (&[&[Pause("b")], A], false),
        (&[&[Exclude("a"), Exclude("b")]], false),
        (&[&[FailOver("a"), FailOver("b")]], true),
        (&[&[Promote("a"), Promote("b")]], true),
        (&[&[Exclude("b")], A], true),
        (&[&[Want("c")], A, B], true),
        (&[A, B, &[A_BACK, B_BACK, Advance]], true),
        (&[A, B, &[Add("a")]], false),
        (&[A, B, &[Add("a")], A], true),
    ];
    for (steps, expected) in cases {
        let image = image_after(steps);
        assert_eq!(has_taken_over(&image, "m"), expected, "{steps:?}");
    }
    let not_opened = [FailOver("a"), Stop("a"), FailOver("b"), Stop("b")];
    assert!(has_taken_over(&image_after(&[&not_opened]), "m"));
}
