//! Keeps what applications need besides the records consistent with the mirrored logs: the offsets
//! of consumer groups, and the point at which every transaction is whole. A consistent failover
//! needs both. A plain failover does not depend on either of them succeeding.

pub mod consistent;
pub mod offsets;
pub mod topics;
