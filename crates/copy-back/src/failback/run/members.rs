//! Names the members that keep a group from moving on Kafka, and removes them at the operator's
//! request. Kafka lists a crashed consumer until its session or a rebalance times out, and Tarn
//! cannot tell it from a running one.

use std::fmt;
use std::time::Duration;

use tarn_admin::administration::Member;
use tarn_admin::brokers::{Brokers, Group, Result};
use tarn_admin::overlap::overlap;
use tarn_client::text_cut;
use tarn_mirror_model::lists::names;
use tarn_types::one_line;
use tarn_wire::Str;

use crate::failback::context::Failback;

const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(5);
/// A running consumer learns of its removal with its next heartbeat. By default, Kafka's clients
/// send one every 3 or 5 seconds.
const REJOIN_WAIT: Duration = Duration::from_secs(10);

/// A member that Kafka lists for a group that must move.
#[derive(Debug)]
pub struct MemberOnKafka {
    group: Str,
    member: Member,
}

impl fmt::Display for MemberOnKafka {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = text_cut(&self.member.member);
        // Kafka reports an address as `/10.0.0.7`.
        let host = text_cut(self.member.host.trim_start_matches('/'));
        let text = format!("{id} of group {} on host {host}", self.group);
        f.write_str(&one_line(&text))
    }
}

async fn list_of(kafka: &Brokers, group: Group) -> Result<Vec<MemberOnKafka>> {
    let mut found = Vec::new();
    for member in kafka.members(&group).await? {
        let group = group.id.clone();
        found.push(MemberOnKafka { group, member });
    }
    Ok(found)
}

async fn list(kafka: &Brokers, groups: &[String]) -> Result<Vec<MemberOnKafka>> {
    let mut jobs = Vec::new();
    for group in kafka.groups().await? {
        if groups.contains(&group.id.to_string()) {
            jobs.push(list_of(kafka, group));
        }
    }
    Ok(overlap(jobs).await?.into_iter().flatten().collect())
}

/// Empty if Kafka does not show the members in time. No decision depends on them.
async fn look_up(kafka: &Brokers, groups: &[String]) -> Vec<MemberOnKafka> {
    let listed = tokio::time::timeout(LOOKUP_WAIT_MAX, Box::pin(list(kafka, groups))).await;
    listed.ok().and_then(Result::ok).unwrap_or_default()
}

/// A sentence with the members of `groups` and their hosts, to append to a message.
pub(crate) async fn sentence(kafka: &Brokers, groups: &[String]) -> String {
    let members = look_up(kafka, groups).await;
    if members.is_empty() {
        return String::new();
    }
    let members = names(members.iter().map(MemberOnKafka::to_string));
    format!(". Kafka lists {members}")
}

impl Failback<'_> {
    /// The members of the groups for which the plan says that the copy must wait.
    pub async fn members_on_kafka(&self) -> Vec<MemberOnKafka> {
        let groups = &self.context.report.active_on_kafka;
        match &self.copy {
            Some(copy) if !groups.is_empty() => look_up(&copy.kafka, groups).await,
            _ => Vec::new(),
        }
    }

    /// Removes members that the operator has seen and confirmed. Then it gives running consumers
    /// the time to join again, so that the run still waits for those.
    pub async fn remove_members(&self, members: &[MemberOnKafka]) {
        let Some(copy) = &self.copy else {
            return;
        };
        for it in members {
            if let Err(error) = copy.kafka.remove_member(&it.group, &it.member).await {
                let events = self.context.admin.events();
                events.warn(format!("{it} was not removed: {error}"));
            }
        }
        tokio::time::sleep(REJOIN_WAIT).await;
    }
}
