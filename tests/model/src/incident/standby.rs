//! Checks that the destination's standby listener follows the applications.

use std::net::TcpStream;
use std::ops::RangeBounds;

use super::claims::Claim;
use super::plan::Step;
use super::world::{Phase, World};
use crate::requests::Result;
use crate::state::Side;

impl World<'_> {
    /// No broker listens before a failover or after a failback. In between, all healthy ones do.
    pub(super) fn check_standby(&self, step: Step) -> Result {
        match (self.phase, step) {
            (Phase::FailedOver, Step::Heal) => self.await_listening(self.brokers()..),
            (Phase::FailedOver, _) => Ok(()),
            _ => self.await_listening(..=0),
        }
    }

    /// Like the failover itself, the opening needs only a majority.
    pub(super) fn check_standby_opens(&self) -> Result {
        match self[Side::B].is_available() {
            true => self.await_listening(self.brokers().div_ceil(2)..),
            false => Ok(()),
        }
    }

    fn brokers(&self) -> usize {
        self[Side::B].topology.broker_ids().count()
    }

    fn await_listening(&self, expected: impl RangeBounds<usize>) -> Result {
        let goal = "open or close its standby listener";
        self.eventually(Claim::Standby, Side::B, goal, |cluster| {
            let listens = |id: &i32| TcpStream::connect(cluster.standby_address(*id)).is_ok();
            let open = Vec::from_iter(self[Side::B].topology.broker_ids().filter(listens));
            let is_expected = expected.contains(&open.len());
            is_expected
                .then_some(())
                .ok_or(format!("it is open on {open:?}"))
        })
    }
}
