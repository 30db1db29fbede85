//! Quotas that a mirror copied before an upgrade throttle nobody until the operator says so.

use serde_json::json;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::ports::free_port;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::fixtures::{SECOND, open};
use super::{alter_brokers, await_log};
use crate::quotas::{PRODUCE, alter, connect, describe, metric, produce, set};
use crate::security::acls::{create_topic, write_one};

const ENFORCE: &str = "mirror.quotas.enforce";

/// An upgraded cluster, and a source with quotas of 1 byte a second for `a` and `b`.
struct Pair {
    source: Tarn,
    node: Tarn,
    metrics: u16,
}

impl Pair {
    fn start() -> Pair {
        let (source, metrics) = (Tarn::start(), free_port());
        create_topic(&mut connect(source.port(), "admin"), "mirrored");
        set(source.port(), "client-id=a", PRODUCE, 1.0);
        set(source.port(), "client-id=b", PRODUCE, 1.0);
        let url = format!("http://127.0.0.1:{metrics}");
        let node = open(SECOND, "source", &[("metrics.listener", &url)]);
        create_topic(&mut connect(node.port(), "admin"), "t");
        Pair {
            source,
            node,
            metrics,
        }
    }

    fn copy(&self) {
        let (node, sync) = (&self.node, [("mirror.quotas.sync.enable", "true")]);
        node.create_mirror("m", &self.source.bootstrap(), &sync);
        node.add_topics("m", "mirrored");
        self.await_rates([1, 1]);
    }

    fn await_rates(&self, [a, b]: [u32; 2]) {
        let wanted = [("a", a), ("b", b)].map(|(id, n)| format!("client-id={id} {PRODUCE} {n}"));
        wait::until(SETTLE_LIMIT, "the quotas follow", || {
            let all = describe(self.node.port(), json!({})).unwrap();
            let is_equal = all.iter().eq(&wanted);
            is_equal.then_some(()).ok_or(format!("{all:?}"))
        });
    }

    /// After a clean shutdown, the node starts from a metadata snapshot.
    fn restart(&mut self) {
        self.node.stop();
        self.node.restart();
        write_one(&mut connect(self.node.port(), "admin"), "t");
    }

    fn throttled(&self) -> [bool; 2] {
        ["a", "b"].map(|id| produce(&mut connect(self.node.port(), id), 10_000) > 0)
    }

    fn await_inactive(&self, count: f64) {
        wait::until(SETTLE_LIMIT, "the quotas are applied", || {
            let found = metric(self.metrics, r#"tarn_quotas{state="inactive"}"#);
            (found == count).then_some(()).ok_or(found.to_string())
        });
    }

    fn activate(mut self) {
        let port = self.node.port();
        self.await_inactive(2.0);
        await_log(&mut self.node, r#"client-id="a" producer_byte_rate"#);
        assert_eq!(self.throttled(), [false, false]);

        // The operator's value applies at once, and the sync leaves it alone.
        set(port, "client-id=a", PRODUCE, 5.0);
        set(self.source.port(), "client-id=a", PRODUCE, 2.0);
        set(self.source.port(), "client-id=b", PRODUCE, 2.0);
        self.await_rates([5, 2]);
        self.restart();
        assert_eq!(self.throttled(), [true, false]);
        wait::until(SETTLE_LIMIT, "a notice about the override", || {
            let notices = self.node.notices().join("\n");
            let is_there = notices.contains("this cluster has its own value");
            is_there.then_some(()).ok_or(notices)
        });
        assert_eq!(alter(port, "client-id=a", PRODUCE, None), 0);
        self.await_rates([2, 2]);

        // Copies remain copies when their mirror is gone.
        let failover = ["--remove", "--mirror", "m", "--all-topics", "--wait"];
        self.node.mirrors_ok(&failover);
        self.node.mirrors_ok(&["--delete", "--mirror", "m"]);
        self.restart();
        assert_eq!(self.throttled(), [false, false]);
        for (enforce, inactive) in [(true, 0.0), (false, 2.0)] {
            let code = alter_brokers(&self.node, ENFORCE, Some(&enforce.to_string()));
            assert_eq!(code, 0);
            self.await_inactive(inactive);
            assert_eq!(self.throttled(), [enforce; 2]);
        }
        self.node.check_healthy();
    }
}

/// This release writes the same records for a copy as the earlier ones did.
#[test]
fn copies_are_enforced_only_on_request_and_local_quotas_win() {
    let pair = Pair::start();
    pair.copy();
    pair.activate();
}
