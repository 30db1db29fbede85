//! Access to the disk of one log directory: its files, the budget of descriptors, its health, and
//! the watchdog. The parts refer to each other, and to the logs only through [`state::Member`].

pub(crate) mod dropped;
pub(crate) mod file;
pub(crate) mod open_files;
pub(crate) mod stall;
pub(crate) mod state;
