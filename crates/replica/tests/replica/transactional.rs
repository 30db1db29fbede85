//! T-3: what may come between the verification of a transaction and its append.

use tarn_records::{BatchBuilder, Unpaced};
use tarn_replica::{Marker, Partition, Producer, VerificationGuard};
use tarn_wire::ErrorCode;

use crate::world::{NOW, World};

fn guard(partition: &Partition, epoch: i16) -> VerificationGuard {
    partition
        .begin_verification(Producer { id: 5, epoch })
        .expect("writable")
}

fn append(partition: &Partition, guard: &VerificationGuard) -> Result<(), ErrorCode> {
    let Producer { id, epoch } = guard.producer();
    let mut builder = BatchBuilder::new().producer(id, epoch, 0).transactional();
    builder.add(NOW, None, Some(b"v"), &[]);
    let mut batch = builder.build().expect("builds");
    let checked = partition.check_produced(&batch, NOW, 1 << 20, &mut Unpaced);
    let appended = partition.append_verified(&mut batch, &checked.expect("valid"), guard, NOW);
    appended.map(drop).map_err(|error| error.code())
}

fn abort(partition: &Partition, epoch: i16, bumps_epoch: bool) -> Result<(), ErrorCode> {
    let marker = Marker {
        producer: Producer { id: 5, epoch },
        committed: false,
        coordinator_epoch: 0,
        bumps_epoch,
    };
    let appended = partition.append_marker(None, &marker, NOW);
    appended.map(drop).map_err(|error| error.code())
}

#[tokio::test]
async fn a_marker_or_an_election_after_the_verification_rejects_the_append() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    let late = guard(&partition, 0);
    assert_eq!(abort(&partition, 0, false), Ok(()));
    assert_eq!(append(&partition, &late), Err(ErrorCode::INVALID_TXN_STATE));
    let late = guard(&partition, 0);
    world.bump("t", 4).await;
    assert_eq!(
        append(&partition, &late),
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    );
    assert!(partition.log().open_transactions().is_empty());
    assert_eq!(append(&partition, &guard(&partition, 0)), Ok(()));
    assert!(guard(&partition, 0).is_open() && !guard(&partition, 1).is_open());
}

#[tokio::test]
async fn a_bumping_marker_can_be_repeated_and_never_ends_the_next_transaction() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    assert_eq!(append(&partition, &guard(&partition, 0)), Ok(()));
    let next = guard(&partition, 1);
    assert_eq!(
        [abort(&partition, 1, true), abort(&partition, 1, true)],
        [Ok(()); 2]
    );
    assert_eq!(append(&partition, &next), Ok(()));
    assert_eq!(
        abort(&partition, 1, true),
        Err(ErrorCode::INVALID_PRODUCER_EPOCH)
    );
    assert_eq!(partition.log().open_transactions().len(), 1);
}
