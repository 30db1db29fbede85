//! The metric of standby listeners.

use std::sync::Arc;

use super::scrape::{Metric, Scrape, gauge, labels};
use crate::net::standby::Gate;

#[rustfmt::skip]
const LISTENER: &[Metric<Gate>] = &[
    gauge("tarn_standby_listener_open", |gate| gate.is_open().into(),
        "1 if the standby listener accepts connections."),
];

pub(super) fn collect(scrape: &mut Scrape, gates: &[Arc<Gate>]) {
    let rows = gates.iter().map(|gate| {
        let listener = &gate.listener;
        (
            labels([("listener", &listener.name), ("mirror", &listener.mirror)]),
            &**gate,
        )
    });
    scrape.add(LISTENER, rows);
}
