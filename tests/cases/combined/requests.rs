//! Unusual client requests get the same responses as from Kafka.

use bytes::BytesMut;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeProducersRequest, TopicName};
use kafka_protocol::protocol::Request;
use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::{self, PLAIN, RawClient, Writer};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::{SOON, mirrored, sample_topic};
use crate::recovery::groups::client::Groups;

fn error_codes(response: &Value) -> Vec<i64> {
    match response {
        Value::Array(all) => all.iter().flat_map(error_codes).collect(),
        Value::Object(all) => {
            let own = all.get("ErrorCode").and_then(Value::as_i64);
            own.into_iter()
                .chain(all.values().flat_map(error_codes))
                .collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn the_empty_group_id_is_mirrored_and_validated_as_in_kafka() {
    let source = Kafka::shared();
    let topic = sample_topic(source, "empty-group", 1, 10);
    let tarn = mirrored(source, &[(&topic, 1)]);
    Groups::at(source.port(), &topic).commit("", 4);
    let mut groups = Groups::at(tarn.port(), &topic);
    groups.await_offset("", 4);
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", &topic, "--wait"]);
    groups.commit("", 7);
    assert_eq!(groups.offset(""), 7);

    let join = json!({"SessionTimeoutMs": 30_000, "ProtocolType": "consumer",
        "Protocols": [{"Name": "range", "Metadata": []}]});
    let requests = [
        ("FindCoordinator", 4, json!({"CoordinatorKeys": [""]})),
        ("JoinGroup", 3, join),
        ("SyncGroup", 2, json!({"MemberId": "m"})),
        ("Heartbeat", 2, json!({"MemberId": "m"})),
        ("LeaveGroup", 2, json!({"MemberId": "m"})),
        ("DescribeGroups", 4, json!({"Groups": [""]})),
        ("DeleteGroups", 1, json!({"GroupsNames": [""]})),
    ];
    let [expected, actual] = [source.port(), tarn.port()].map(|port| {
        let mut client = RawClient::connect(port).unwrap();
        requests.each_ref().map(|(api, version, fields)| {
            (
                api,
                error_codes(&client.call_json(api, *version, fields).unwrap()),
            )
        })
    });
    assert_eq!(actual, expected);
}

fn produce(client: &mut RawClient, writer: Writer, acks: i16) {
    let batch = raw::batch(writer, &["value"]);
    client.append("t", 0, batch, acks, 9).unwrap();
}

#[test]
fn delete_records_covers_acknowledged_records_that_are_not_synced_yet() {
    let tarn = Tarn::start();
    tarn.cluster().create_topic("t", 1, json!({}));
    let mut client = RawClient::connect(tarn.port()).unwrap();
    for (offset, low_watermark) in [(-1, 19), (38, 38)] {
        produce(&mut client, PLAIN, -1);
        (0..18).for_each(|_| produce(&mut client, PLAIN, 1));
        let request = json!({"Topics": [{"Name": "t", "Partitions": [{"Offset": offset}]}],
            "TimeoutMs": 30_000});
        let response = client.call_json("DeleteRecords", 2, &request).unwrap();
        assert_eq!(
            response["Topics"][0]["Partitions"][0]["LowWatermark"],
            low_watermark
        );
    }
}

fn send<R: Request>(tarn: &Tarn, version: i16, request: &R) -> RawClient {
    let mut client = RawClient::connect(tarn.port()).unwrap();
    let mut body = BytesMut::new();
    request.encode(&mut body, version).unwrap();
    client
        .send_body(R::KEY, version, &body, R::header_version(version))
        .unwrap();
    client
}

fn assert_memory_near_response_size(tarn: &mut Tarn, version: i16, request: &impl Request) {
    let before = tarn.process().peak_resident_bytes();
    let size = send(tarn, version, request).read_frame().unwrap().len() as u64;
    let grown = tarn.process().peak_resident_bytes().saturating_sub(before);
    assert!(size > 20 << 20, "a response of {size} bytes");
    println!("{grown} bytes of memory for a response of {size}");
    assert!(
        grown < size * 3 / 2,
        "{grown} bytes for a response of {size}"
    );
}

fn broker_configs(times: usize) -> DescribeConfigsRequest {
    let broker = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("1".into())
        .with_configuration_keys(None);
    DescribeConfigsRequest::default()
        .with_resources(vec![broker; times])
        .with_include_synonyms(true)
        .with_include_documentation(true)
}

#[test]
fn a_large_response_takes_little_more_memory_than_its_size() {
    assert_memory_near_response_size(&mut Tarn::start(), 4, &broker_configs(867));

    let mut tarn = Tarn::start();
    tarn.cluster().create_topic("t", 1, json!({}));
    let mut client = RawClient::connect(tarn.port()).unwrap();
    for producer_id in 0..1_000 {
        produce(
            &mut client,
            Writer {
                producer_id,
                epoch: 0,
                sequence: 0,
                ..PLAIN
            },
            1,
        );
    }
    let topic = TopicRequest::default()
        .with_name(TopicName("t".into()))
        .with_partition_indexes(vec![0; 867]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    assert_memory_near_response_size(&mut tarn, 0, &request);
}

#[test]
fn a_response_stays_charged_until_its_client_has_read_it() {
    let tarn = Tarn::start_with(&[
        ("queued.max.response.bytes", "50000000"),
        ("queued.max.percent.per.connection", "100"),
        ("queued.max.percent.per.ip", "100"),
    ]);
    let mut slow = send(&tarn, 4, &broker_configs(867));
    // Reads only the first byte, which is sent once the response is complete.
    assert!(!slow.is_closed(SOON).unwrap());
    let last_error = || {
        let mut client = RawClient::connect(tarn.port()).unwrap();
        client.call(4, &broker_configs(50)).unwrap().results[49].error_code
    };
    assert_eq!(last_error(), 89, "THROTTLING_QUOTA_EXCEEDED");
    drop(slow);
    wait::until(SOON, "the budget is released", || match last_error() {
        0 => Ok(()),
        code => Err(format!("error {code}")),
    });
}
