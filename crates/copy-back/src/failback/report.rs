//! The plan and the result of a failback, as rows and as sentences. Changes nothing.

pub(crate) mod advice;
pub(crate) mod announcement;
pub(crate) mod resumption;
pub(crate) mod rows;
pub(crate) mod text;
