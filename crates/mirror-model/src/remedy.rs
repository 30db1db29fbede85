//! What an operator does about a problem: a `tarn` command, or a step that no command can take.
//!
//! A [`Remedy`] and the names of a [`Scope`] give an [`Advice`], which brokers send and tools show.
//! The command of a remedy, of a verdict or of a failback's next step is a [`Command`].

mod advice;
mod command;
mod kinds;
mod subcommand;

pub use self::advice::{Advice, AdviceList};
pub use self::command::{Command, NAMED_TOPICS_MAX, Scope, allow, quoted};
pub use self::kinds::{Remedy, Side};
pub use self::subcommand::Subcommand;
