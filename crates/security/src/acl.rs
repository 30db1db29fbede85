//! Decisions by ACLs, with the rules of Kafka's `StandardAuthorizer`: pure functions of the ACLs
//! of one image. Not here: which right a request needs (`server`, `mirror`), and how ACLs are
//! stored and indexed (`metadata`).

mod changes;
mod filter;
mod rights;
#[cfg(test)]
mod tests;

pub use changes::{TooMany, plan_creation, plan_deletion};
pub use filter::{ANY, AclFilter, FilterFields, MATCH};
pub use rights::{Authorizer, Denial, Requester, Resource, Rights};
pub use tarn_metadata::acl::{Acl, AclFields, AclResourceType, Operation, PatternType, Permission};
