//! What an operator does about a problem: a `tarn` command, or a step that no command can take.
//!
//! A [`Remedy`] and the names of a [`Scope`] give an [`Advice`], which brokers send and tools show.

mod advice;
mod command;
mod kinds;

pub use self::advice::{Advice, AdviceList};
pub use self::command::{Scope, allow, quoted};
pub use self::kinds::{Remedy, Side};
