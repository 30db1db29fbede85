//! Lets Kafka clean up and the readers finish, and shows the oracle what Kafka has then.

use std::collections::BTreeMap;

use super::applications::Applications;
use super::topics::retention;
use super::world::{CLEANUP_INTERVAL, World};
use crate::in_use::{Bounds, Oracle, now_ms};
use crate::requests::Result;

pub(super) fn judge(
    world: &World<'_>,
    applications: &mut Applications<'_>,
    bounds: &Bounds,
) -> Result {
    // Only an append closes the segments that have the copy, which the cleanup needs.
    applications.run_rounds(1)?;
    world.host.sleep(3 * CLEANUP_INTERVAL);
    applications.read_to_the_end()?;
    let mut kafka = BTreeMap::new();
    let ledger = &applications.ledger;
    for topic in ledger.topics() {
        if !applications.absent.contains(&topic) {
            kafka.insert(topic, world.messages(topic)?);
        }
    }
    let oracle = Oracle {
        ledger,
        bounds,
        retention,
        kafka: &kafka,
        now_ms: now_ms(),
    };
    let harms = oracle.harms();
    world.note(&format!("The plans have announced {bounds:?}"));
    if harms.is_empty() {
        return Ok(());
    }
    world.note(&format!("Kafka has {kafka:?}"));
    for topic in ledger.topics() {
        let messages = Vec::from_iter(ledger.messages(topic));
        world.note(&format!("The applications wrote {messages:?} to {topic:?}"));
    }
    Err(format!("{harms:?}"))
}
