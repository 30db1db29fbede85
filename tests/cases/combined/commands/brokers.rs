//! The commands of one script may reach different brokers.

use tarn_tests::cluster::TarnCluster;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;

const DESCRIBE_MIRRORS: i16 = 99;

#[test]
fn a_broker_with_old_metadata_knows_a_mirror_that_was_just_created() {
    let source = Tarn::start_with(&[]);
    let mut cluster = TarnCluster::start_separate(2, 1, |_| Default::default());
    // The first mirror creates the internal topics, which needs both brokers.
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    let mut client = RawClient::connect(cluster.node(2).port()).unwrap();
    for name in ['a', 'b', 'c'] {
        // The tagged cluster id selects the revision that reports unknown mirrors.
        let request = [2, 2, name as u8, 0, 1, 0, 2, 2, b'x'];
        let unknown = client
            .call_body(DESCRIBE_MIRRORS, 0, &request, 2, 1)
            .unwrap();
        cluster.node(2).process().freeze(true);
        // This answers the broker's pending metadata fetch, so it needs another one for the mirror.
        let earlier = format!("before-{name}");
        for mirror in [earlier, name.to_string()] {
            cluster
                .node(1)
                .create_mirror(&mirror, &source.bootstrap(), &[]);
        }
        client.send_body(DESCRIBE_MIRRORS, 0, &request, 2).unwrap();
        cluster.node(2).process().freeze(false);
        assert_ne!(client.read_answer(1).unwrap(), unknown);
    }
    cluster.check_healthy();
}
