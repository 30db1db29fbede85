//! The cases that are written as transcripts.

use tarn_tests::kafka::Kafka;

use super::transcript::Transcript;

#[test]
fn changes_on_a_standby_name_what_they_remove_and_what_its_mirror_undoes() {
    Transcript::new().play("pair").play("standby");
}

#[test]
fn the_options_of_mirroring_and_of_the_archive_take_effect() {
    Transcript::new()
        .play("pair")
        .play("mirroring")
        .play("archive");
}

#[test]
fn the_options_of_a_failover_and_of_the_way_back_take_effect() {
    Transcript::new().play("pair").play("failover");
}

#[test]
fn a_hanging_transaction_is_completed_only_with_its_own_outcome() {
    Transcript::new().play("pair").play("hanging");
}

#[test(Long)]
fn replicas_are_added_moved_and_removed_and_a_lost_quorum_is_reported() {
    Transcript::new()
        .play("three-nodes")
        .play("moves")
        .play("outage");
}

#[test]
#[ignore = "starts three Kafka brokers"]
fn replicas_of_kafka_are_added_moved_and_removed() {
    let versions = std::env::var("TARN_TEST_ADMIN_VERSIONS").unwrap_or("3.9.1".into());
    for version in versions.split(',') {
        let first = Kafka::start_with(version, &[]);
        let mut others = [2, 3].map(|id| first.join(id));
        let mut transcript = Transcript::new();
        transcript.set("CLUSTER", first.bootstrap()).play("moves");
        others[1].kill();
        transcript.play("dead-broker").play("resources");
    }
}
