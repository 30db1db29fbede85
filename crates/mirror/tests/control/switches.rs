//! The requests of promotions, failbacks and drills that lead to their durable writes, and what
//! holds after each. Not here: ending the process at them (`crashes.rs`).

use tarn_mirror::drill::DrillAction;
use tarn_mirror::failback::FailbackAction;
use tarn_mirror::promotion::PromoteAction;
use tarn_mirror::service::own::answer;
use tarn_wire::{Uuid, messages as m};

use crate::world::{MIRROR, World, tool};

pub(crate) const WRITES: [&str; 5] = [
    "store a failback",
    "store a promotion",
    "commit a promotion",
    "create drill topics",
    "delete drill topics",
];
const ID: Uuid = Uuid([7; 16]);

async fn promote(world: &World, action: PromoteAction) -> m::PromoteMirrorTopicsResponse {
    let request = m::PromoteMirrorTopicsRequest {
        mirror_name: MIRROR.into(),
        action: action as i8,
        promotion_id: ID,
        topics: vec!["t".into()],
        lease_ms: 600_000,
        ..Default::default()
    };
    answer(Some(&world.service), &tool([127, 0, 0, 1], "tool"), request).await
}

async fn failback(world: &World, action: FailbackAction) -> m::FailbackMirrorTopicsResponse {
    let request = m::FailbackMirrorTopicsRequest {
        mirror_name: MIRROR.into(),
        action: action as i8,
        run_id: ID,
        topics: vec!["t".into()],
        planned_at_offset: world.image().offset(),
        ..Default::default()
    };
    answer(Some(&world.service), &tool([127, 0, 0, 1], "tool"), request).await
}

async fn drill(world: &World, action: DrillAction) -> i16 {
    let partition = m::drill_mirror_topics_request::DrillPartition {
        topic_name: "t".into(),
        end_offset: 3,
        last_epoch: 0,
        replicas: vec![world.replicas.node_id().0],
        ..Default::default()
    };
    let request = m::DrillMirrorTopicsRequest {
        mirror_name: MIRROR.into(),
        action: action as i8,
        drill_id: ID,
        prefix: "d-".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    answer(Some(&world.service), &tool([127, 0, 0, 1], "tool"), request)
        .await
        .error_code
}

pub(crate) async fn prepare(world: &World, write: &str) {
    if write == "store a failback" {
        world.remove(&["t"]).await;
        world.until("t", "STOPPED").await;
    }
    if write == "commit a promotion" {
        assert_eq!(promote(world, PromoteAction::Begin).await.error_code, 0);
    }
    if write.ends_with("drill topics") {
        assert_eq!(drill(world, DrillAction::Snapshot).await, 0);
    }
    if write == "delete drill topics" {
        assert_eq!(drill(world, DrillAction::Create).await, 0);
    }
}

pub(crate) async fn act(world: &World, write: &str) {
    match write {
        "store a failback" => failback(world, FailbackAction::Begin).await.error_code,
        "store a promotion" => promote(world, PromoteAction::Begin).await.error_code,
        "commit a promotion" => promote(world, PromoteAction::Commit).await.error_code,
        "create drill topics" => drill(world, DrillAction::Create).await,
        _ => drill(world, DrillAction::Delete).await,
    };
}

pub(crate) async fn holds(world: &World, write: &str) -> bool {
    match write {
        "store a failback" => {
            let confirmed = failback(world, FailbackAction::Confirm).await;
            confirmed.error_code == 0 && confirmed.fenced_because.is_none()
        }
        "store a promotion" => promote(world, PromoteAction::Renew).await.error_code == 0,
        "commit a promotion" => world.state("t").await == "STOPPED",
        "create drill topics" => {
            // Three records and the ABORT marker.
            let copy = world.replicas.partition("d-t", 0);
            copy.is_ok_and(|it| it.log().last_stable_offset() == 4)
        }
        _ => world.image().topic("d-t").is_none(),
    }
}
