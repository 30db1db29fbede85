//! Which topics of a mirror the console shows to a user: those that the user may describe, or all
//! if the user may alter the mirror. A failover of only the visible topics must not look complete.
//!
//! The brokers describe all topics of a mirror to whoever may describe that mirror. Their sentences
//! about the whole mirror can name any topic, so a user with hidden topics gets none of those.

use std::collections::BTreeSet;

use tarn_admin::{Action, Admin, AdminError, History, MirrorStatus, TopicChange, Topics};
use tarn_client::MetadataTopics;
use tarn_mirror_model::words::count;
use tarn_wire::{ErrorCode, Str};

use crate::action::{ActionRequest, Verb};
use crate::error::{ApiError, Kind};

type Names = BTreeSet<String>;

async fn may_alter(admin: &Admin, mirror: &str) -> Result<bool, AdminError> {
    let pause = TopicChange {
        dry_run: true,
        ..TopicChange::new(mirror, Action::Pause, Topics::All)
    };
    match admin.change_topics(&pause).await {
        Err(error) if error.is_denial() => Ok(false),
        // The permission is checked first, so any other rejection comes after it.
        Ok(_) | Err(AdminError::Rejected { .. } | AdminError::UnknownMirror(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Those of the `topics` that are hidden from the user.
pub(crate) async fn hidden(
    admin: &Admin,
    mirror: &str,
    topics: Names,
) -> Result<Names, AdminError> {
    if topics.is_empty() {
        return Ok(topics);
    }
    let names = MetadataTopics::Names(topics.iter().map(Str::from).collect());
    let mut denied = admin.cluster().metadata(&names).await?.topics;
    denied.retain(|topic| ErrorCode(topic.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    if denied.is_empty() || may_alter(admin, mirror).await? {
        return Ok(Names::new());
    }
    let names = denied.into_iter().filter_map(|topic| topic.name);
    Ok(names.map(String::from).collect())
}

async fn members(admin: &Admin, mirror: &str) -> Result<Names, AdminError> {
    let rows = admin.describe(Some(mirror)).await?.rows;
    Ok(rows.into_iter().map(|row| row.topic).collect())
}

/// The topics of the mirror that are hidden from the user.
pub(crate) async fn hidden_members(admin: &Admin, mirror: &str) -> Result<Names, AdminError> {
    hidden(admin, mirror, members(admin, mirror).await?).await
}

/// Fails if a topic of the mirror is hidden from the user.
pub(crate) async fn require_all(admin: &Admin, mirror: &str) -> Result<(), ApiError> {
    match hidden_members(admin, mirror).await?.is_empty() {
        true => Ok(()),
        false => Err(forbidden(mirror)),
    }
}

fn forbidden(mirror: &str) -> ApiError {
    let message = format!("This needs DESCRIBE on all topics of mirror {mirror}, or ALTER on it");
    ApiError::new(Kind::Forbidden, message)
}

/// Rejects a preview that could show a hidden topic.
pub(crate) async fn check_preview(admin: &Admin, request: &ActionRequest) -> Result<(), ApiError> {
    let mirror = &request.mirror;
    // This comes first, so that a broker that hangs does not delay the preview of a failover.
    if matches!(request.action, Verb::Create | Verb::Configure) || may_alter(admin, mirror).await? {
        return Ok(());
    }
    let shown = match (request.action, request.topics()) {
        (Verb::Verify, Ok(Topics::Names(names))) => Names::from_iter(names),
        _ => members(admin, mirror).await?,
    };
    match hidden(admin, mirror, shown).await?.is_empty() {
        true => Ok(()),
        false => Err(forbidden(mirror)),
    }
}

/// Limits a status to the visible topics. Only the situation stays that of the whole mirror.
pub(crate) async fn restrict(admin: &Admin, status: &mut MirrorStatus) -> Result<(), AdminError> {
    let mirror = status.mirror.clone();
    let all = Names::from_iter(status.topics.iter().map(|it| it.topic.clone()));
    let hidden = hidden(admin, &mirror, all.clone()).await?;
    if hidden.is_empty() {
        return Ok(());
    }
    let visible = Topics::Names(Vec::from_iter(&all - &hidden));
    let own = admin.status(Some(&mirror), &visible).await?.mirrors.pop();
    *status = own.ok_or_else(|| AdminError::UnknownMirror(mirror.clone()))?;
    status.topics.retain(|it| !hidden.contains(&it.topic));
    status.problems.clear();
    status.notices.clear();
    let verdict = &mut status.verdict;
    let topics = count(hidden.len(), "topic");
    verdict.state = format!("Mirror {mirror} has {topics} that you may not describe.");
    verdict.advice = "Its verdict and its problems need DESCRIBE on all of its topics.".into();
    (verdict.loss, verdict.lost_offsets) = (None, None);
    (verdict.action, verdict.undo) = (None, None);
    verdict.deletions.clear();
    verdict.usage.clear();
    verdict.next_steps.clear();
    Ok(())
}

/// If any topic is hidden, keeps only the events of the visible topics.
pub(crate) async fn restrict_history(
    admin: &Admin,
    mirror: &str,
    history: &mut History,
) -> Result<(), AdminError> {
    let mut topics = members(admin, mirror).await?;
    topics.extend(history.events.iter().filter_map(|it| it.topic.clone()));
    let hidden = hidden(admin, mirror, topics).await?;
    if !hidden.is_empty() {
        let is_visible = |topic: &String| !hidden.contains(topic);
        let events = &mut history.events;
        events.retain(|event| event.topic.as_ref().is_some_and(is_visible));
        history.losses.clear();
    }
    Ok(())
}
