//! The plan and the result of an undo, as rows and as sentences. Changes nothing.

pub(crate) mod announcement;
pub(crate) mod definition;
pub(crate) mod rows;
pub(crate) mod text;
pub(crate) mod warnings;
