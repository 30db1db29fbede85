//! Metrics that a node has from its first moment: who it is, its process, its certificates. Not
//! here: anything that needs metadata.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::Monitored;
use super::scrape::{Metric, Scrape, counter, gauge, labels, seconds};
use crate::config::keys;
use crate::net::handshake::Handshake;

/// The unit of times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

#[rustfmt::skip]
const INFO: &[Metric<()>] = &[
    gauge("tarn_node_info", |()| true.into(), "Always 1. The labels identify the node."),
];

#[rustfmt::skip]
const NODE: &[Metric<Monitored>] = &[
    gauge("tarn_ready", |node| node.readiness().is_ok().into(), "1 if /readyz returns 200."),
    counter("tarn_invariants_broken_total", |_| tarn_log::invariants_broken().into(),
        "Failed internal invariant checks. Each one is a bug in Tarn."),
    gauge("process_start_time_seconds", |node| seconds(node.started_ms).into(),
        "Start time of the node."),
    counter("process_cpu_seconds_total", |_| processor_seconds().into(),
        "User and system CPU time."),
    gauge("process_resident_memory_bytes", |_| resident_bytes().into(), "Resident memory size."),
    gauge("process_open_fds", |_| open_descriptors().into(), "Number of open file descriptors."),
    gauge("process_max_fds", |_| getrlimit(Resource::Nofile).current.into(),
        "Maximum number of open file descriptors."),
];

#[rustfmt::skip]
const TLS: &[Metric<Handshake>] = &[
    gauge("tarn_tls_certificate_expiry_timestamp_seconds", |own| own.tls.expires_at_secs().into(),
        "Earliest expiry time in the certificate chain that a listener presents."),
    counter("tarn_tls_failed_handshakes_total", |own| own.failures.get().into(),
        "Inbound TLS handshakes that failed."),
];

pub(super) fn collect(scrape: &mut Scrape, monitored: &Monitored) {
    let config = &monitored.config;
    let identity = labels([
        ("node", &config.node_id.to_string()),
        (
            "roles",
            config.text(keys::PROCESS_ROLES).unwrap_or_default(),
        ),
        ("version", env!("CARGO_PKG_VERSION")),
    ]);
    scrape.add(INFO, [(identity, ())]);
    scrape.add_one(NODE, monitored);
    let listeners = monitored.tls.handshakes();
    scrape.add(
        TLS,
        listeners.map(|(name, own)| (labels([("listener", name)]), own)),
    );
}

fn processor_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Fields 14 and 15. Field 2, the name, ends in a parenthesis and may hold blanks.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<f64> = times.map(|ticks| ticks.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.split_once("VmRSS:")?.1.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? << 10)
}

fn open_descriptors() -> Option<u64> {
    const DIR: &str = "/proc/self/fd";
    // From Linux 6.2 on the size of the directory is their number, which saves listing them.
    match fs::metadata(DIR).ok()?.len() {
        0 => Some(fs::read_dir(DIR).ok()?.count() as u64),
        count => Some(count),
    }
}
