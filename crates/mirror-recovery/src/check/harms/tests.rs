//! What a failover reports of each item, with the source down.

use tarn_metadata::Image;
use tarn_security::Principal;
use tarn_security::acl::{Authorizer, Requester};

use super::super::report::{Names, Remedy, Report};
use super::*;

fn names(list: &str) -> BTreeSet<Str> {
    list.split_whitespace().map(Str::from).collect()
}

/// A check of the topics `a` and `b` that has reached the source. Each problem names one topic.
fn check(problems: &[(Item, &str)], ignored: &[String]) -> Prediction {
    let mut report = Report::new(Rights::ALL, Names::default());
    let mut harms = Vec::new();
    for (item, topic) in problems {
        let problem = item.fail("Broken things:", "Ask the source.", Remedy::Wait);
        let detail = format!("{topic} is broken");
        report.add(problem, &[Resource::topic(topic)], &detail);
        if *item == Item::Groups {
            let harm = GroupHarm {
                group: "g".into(),
                topics: names(topic),
                text: detail,
            };
            harms.push((Risk::NotSynced, harm));
        }
    }
    Prediction {
        topics: names("a b"),
        has_reached_source: true,
        failures: report.take_failures(ignored, 0),
        groups: Some(ComparedGroups { at_ms: 0, harms }),
    }
}

fn check_without_source(problems: &[(Item, &str)]) -> Prediction {
    Prediction {
        has_reached_source: false,
        groups: None,
        ..check(problems, &[])
    }
}

fn texts(predictions: &Predictions, selected: &str) -> Vec<String> {
    let selected = names(selected);
    let prediction = predictions.of(&selected).unwrap();
    let findings = prediction.findings(&selected, &Rights::ALL);
    findings.into_iter().map(|finding| finding.text).collect()
}

#[test]
fn every_item_that_predicts_harm_is_named_with_the_source_down() {
    let harmless = names("source rpo applications brokers node-ids");
    let needs_source = names("topics related-topics groups features");
    let local = names("replication disk certificates");
    for item in Item::ALL {
        let id = item.id();
        let is_named = |predictions: &Predictions| {
            let texts = texts(predictions, "a");
            let lead = format!("Check item {id} failed at 1970-01-01T00:00:00Z. ");
            for text in &texts {
                assert!(text.starts_with(&lead), "{text}");
                assert!(text.contains("a is broken"), "{text}");
                assert_eq!(
                    text.contains("Ask the source"),
                    local.contains(id),
                    "{text}"
                );
            }
            assert!(texts.len() <= 1, "{texts:?}");
            !texts.is_empty()
        };
        let mut predictions = Predictions::default();
        predictions.add(check(&[(item, "a")], &[]));
        assert_eq!(is_named(&predictions), !harmless.contains(id), "{id}");
        predictions.add(check_without_source(&[(item, "a")]));
        assert_eq!(is_named(&predictions), !harmless.contains(id), "{id}");
        // The operator has corrected the destination, or the check is blind to the problem.
        predictions.add(check_without_source(&[]));
        assert_eq!(is_named(&predictions), needs_source.contains(id), "{id}");
        predictions.add(check(&[], &[]));
        assert!(!is_named(&predictions), "{id}");
    }
}

#[test]
fn only_the_harm_to_the_selected_topics_is_named() {
    for (item, topic, selected, is_named) in [
        (Item::Verify, "a", "a", true),
        (Item::Verify, "a", "b", false),
        (Item::Groups, "a", "a b", true),
        (Item::Groups, "a", "b", false),
        (Item::RelatedTopics, "_schemas", "b", true),
        (Item::Replication, "__consumer_offsets", "b", true),
        (Item::Topics, "unjoined", "a b", true),
        (Item::Topics, "unjoined", "b", false),
        (Item::Partitions, "failed-over", "a b", false),
    ] {
        let mut predictions = Predictions::default();
        predictions.add(check(&[(item, topic)], &[]));
        let texts = texts(&predictions, selected);
        assert_eq!(!texts.is_empty(), is_named, "{item:?} {topic} {selected}");
    }
}

#[test]
fn a_check_after_the_failover_erases_nothing_and_a_blind_one_is_not_complete() {
    let mut predictions = Predictions::default();
    assert!(predictions.of(&names("a")).is_none());
    predictions.add(check_without_source(&[]));
    assert!(!predictions.of(&names("a")).unwrap().is_complete());
    predictions.add(check(&[(Item::Verify, "a")], &[]));
    for _ in 0..2 {
        predictions.add(Prediction {
            topics: names("b"),
            ..check_without_source(&[])
        });
        assert_eq!(texts(&predictions, "a").len(), 1);
        assert!(predictions.of(&names("b")).unwrap().is_complete());
    }
}

#[test]
fn an_ignored_item_and_hidden_names_are_left_out() {
    let selected = names("a");
    let ignoring = check(&[(Item::Verify, "a")], &["verify".into()]);
    assert!(ignoring.findings(&selected, &Rights::ALL).is_empty());

    let requester = Requester {
        principal: Principal::user("nobody"),
        host: [127, 0, 0, 1].into(),
        api: "DescribeMirrorLoss",
    };
    let acls = Image::default().acls().clone();
    let authorizer = Authorizer::new("", false).unwrap();
    let rights = authorizer.rights(requester, Some(acls), |_| {});
    let prediction = check(&[(Item::Verify, "a"), (Item::Groups, "a")], &[]);
    let findings = prediction.findings(&selected, &rights);
    assert_eq!(findings.len(), 2);
    for finding in findings {
        assert!(!finding.text.contains("a is broken"), "{finding:?}");
    }
}
