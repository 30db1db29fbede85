//! Adds the notices to their items, with the remedies that need more facts than a notice has.

use tarn_metadata::acl::Operation;
use tarn_mirror_consistency::offsets::protocols;
use tarn_mirror_control::standby::ListenerState;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::remedy::Remedy;
use tarn_mirror_model::standby::StandbyMode;

use super::facts::Facts;
use super::grants;
use super::report::Report;

/// For how many topics the source's ACLs are searched. A command names no more.
const GRANTS_MAX: usize = 100;

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let mut searches = 0;
    for notice in &facts.notices {
        let is_ignored = notice.cause == Cause::Unjoined && facts.ignored.matches(&notice.item);
        let Some(problem) = notice.cause.rule().problem().filter(|_| !is_ignored) else {
            continue;
        };
        let resource = notice.resource();
        let mut grant = None;
        if notice.cause == Cause::UnknownRetention && searches < GRANTS_MAX {
            searches += 1;
            // With allow.everyone.if.no.acl.found, a topic's first ACL locks its clients out.
            if grants::covering(facts, resource).next().is_some() {
                grant = grants::missing(
                    facts,
                    report.principal(),
                    Operation::DescribeConfigs,
                    resource,
                );
            }
        }
        let remedy = match &grant {
            Some(acl) => Remedy::GrantAtSource(acl),
            None => command(facts, notice).unwrap_or(problem.remedy),
        };
        let text = format_args!("{}: {}", notice.item, notice.text);
        report.add(problem.with(remedy), &[resource], text);
    }
}

fn command<'a>(facts: &Facts, notice: &'a Notice) -> Option<Remedy<'a>> {
    match notice.cause {
        Cause::LessDurable => {
            let wanted = facts.survey.topics.last()?.get(&notice.item)?.replicas;
            (wanted <= facts.image.brokers().len()).then_some(Remedy::AddReplicas(wanted))
        }
        Cause::DisabledProtocol => {
            let feature = protocols::feature_of(&notice.subject)?;
            (facts.image.feature(feature) == 0).then_some(Remedy::EnableFeature(feature, 1))
        }
        Cause::ListenerBlocked => {
            let mut listeners = facts.broker.settings.standby_listeners.iter();
            let listener = listeners.find(|listener| listener.name == notice.item)?;
            let mode = ListenerState::of(listener, facts.broker.id(), &facts.image).mode;
            (mode == StandbyMode::Closed)
                .then_some(Remedy::SetListenerMode(&notice.item, StandbyMode::Auto))
        }
        _ => None,
    }
}
