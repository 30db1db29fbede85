//! Requests of every revision become one type here, by strict decoding
//! (docs/development/mirror-protocol.md §3); `April` and `July` are the revisions of April 2026 and
//! July 2026. One table says which forms there are and what each proves about its sender; not here:
//! what is done with the proof.

use bytes::Bytes;
use tarn_mirror_control::commands::standby::Move;
use tarn_mirror_control::commands::{AddTopic, AddTopics, Change, ChangeTopics};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::revision::RevisionSetting;
use tarn_mirror_model::config::SOURCE_CLUSTER_ID;
use tarn_wire::{ApiKey, Message, ProtocolRevision, Reader, Str, Uuid, messages as m};

/// All mirror bodies are version 0.
pub(super) const VERSION: i16 = 0;

/// A request, whatever its revision. Create holds secrets, so only tests can print one.
#[derive(Clone, PartialEq)]
#[cfg_attr(test, derive(Debug))]
pub(super) enum MirrorRequest {
    /// 94.
    Create {
        /// Name asked for.
        mirror: Str,
        /// Keys and values.
        configs: Vec<(Str, Option<Str>)>,
        /// Store it although the source cannot be reached.
        allow_unreachable: bool,
        /// If set, nothing is stored, and these topics are checked too.
        validation: Option<Vec<Str>>,
    },
    /// 95.
    Add(AddTopics),
    /// 96, 102, 103.
    Change(ChangeTopics),
    /// 98.
    List {
        /// Topic names are wanted (July).
        names: bool,
    },
    /// 99.
    Describe {
        /// Mirrors asked for; empty = all.
        mirrors: Vec<Str>,
        /// The authorised operations are wanted (July).
        operations: bool,
        /// The asking cluster, for look-ups.
        cluster_id: Option<Str>,
        /// Partitions whose last mirror epoch is wanted.
        lookups: Vec<(Uuid, Vec<i32>)>,
        /// Only the look-ups are wanted, not the mirrors.
        lookups_only: bool,
        /// Another broker asks for what this one leads, to put it beside what others lead.
        led_here_only: bool,
    },
    /// 100.
    ReadStates(m::ReadMirrorStatesRequest),
    /// 101.
    WriteStates(m::WriteMirrorStatesRequest),
    /// 104.
    Delete {
        /// The mirror.
        mirror: Str,
        /// Metadata offset up to which the caller has checked the topics; `None` = it has not.
        state_validation_offset: Option<i64>,
    },
    /// 105.
    Bump(m::BumpLeaderEpochsRequest),
}

impl MirrorRequest {
    /// The mirrors that a client's request needs to exist.
    pub(super) fn named_mirrors(&self) -> &[Str] {
        match self {
            MirrorRequest::Add(AddTopics { mirror, .. })
            | MirrorRequest::Change(ChangeTopics { mirror, .. }) => std::slice::from_ref(mirror),
            MirrorRequest::Describe {
                mirrors,
                led_here_only: false,
                ..
            } => mirrors,
            _ => &[],
        }
    }

    /// Whether it carries what only another Tarn broker sends.
    pub(super) fn is_from_broker_of_ours(&self) -> bool {
        match self {
            MirrorRequest::ReadStates(r) => r.topics.iter().any(|t| !t.topic_id.is_zero()),
            MirrorRequest::WriteStates(r) => r.topics.iter().any(|t| !t.topic_id.is_zero()),
            MirrorRequest::Describe { led_here_only, .. } => *led_here_only,
            _ => false,
        }
    }
}

/// Most elements in the lists of one request: as the other requests have it by default
/// (`request.max.elements`).
const ELEMENTS_MAX: usize = 100_000;

fn strict<M: Message>(body: &Bytes) -> Option<M> {
    let mut reader = Reader::with_elements_max(body.clone(), ELEMENTS_MAX);
    let message = M::decode(&mut reader, VERSION).ok()?;
    (reader.remaining() == 0).then_some(message)
}

/// Who sends a form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Senders {
    /// One revision only: the form alone is the proof.
    Only(ProtocolRevision),
    /// Every revision: at most what is inside tells.
    All,
}

