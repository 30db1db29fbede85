//! The configs and phases of a standby listener, which brokers and tools share.

use tarn_wire::Str;

/// A client listener that serves only after a mirror has failed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyListener {
    /// Its name, in upper case.
    pub name: Str,
    /// `standby.mirror`.
    pub mirror: Str,
    /// `standby.mode` in the properties file.
    pub static_mode: StandbyMode,
}

/// The values of `standby.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StandbyMode {
    /// The listener follows its mirror.
    #[default]
    Auto,
    /// It is open, whatever the mirror does.
    Open,
    /// It is closed, whatever the mirror does.
    Closed,
}

impl StandbyMode {
    /// The config values, in the order of the variants.
    pub const NAMES: [&str; 3] = ["auto", "open", "closed"];

    /// The name of the config for a listener.
    pub fn config_of(listener: &str) -> String {
        format!("listener.name.{}.standby.mode", listener.to_lowercase())
    }

    /// The config value.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Parses a config value.
    pub fn parse(value: &str) -> Option<StandbyMode> {
        let mut modes = [Self::Auto, Self::Open, Self::Closed].into_iter();
        modes.find(|mode| mode.name().eq_ignore_ascii_case(value.trim()))
    }
}

/// Whether a standby listener serves clients, with the numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum StandbyPhase {
    /// It stays closed until an operator acts.
    Closed = 0,
    /// It opens when the running failover is complete.
    Opening = 1,
    /// It serves clients.
    Open = 2,
}
