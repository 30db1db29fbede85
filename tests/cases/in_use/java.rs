//! The two applications that need a JVM: exactly-once Streams, and the task of MirrorMaker 2.

use anyhow::ensure;
use serde_json::{Value, json};
use tarn_model::in_use::{Side, Topic};
use tarn_tests::driver::Driver;
use tarn_tests::jars::{KAFKA_CURRENT, MIRROR_MAKER};
use tarn_tests::process::Scratch;

use super::site::{Site, parse_number};

pub(super) const STREAMS_GROUP: &str = "counter";
pub(super) const REPARTITION: &str = Topic::ClicksByKey.name();

fn call(driver: &Driver, site: &Site, op: &str, mut fields: Value) -> Value {
    fields["op"] = op.into();
    fields["b"] = site.bootstrap().into();
    let response = driver.call(fields);
    response.unwrap_or_else(|error| panic!("{op} fails on {:?}: {error}", site.side))
}

pub(super) struct Streams {
    driver: Driver,
    run: Option<Run>,
}

/// The application, while it runs.
struct Run {
    side: Side,
    /// The end of the output when it started.
    output_start: i64,
    _directory: Scratch,
}

impl Streams {
    pub(super) fn start() -> Streams {
        Streams {
            driver: Driver::start(&format!("streams-{KAFKA_CURRENT}"), "InUseStreams"),
            run: None,
        }
    }

    pub(super) fn side(&self) -> Option<Side> {
        self.run.as_ref().map(|run| run.side)
    }

    /// Starts the application, unless it runs already.
    pub(super) fn keep_running(&mut self, site: &Site) {
        if let Some(side) = self.side() {
            return assert_eq!(side, site.side, "Streams runs on the other cluster");
        }
        let output = Topic::Views.name();
        let output_start = site.log(output).end;
        let directory = Scratch::new("streams");
        // Streams purges every 30 seconds, so Kafka usually fails with unpurged records.
        let purges = site.side == Side::Tarn;
        let fields = json!({"group": STREAMS_GROUP, "input": Topic::Clicks.name(),
            "output": output, "directory": directory.path(), "purges": purges});
        call(&self.driver, site, "streams_start", fields);
        self.run = Some(Run {
            side: site.side,
            output_start,
            _directory: directory,
        });
    }

    /// Runs the application until it has processed every click, and stops it. Returns its outputs
    /// since it started.
    pub(super) fn process(&mut self, site: &Site) -> Vec<u64> {
        self.keep_running(site);
        let run = self.run.take().expect("a running application");
        site.until("lets Streams process its input", || {
            let state = call(&self.driver, site, "streams_state", json!({}));
            assert!(state["failure"].is_null(), "Streams failed: {state}");
            ensure!(state["running"] == true, "it is not running");
            for topic in [Topic::Clicks.name(), REPARTITION] {
                let position = site.try_committed(STREAMS_GROUP, topic)?;
                let unread = site.try_log(topic)?.numbers_from(position);
                ensure!(unread.is_empty(), "{topic} has unread records: {unread:?}");
            }
            Ok(())
        });
        let fields = json!({"group": STREAMS_GROUP});
        call(&self.driver, site, "streams_stop", fields);
        site.log(Topic::Views.name()).numbers_from(run.output_start)
    }
}

pub(super) struct MirrorMaker(Driver);

impl MirrorMaker {
    pub(super) fn start() -> MirrorMaker {
        MirrorMaker(Driver::start(MIRROR_MAKER, "InUseMirrorMaker"))
    }

    /// Lets it catch up with the orders, and returns those that it has sent downstream.
    pub(super) fn replicate(&self, kafka: &Site) -> Vec<u64> {
        let topic = Topic::Orders.name();
        let log = kafka.log(topic);
        let last_offset = log.records.last().map_or(-1, |(offset, _)| *offset);
        let fields = json!({"topic": topic, "lastOffset": last_offset});
        let response = call(&self.0, kafka, "replicate", fields);
        let mut numbers = Vec::new();
        for value in response["values"].as_array().expect("the values") {
            numbers.push(parse_number(value.as_str().expect("a value")));
        }
        numbers
    }
}