/// One row: a body that is accepted under a key.
struct Form {
    key: ApiKey,
    senders: Senders,
    read: fn(&Bytes) -> Option<MirrorRequest>,
    /// What the content of a form of [`Senders::All`] tells.
    tells: fn(&MirrorRequest) -> Option<ProtocolRevision>,
}

/// A request, and the revision it proves.
#[derive(Clone, PartialEq)]
#[cfg_attr(test, derive(Debug))]
pub(super) struct Parsed {
    /// The request.
    pub request: MirrorRequest,
    /// What it proves.
    pub proof: Proof,
}

/// How much a request tells about its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// Nothing.
    Nothing,
    /// What is inside makes one revision likely; a connection that has proven another one is
    /// believed.
    Content(ProtocolRevision),
    /// Only this revision sends it.
    Form(ProtocolRevision),
}

const fn only(
    revision: ProtocolRevision,
    key: ApiKey,
    read: fn(&Bytes) -> Option<MirrorRequest>,
) -> Form {
    Form {
        key,
        senders: Senders::Only(revision),
        read,
        tells: nothing,
    }
}

const fn all(
    key: ApiKey,
    read: fn(&Bytes) -> Option<MirrorRequest>,
    tells: fn(&MirrorRequest) -> Option<ProtocolRevision>,
) -> Form {
    Form {
        key,
        senders: Senders::All,
        read,
        tells,
    }
}

/// What is accepted, and what each form proves. Tried from top to bottom: the first that decodes to
/// the last byte is it.
static FORMS: &[Form] = {
    use ProtocolRevision::{April2026, July2026};
    &[
        all(
            ApiKey::CREATE_MIRROR,
            |b| strict(b).map(create),
            create_tells,
        ),
        only(April2026, ApiKey::ADD_TOPICS_TO_MIRROR, |b| {
            strict(b).map(april_add)
        }),
        only(July2026, ApiKey::ADD_TOPICS_TO_MIRROR, |b| {
            strict(b).map(july_start)
        }),
        only(April2026, ApiKey::REMOVE_TOPICS_FROM_MIRROR, |b| {
            strict(b).map(april_remove)
        }),
        only(July2026, ApiKey::REMOVE_TOPICS_FROM_MIRROR, |b| {
            strict(b).map(july_stop)
        }),
        only(April2026, ApiKey::LIST_MIRRORS, |b| {
            strict::<m::ListMirrorsRequest>(b).map(|_| MirrorRequest::List { names: false })
        }),
        only(July2026, ApiKey::LIST_MIRRORS, |b| {
            strict::<m::ListClusterMirrorsRequest>(b).map(|r| MirrorRequest::List {
                names: r.include_topic_names,
            })
        }),
        all(ApiKey::DESCRIBE_MIRRORS, describe, describe_tells),
        all(
            ApiKey::READ_MIRROR_STATES,
            |b| strict(b).map(MirrorRequest::ReadStates),
            nothing,
        ),
        all(
            ApiKey::WRITE_MIRROR_STATES,
            |b| strict(b).map(MirrorRequest::WriteStates),
            nothing,
        ),
        only(April2026, ApiKey::PAUSE_MIRROR_TOPICS, |b| {
            strict(b).map(april_pause)
        }),
        only(July2026, ApiKey::PAUSE_MIRROR_TOPICS, |b| {
            strict(b).map(july_pause)
        }),
        only(April2026, ApiKey::RESUME_MIRROR_TOPICS, |b| {
            strict(b).map(april_resume)
        }),
        only(July2026, ApiKey::RESUME_MIRROR_TOPICS, |b| {
            strict(b).map(july_resume)
        }),
        only(April2026, ApiKey::DELETE_MIRROR, |b| {
            strict(b).map(april_delete)
        }),
        only(July2026, ApiKey::DELETE_MIRROR, |b| {
            strict(b).map(july_delete)
        }),
        all(
            ApiKey::BUMP_LEADER_EPOCHS,
            |b| strict(b).map(MirrorRequest::Bump),
            nothing,
        ),
    ]
};

