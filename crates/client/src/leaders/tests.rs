//! Which brokers a view believes.

use tarn_wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

use super::*;

const ALL: &[i32] = &[1, 2, 3];
const REST: &[i32] = &[2, 3];
const ID: Uuid = Uuid([1; 16]);

/// Lists `brokers`, the first of which leads `t-0` in `epoch`.
fn metadata(brokers: &[i32], epoch: i32) -> MetadataResponse {
    let broker = |id: &i32| MetadataResponseBroker {
        node_id: *id,
        ..Default::default()
    };
    let partition = MetadataResponsePartition {
        leader_id: brokers[0],
        leader_epoch: epoch,
        ..Default::default()
    };
    let topic = MetadataResponseTopic {
        name: Some("t".into()),
        topic_id: ID,
        partitions: vec![partition],
        ..Default::default()
    };
    MetadataResponse {
        brokers: brokers.iter().map(broker).collect(),
        topics: vec![topic],
        ..Default::default()
    }
}

/// A broker, the brokers that it lists, and its epoch.
type Responses<'a> = &'a [(i32, &'a [i32], i32)];

fn settle(view: &LeaderView, responses: Responses<'_>) -> Vec<i32> {
    let responses = responses.iter();
    let poll = responses.map(|(node, brokers, epoch)| (NodeId(*node), metadata(brokers, *epoch)));
    let current = view.settle(&poll.collect(), view.tick());
    current.iter().map(|node| node.0).collect()
}

/// The view after a restart, when the last copied batch has epoch 5.
fn restarted() -> LeaderView {
    let view = LeaderView::default();
    view.remember(&"t".into(), ID, 0, LeaderEpoch(5));
    view
}

#[test]
fn the_epoch_goes_back_only_if_every_broker_agrees() {
    #[rustfmt::skip]
    let cases: [(&str, Responses<'_>, &[i32], i32); 9] = [
        ("healthy", &[(1, ALL, 5), (2, ALL, 5), (3, ALL, 5)], ALL, 5),
        ("deposed", &[(1, ALL, 4), (2, REST, 5), (3, REST, 5)], REST, 5),
        ("only the deposed one", &[(1, ALL, 4)], &[], 5),
        ("two that are cut off", &[(1, ALL, 4), (2, ALL, 4)], &[], 5),
        ("unknown successor", &[(1, ALL, 5), (2, ALL, 6)], &[2], 6),
        ("cut off, and led nothing", &[(1, ALL, 5), (2, REST, 5)], &[2], 5),
        ("the last one alive", &[(1, ALL, 5)], &[1], 5),
        ("restored", &[(1, ALL, 2), (2, ALL, 2), (3, ALL, 2)], ALL, 2),
        ("no epochs", &[(1, ALL, -1)], &[1], -1),
    ];
    for (name, responses, current, epoch) in cases {
        let view = restarted();
        assert_eq!(settle(&view, responses), current, "{name}");
        view.remember(&"t".into(), ID, 0, LeaderEpoch(5));
        assert_eq!(view.epoch("t", 0).0, epoch, "{name}");
        assert_eq!(view.trusts(Some(NodeId(1))), current.contains(&1), "{name}");
        assert!(!view.trusts(None), "{name}");
    }
}

#[test]
fn a_dropped_broker_is_outdated_until_there_is_evidence_of_its_return() {
    let cases: [(Responses<'_>, &[i32]); 4] = [
        (&[(1, ALL, 5)], &[]),
        (&[(1, ALL, 5), (2, ALL, 5)], &[1, 2]),
        (&[(1, ALL, 6)], &[1]),
        (&[(1, &[1], 5)], &[1]),
    ];
    for (responses, current) in cases {
        let view = LeaderView::default();
        view.apply(&mut metadata(ALL, 5), true);
        settle(&view, &[(2, REST, 5), (3, REST, 5)]);
        assert!(view.doubts(&metadata(ALL, 5), view.tick()));
        assert_eq!(settle(&view, responses), current, "{responses:?}");
        assert_eq!(view.is_outdated(NodeId(1)), current.is_empty());
    }
}

#[test]
fn a_topic_is_deleted_or_recreated_only_if_every_broker_agrees() {
    let mut deleted = metadata(ALL, 0);
    deleted.topics[0].error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    deleted.topics[0].partitions.clear();
    let mut recreated = metadata(ALL, 0);
    recreated.topics[0].topic_id = Uuid([2; 16]);
    let unchanged = metadata(ALL, 5);
    for changed in [&deleted, &recreated] {
        for (poll, is_accepted) in [
            (vec![changed], false),
            (vec![changed, changed], false),
            (vec![changed, changed, &unchanged], false),
            (vec![changed, changed, changed], true),
        ] {
            let view = restarted();
            assert!(view.doubts(changed, view.tick()));
            let poll = (1..).map(NodeId).zip(poll.into_iter().cloned());
            view.settle(&poll.collect(), view.tick());
            let mut response = changed.clone();
            view.apply(&mut response, true);
            assert_eq!(response == *changed, is_accepted);
            assert_eq!(view.epoch("t", 0).0 < 5, is_accepted);
        }
    }
}

#[test]
fn a_response_that_was_overtaken_gets_the_new_leader_and_lowers_nothing() {
    let view = LeaderView::default();
    let sent = view.tick();
    view.apply(&mut metadata(REST, 6), true);
    let mut late = metadata(ALL, 5);
    assert!(!view.is_behind(&late, sent) && view.is_behind(&late, view.tick()));
    view.settle_alone(&late, sent);
    view.apply(&mut late, true);
    assert_eq!(late.topics, metadata(REST, 6).topics);
}

#[test]
fn a_minority_does_not_confirm_a_new_view() {
    let view = LeaderView::default();
    settle(&view, &[(1, ALL, 5)]);
    assert!(view.is_minority() && view.is_unconfirmed());
    settle(&view, &[(1, ALL, 5), (2, ALL, 5)]);
    assert!(!view.is_minority());
    settle(&view, &[(1, ALL, 5)]);
    assert!(view.is_minority() && !view.is_unconfirmed());
}
