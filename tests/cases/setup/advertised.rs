//! A source that advertises the address of the destination.

use serde_json::json;
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::SOON;
use crate::subcommands::{self, fails, text};

#[test]
fn a_wrong_advertised_address_is_named_by_the_setup_and_the_status() {
    let tarn = Tarn::start();
    let port = free_port();
    let settings = Settings::default()
        .listener_at("MOVED", "PLAINTEXT", port, tarn.port())
        .set("mirror.enable", false);
    let source = Tarn::start_with(&settings.pairs());
    source.cluster().create_topic("t", 1, json!({}));
    let options = format!("m --source 127.0.0.1:{port}");

    let report = fails(&tarn, &format!("setup {options}"), (1, "rejected")).to_string();
    assert!(report.contains("advertised.listeners"), "{report}");
    assert!(!tarn.dir().join("m.yaml").exists());

    text(
        &tarn,
        &format!("create {options} --set 'mirror.topics.include=.*'"),
    );
    let status = wait::until(SOON * 2, "the diagnosis", || {
        let status = subcommands::json(&tarn, "status m");
        match status["mirrors"][0]["verdict"]["diagnosis"] == "wrongAddress" {
            true => Ok(status.to_string()),
            false => Err(status.to_string()),
        }
    });
    assert!(status.contains("advertised.listeners"), "{status}");
    assert!(!status.contains("DESCRIBE_CONFIGS"), "{status}");
}