impl Form {
    fn is_accepted(&self, configured: RevisionSetting) -> bool {
        match (configured, self.senders) {
            (RevisionSetting::Auto, _) | (_, Senders::All) => true,
            (RevisionSetting::Only(accepted), Senders::Only(revision)) => revision == accepted,
        }
    }

    fn proof(&self, request: &MirrorRequest) -> Proof {
        match self.senders {
            Senders::Only(revision) => Proof::Form(revision),
            Senders::All => (self.tells)(request).map_or(Proof::Nothing, |d| {
                // A look-up can be answered in no other form.
                match request {
                    MirrorRequest::Describe { .. } => Proof::Form(d),
                    _ => Proof::Content(d),
                }
            }),
        }
    }
}

/// Reads a body. `Err` is always an invalid request: the body fits no form that is accepted here.
pub(super) fn parse(
    key: ApiKey,
    body: &Bytes,
    configured: RevisionSetting,
) -> Result<Parsed, MirrorError> {
    let forms = FORMS
        .iter()
        .filter(|f| f.key == key && f.is_accepted(configured));
    for form in forms {
        if let Some(request) = (form.read)(body) {
            let proof = form.proof(&request);
            return Ok(Parsed { request, proof });
        }
    }
    Err(MirrorError::InvalidRequest(format!(
        "the body is not a {} request in any known format",
        key.name()
    )))
}

/// Keys that brokers send to each other and nobody else sends.
pub(super) fn is_for_brokers(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::READ_MIRROR_STATES | ApiKey::WRITE_MIRROR_STATES | ApiKey::BUMP_LEADER_EPOCHS
    )
}

fn nothing(_: &MirrorRequest) -> Option<ProtocolRevision> {
    None
}

/// July tools ask the source for its id and put it into the definition; April tools send the
/// operator's file as it is.
fn create_tells(request: &MirrorRequest) -> Option<ProtocolRevision> {
    let MirrorRequest::Create { configs, .. } = request else {
        return None;
    };
    configs
        .iter()
        .any(|(key, _)| *key == *SOURCE_CLUSTER_ID)
        .then_some(ProtocolRevision::July2026)
}

/// April callers know no look-up.
fn describe_tells(request: &MirrorRequest) -> Option<ProtocolRevision> {
    let MirrorRequest::Describe {
        cluster_id,
        lookups,
        ..
    } = request
    else {
        return None;
    };
    (cluster_id.is_some() || !lookups.is_empty()).then_some(ProtocolRevision::July2026)
}

/// A metadata offset of a request; −1 = not checked.
fn given_offset(offset: i64) -> Option<i64> {
    (offset >= 0).then_some(offset)
}

fn detached(list: &[Str]) -> Vec<Str> {
    list.iter().map(Str::detach).collect()
}

fn create(r: m::CreateMirrorRequest) -> MirrorRequest {
    let configs = r
        .config
        .iter()
        .map(|c| (c.name.detach(), c.value.as_ref().map(Str::detach)))
        .collect();
    MirrorRequest::Create {
        mirror: r.mirror_name.detach(),
        configs,
        allow_unreachable: r.allow_unreachable,
        validation: r.validate_only.then(|| detached(&r.validate_topics)),
    }
}

fn april_delete(r: m::DeleteMirrorRequest) -> MirrorRequest {
    MirrorRequest::Delete {
        mirror: r.mirror_name.detach(),
        state_validation_offset: None,
    }
}

fn july_delete(r: m::DeleteClusterMirrorRequest) -> MirrorRequest {
    MirrorRequest::Delete {
        mirror: r.mirror_name.detach(),
        state_validation_offset: given_offset(r.state_validation_offset),
    }
}

