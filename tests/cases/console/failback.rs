//! The return through the console's API: the open choices, the cutover, and a failover after it.
//! Tarn without mirroring stands in for Kafka.

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::{librdkafka, wait};

use super::api::{Console, produce};
use crate::security::acls::create_topic;

const START: &str = "Start the applications on Kafka now.";

fn accepts_writes(tarn: &Tarn) -> bool {
    let results = librdkafka::produce(&tarn.bootstrap(), "t", 0, &[b"probe"], &[]).unwrap();
    results.iter().all(Result::is_ok)
}

fn commit(cluster: &Tarn, offset: i64) {
    let commit = json!({"group": "g", "topic": "t", "partition": 0, "offset": offset});
    cluster.cluster().call("commit_offset", commit);
}

/// Topic `t` has failed over with an offset gap and a lost record, which group `g` would skip.
/// Topic `new` has records only on Tarn, and topic `idle` has none.
fn failed_over() -> (Tarn, Tarn, Console) {
    let kafka = Tarn::start_with(&[
        ("mirror.enable", "false"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    let (tarn, console) = Console::start();
    create_topic(&mut RawClient::connect(kafka.port()).unwrap(), "t");
    produce(&kafka, "t", &[b"copied"]);
    commit(&kafka, 1);
    let config = "mirror.groups.include=.*\nmirror.metadata.refresh.interval.ms=500";
    console.run(json!({"action": "create", "source": kafka.bootstrap(), "config": config}));
    console.run(json!({"action": "add", "all": true}));
    console.until("mirrors/m/topics/t", r#""destinationOffset":1"#);
    console.run(json!({"action": "pause", "all": true}));
    produce(&kafka, "t", &[b"lost"]);
    console.run(json!({"action": "failover", "all": true, "offsetGap": 10}));
    produce(&tarn, "t", &[b"local"]);
    commit(&tarn, tarn.cluster().end_offset("t", 0));
    for topic in ["new", "idle"] {
        create_topic(&mut RawClient::connect(tarn.port()).unwrap(), topic);
    }
    produce(&tarn, "new", &[b"local"]);
    (kafka, tarn, console)
}

/// A request that answers every choice.
fn answered() -> Value {
    json!({"action": "failback", "mirror": "m", "all": true, "confirmCutover": true,
        "skipLost": ["t"], "keepOffsets": false, "copyNewTopics": false})
}

#[test]
fn a_failback_lists_its_choices_and_waits_for_the_confirmation_of_its_cutover() {
    let (kafka, tarn, console) = failed_over();
    let choices = wait::until(SETTLE_LIMIT, "three choices", || {
        let request = json!({"action": "failback", "mirror": "m", "all": true});
        let error = console.post("plans", request).unwrap_err();
        let body: Value = serde_json::from_str(&error["409 ".len()..]).unwrap();
        let choices = body["error"]["choices"].as_array().cloned();
        choices.filter(|choices| choices.len() == 3).ok_or(error)
    });
    let kinds = Vec::from_iter(choices.iter().map(|choice| &choice["kind"]));
    assert_eq!(kinds, ["lostRecords", "offsets", "newTopics"]);
    let answers = choices[0]["answers"].to_string();
    for answer in ["tarn mirror salvage m t", "--to-topic t", "--skip-lost=t"] {
        assert!(answers.contains(answer), "{answers}");
    }
    let plan = console.post("plans", answered()).unwrap();
    let options = "--keep-offsets=false --copy-new-topics=false --skip-lost t";
    assert!(plan["command"].to_string().contains(options), "{plan}");
    assert!(!plan["report"].to_string().contains("Ctrl-C"), "{plan}");

    // The choice about the new topics was not about this one.
    let outdated = console.plan(answered());
    create_topic(&mut RawClient::connect(tarn.port()).unwrap(), "later");
    console.until(&console.start_job(outdated), "notConfirmed");

    let job = console.start_job(console.plan(answered()));
    console.until(&job, "awaitingCutover");
    console.post(&format!("{job}/cancel"), json!({})).unwrap();
    console.until(&job, "There was no cutover");
    let rejected = console.post(&format!("{job}/cutover"), json!({}));
    assert!(rejected.unwrap_err().contains("is not waiting"));

    let job = console.start_job(console.plan(answered()));
    console.until(&job, "awaitingCutover");
    assert!(accepts_writes(&tarn));
    console.post(&format!("{job}/cutover"), json!({})).unwrap();
    let report = &console.until(&job, "succeeded")["report"];
    assert_eq!(report["nextSteps"][2], START);
    assert_eq!(report["failback"]["copiedRecords"], 2, "{report}");
    assert_eq!(kafka.cluster().consume("t", 0, true).len(), 4);
    // The status does not wait for the topic that was left.
    console.until("mirrors", r#""diagnosis":"healthy""#);
}

#[test]
fn the_applications_can_start_before_mirroring_resumes_and_a_failover_reverts_the_cutover() {
    let (_kafka, tarn, console) = failed_over();
    let job = console.start_job(console.plan(answered()));
    console.until(&job, "awaitingCutover");
    // The failback keeps its connections, but the mirror cannot resume.
    let source = format!("127.0.0.1:{}", free_port());
    console.run(json!({"action": "configure", "source": source}));
    console.post(&format!("{job}/cutover"), json!({})).unwrap();
    let running = console.until(&job, "mirroringAgain");
    assert_eq!(running["report"]["nextSteps"][2], START, "{running}");
    console.post(&format!("{job}/cancel"), json!({})).unwrap();
    let failed = console.until(&job, r#""state":"failed""#);
    assert_eq!(failed["report"]["nextSteps"][2], START, "{failed}");
    let text = failed["report"]["failback"]["text"].to_string();
    assert!(text.contains("not their standby") && !text.contains(START));
    assert!(!accepts_writes(&tarn));

    let failover = json!({"action": "failover", "mirror": "m", "all": true});
    let plan = console.post("plans", failover.clone()).unwrap();
    assert_eq!(plan["report"]["cutOver"]["rows"], json!(["t"]), "{plan}");
    console.run(failover);
    assert!(accepts_writes(&tarn));
}
