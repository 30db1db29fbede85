//! An upgrade alone compacts no existing mirror.

use serde_json::json;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::wait;

use super::fixtures::{SECOND, open};

#[test]
fn an_existing_mirror_shows_a_notice_and_is_compacted_only_on_request() {
    let source = open(SECOND, "source", &[("log.cleaner.enable", "false")]);
    let address = source.bootstrap();
    let settings = [
        ("mirror.source.allowed.addresses", address.as_str()),
        ("log.cleaner.backoff.ms", "100"),
    ];
    let mut tarn = open(SECOND, "destination", &settings);
    let alter =
        |config: &str| tarn.mirrors_ok(&["--alter", "--mirror", "dr", "--add-config", config]);
    let notices = || tarn.notices().join("\n");
    let compact = |topic| {
        json!({"topic": topic,
        "set": {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}})
    };
    // Each topic has two values for each of two keys.
    let records = |topic| tarn.cluster().consume(topic, 0, true).len();
    let await_compacted = |topic| {
        wait::until(SETTLE_LIMIT, "the topic is compacted", || {
            (records(topic) == 2).then_some(()).ok_or_else(notices)
        });
    };
    source.cluster().call("alter_topic", compact("a-live"));
    alter(&format!("bootstrap.servers={address}"));
    wait::until(SETTLE_LIMIT, "the notice appears", || {
        notices()
            .contains("mirror.local.compaction")
            .then_some(())
            .ok_or_else(notices)
    });
    // This proves that the cleaner has run since.
    tarn.cluster().call("alter_topic", compact("local"));
    await_compacted("local");
    assert_eq!(records("a-live"), 4);

    alter("mirror.local.compaction=true");
    await_compacted("a-live");
    assert!(!notices().contains("mirror.local.compaction"));
    tarn.subcommand_ok("verify dr a-live");
    tarn.check_healthy();
}