fn april_add(r: m::AddTopicsToMirrorRequest) -> MirrorRequest {
    let stored = |list: &[Str]| {
        if r.store_patterns {
            detached(list)
        } else {
            Vec::new()
        }
    };
    let topic = |t: &m::add_topics_to_mirror_request::MirrorTopic| AddTopic {
        name: t.topic_name.detach(),
        topic_id: t.topic_id,
        ..AddTopic::default()
    };
    MirrorRequest::Add(AddTopics {
        mirror: r.mirror_name.detach(),
        topics: r.topics.iter().map(topic).collect(),
        patterns: detached(&r.patterns),
        exclude_patterns: detached(&r.exclude_patterns),
        stored_include: stored(&r.patterns),
        stored_exclude: stored(&r.exclude_patterns),
        replication_factor: (r.replication_factor > 0).then_some(r.replication_factor),
        validate_only: r.validate_only,
        ..AddTopics::default()
    })
}

fn july_start(r: m::StartMirrorTopicsRequest) -> MirrorRequest {
    let topic = |t: &m::start_mirror_topics_request::MirrorTopic| AddTopic {
        name: t.topic_name.detach(),
        topic_id: t.topic_id,
        ..AddTopic::default()
    };
    MirrorRequest::Add(AddTopics {
        mirror: r.mirror_name.detach(),
        topics: r.topics.iter().map(topic).collect(),
        stored_include: detached(&r.include_patterns),
        stored_exclude: detached(&r.exclude_patterns),
        store_names: true,
        state_validation_offset: given_offset(r.state_validation_offset),
        ..AddTopics::default()
    })
}

macro_rules! april_change {
    ($name:ident, $message:ident, $change:expr $(, $gap:ident, $is_plain:ident, $ends:ident)?) => {
        fn $name(r: m::$message) -> MirrorRequest {
            MirrorRequest::Change(ChangeTopics {
                $(
                    $gap: Some(r.$gap).filter(|gap| *gap != -1),
                    $is_plain: r.$is_plain || r.$ends,
                    origin: if r.$ends { Move::Automatic } else { Move::Failover },
                )?
                topics: r
                    .topics
                    .iter()
                    .map(|t| (t.topic_name.detach(), t.topic_id))
                    .collect(),
                patterns: detached(&r.patterns),
                all_topics: r.all_topics,
                validate_only: r.validate_only,
                ..ChangeTopics::new(r.mirror_name.detach(), $change)
            })
        }
    };
}

april_change!(
    april_remove,
    RemoveTopicsFromMirrorRequest,
    Change::Remove,
    offset_gap,
    is_plain,
    ends_copy
);
april_change!(april_pause, PauseMirrorTopicsRequest, Change::Pause);
april_change!(april_resume, ResumeMirrorTopicsRequest, Change::Resume);

macro_rules! july_change {
    ($name:ident, $message:ident, $change:expr, $patterns:expr) => {
        fn $name(r: m::$message) -> MirrorRequest {
            let patterns: fn(&m::$message) -> Vec<Str> = $patterns;
            MirrorRequest::Change(ChangeTopics {
                topics: r
                    .topics
                    .iter()
                    .map(|t| (t.topic_name.detach(), Uuid::ZERO))
                    .collect(),
                stored_patterns: patterns(&r),
                state_validation_offset: given_offset(r.state_validation_offset),
                ..ChangeTopics::new(r.mirror_name.detach(), $change)
            })
        }
    };
}

july_change!(july_stop, StopMirrorTopicsRequest, Change::Remove, |r| {
    detached(&r.patterns)
});
july_change!(
    july_pause,
    JulyPauseMirrorTopicsRequest,
    Change::Pause,
    |_| { Vec::new() }
);
july_change!(
    july_resume,
    JulyResumeMirrorTopicsRequest,
    Change::Resume,
    |_| Vec::new()
);

/// 99 has the same untagged fields in both.
fn describe(body: &Bytes) -> Option<MirrorRequest> {
    let r = strict::<m::DescribeClusterMirrorsRequest>(body)?;
    let lookups = r
        .last_mirror_epoch_lookups
        .into_iter()
        .map(|l| (l.topic_id, l.partitions))
        .collect();
    Some(MirrorRequest::Describe {
        mirrors: detached(&r.mirror_names),
        operations: r.include_authorized_operations,
        cluster_id: r.cluster_id.as_ref().map(Str::detach),
        lookups,
        lookups_only: r.lookups_only,
        led_here_only: r.led_here_only,
    })
}

#[cfg(test)]
mod tests;
