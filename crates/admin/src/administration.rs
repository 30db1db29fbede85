//! The administration of a Tarn or Apache Kafka cluster: users, ACLs, topics, groups, the placement
//! of replicas and the metadata quorum. It sends only Kafka's requests.

mod acls;
mod archives;
mod configs;
mod connection;
mod groups;
mod layout;
mod listeners;
mod planner;
mod quorum;
mod reassign;
mod tail;
mod throttle;
mod topics;
mod users;

pub use self::connection::ClusterAdmin;
pub use self::groups::{GroupDescription, GroupRow, Member, Position};
pub use self::layout::{Broker, Layout, Partition};
pub use self::planner::Move;
pub use self::quorum::{Quorum, QuorumReplica};
pub use self::reassign::{Goal, Reassignment};
pub use self::tail::TailRecord;
