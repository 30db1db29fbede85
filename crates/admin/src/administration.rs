//! The administration of a Tarn or Apache Kafka cluster: users, ACLs, topics, groups, the placement
//! of replicas and the metadata quorum. Kafka gets only its own requests.

mod acls;
mod archives;
mod configs;
mod connection;
mod groups;
mod layout;
mod listeners;
mod members;
mod planner;
mod quorum;
mod reassign;
mod reconfigure;
mod reset;
mod status;
mod tail;
mod throttle;
mod topics;
mod transactions;
mod users;

pub use self::connection::ClusterAdmin;
pub use self::groups::{GroupDescription, GroupRow, Position};
pub use self::layout::{Broker, Layout, Partition};
pub use self::members::Member;
pub use self::planner::Move;
pub use self::quorum::{Quorum, QuorumReplica};
pub use self::reassign::{Goal, Reassignment};
pub use self::reconfigure::{ConfigEdit, ConfigOwner, ConfigPlan, ConfigValues};
pub use self::reset::{GroupReset, OffsetMove, ResetTarget};
pub use self::status::{BrokerStatus, ClusterStatus};
pub use self::tail::TailRecord;
pub use self::topics::NewTopics;
pub(crate) use self::transactions::EpochUse;
pub use self::transactions::{OpenTransaction, Outcome};
