//! Lists and removes the members of a group.

use serde::Serialize;
use tarn_wire::messages::leave_group_request::MemberIdentity;
use tarn_wire::{ErrorCode, Str, VersionRange, messages as m};

use super::connection::check;
use crate::brokers::{Brokers, Group, Result};

/// The versions that take a list of members, since Kafka 2.4.
const LEAVE_GROUP_VERSIONS: VersionRange = VersionRange::new(3..=5);

/// A member of a group.
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct Member {
    pub member: String,
    pub client: String,
    pub host: String,
}

impl Brokers {
    /// The members that the coordinator lists, including crashed ones that have not timed out.
    pub async fn members(&self, group: &Group) -> Result<Vec<Member>> {
        self.describe_members(&group.id, &group.kind).await
    }

    pub(super) async fn describe_members(&self, id: &Str, kind: &str) -> Result<Vec<Member>> {
        let coordinator = self.coordinator(id).await?;
        let mut members = Vec::new();
        // The four responses have these fields in common, but no type.
        macro_rules! describe {
            ($request:ident, $ids:ident) => {{
                let request = m::$request {
                    $ids: vec![id.clone()],
                    ..Default::default()
                };
                for group in coordinator.call(&request).await?.groups {
                    check(group.error_code, &group.error_message, "describe the group")?;
                    members.extend(group.members.into_iter().map(|it| Member {
                        member: it.member_id.into(),
                        client: it.client_id.into(),
                        host: it.client_host.into(),
                    }));
                }
            }};
        }
        match kind {
            "consumer" => describe!(ConsumerGroupDescribeRequest, group_ids),
            "share" => describe!(ShareGroupDescribeRequest, group_ids),
            "streams" => describe!(StreamsGroupDescribeRequest, group_ids),
            _ => describe!(DescribeGroupsRequest, groups),
        }
        Ok(members)
    }

    /// Removes a member of a consumer group. A member that has left already is no error.
    pub async fn remove_member(&self, group: &Str, member: &Member) -> Result<()> {
        let request = m::LeaveGroupRequest {
            group_id: group.clone(),
            members: vec![MemberIdentity {
                member_id: Str::from(&member.member),
                ..Default::default()
            }],
            ..Default::default()
        };
        let coordinator = self.coordinator(group).await?;
        let response = coordinator
            .call_within(&request, LEAVE_GROUP_VERSIONS)
            .await?;
        let mut codes = vec![response.error_code];
        codes.extend(response.members.iter().map(|it| it.error_code));
        codes.retain(|code| ErrorCode(*code) != ErrorCode::UNKNOWN_MEMBER_ID);
        for code in codes {
            self.check(code, None, || format!("remove a member of group {group}"))?;
        }
        Ok(())
    }
}
