//! Answers in the caller's revision. The only place where symbolic errors become numbers and states
//! become names.

use tarn_mirror_control::commands::{BumpRefusal, TopicResult};
use tarn_mirror_control::error::MirrorError;
use tarn_wire::messages::{
    bump_leader_epochs_response as april_bump, july_bump_leader_epochs_response as july_bump,
};
use tarn_wire::{
    ApiKey, ErrorCode, Frame, ProtocolRevision, Str, WireError, answer_frame, encode_body,
    messages as m,
};

use super::requests::VERSION;

/// An answer that is ready to be written.
#[derive(Clone, Debug, PartialEq)]
pub struct MirrorReply {
    key: ApiKey,
    body: Body,
}

macro_rules! bodies {
    ($($name:ident,)*) => {
        /// The message inside, by revision.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs)]
        pub enum Body {
            $($name(m::$name),)*
        }

        $(impl From<m::$name> for Body {
            fn from(message: m::$name) -> Body {
                Body::$name(message)
            }
        })*

        impl MirrorReply {
            /// The whole response with length and header. One that cannot be encoded tells `code`
            /// instead, and the reason comes along. Errors: not even that can be encoded.
            pub fn frame(
                &self,
                correlation_id: i32,
                code: ErrorCode,
            ) -> Result<(Frame, Option<WireError>), WireError> {
                match &self.body {
                    $(Body::$name(message) => {
                        answer_frame(self.key, correlation_id, VERSION, message, code)
                    })*
                }
            }

            /// Calls `found` with each error that it tells.
            pub fn each_error(&self, found: &mut impl FnMut(ErrorCode)) {
                match &self.body {
                    $(Body::$name(message) => tarn_wire::ErrorForm::each_error(message, found),)*
                }
            }

            /// The body alone.
            pub fn bytes(&self) -> Result<Frame, WireError> {
                match &self.body {
                    $(Body::$name(message) => encode_body(message, VERSION),)*
                }
            }
        }
    };
}

bodies! {
    CreateMirrorResponse,
    AddTopicsToMirrorResponse,
    RemoveTopicsFromMirrorResponse,
    PauseMirrorTopicsResponse,
    ResumeMirrorTopicsResponse,
    StartMirrorTopicsResponse,
    StopMirrorTopicsResponse,
    JulyPauseMirrorTopicsResponse,
    JulyResumeMirrorTopicsResponse,
    ListMirrorsResponse,
    ListClusterMirrorsResponse,
    DescribeMirrorsResponse,
    DescribeClusterMirrorsResponse,
    ReadMirrorStatesResponse,
    JulyReadMirrorStatesResponse,
    WriteMirrorStatesResponse,
    JulyWriteMirrorStatesResponse,
    DeleteMirrorResponse,
    DeleteClusterMirrorResponse,
    BumpLeaderEpochsResponse,
    JulyBumpLeaderEpochsResponse,
}

impl MirrorReply {
    pub(super) fn new(key: ApiKey, body: impl Into<Body>) -> MirrorReply {
        MirrorReply {
            key,
            body: body.into(),
        }
    }

    /// The message inside.
    pub fn body(&self) -> &Body {
        &self.body
    }
}

/// Code and text at the top of an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Top {
    pub(super) code: i16,
    pub(super) message: Option<Str>,
}

impl Top {
    pub(super) fn of(error: Option<&MirrorError>, revision: ProtocolRevision) -> Top {
        match error {
            None => Top::default(),
            Some(error) => Top {
                code: error.code(revision),
                message: Some(Str::from(error.to_string())),
            },
        }
    }
}

macro_rules! error_answer {
    ($response:ident, $key:expr, $top:expr) => {
        MirrorReply::new(
            $key,
            m::$response {
                error_code: $top.code,
                error_message: $top.message,
                ..Default::default()
            },
        )
    };
}

/// The answer of a request that failed as a whole (or could not even be read).
pub(super) fn refusal(key: ApiKey, revision: ProtocolRevision, error: &MirrorError) -> MirrorReply {
    let top = Top::of(Some(error), revision);
    let july = revision == ProtocolRevision::July2026;
    match key {
        ApiKey::LIST_MIRRORS if july => error_answer!(ListClusterMirrorsResponse, key, top),
        ApiKey::LIST_MIRRORS => error_answer!(ListMirrorsResponse, key, top),
        ApiKey::DESCRIBE_MIRRORS if july => error_answer!(DescribeClusterMirrorsResponse, key, top),
        ApiKey::DESCRIBE_MIRRORS => error_answer!(DescribeMirrorsResponse, key, top),
        ApiKey::READ_MIRROR_STATES if july => error_answer!(JulyReadMirrorStatesResponse, key, top),
        ApiKey::READ_MIRROR_STATES => error_answer!(ReadMirrorStatesResponse, key, top),
        ApiKey::WRITE_MIRROR_STATES if july => {
            error_answer!(JulyWriteMirrorStatesResponse, key, top)
        }
        ApiKey::WRITE_MIRROR_STATES => error_answer!(WriteMirrorStatesResponse, key, top),
        ApiKey::CREATE_MIRROR | ApiKey::DELETE_MIRROR | ApiKey::BUMP_LEADER_EPOCHS => {
            plain(key, revision, Some(error))
        }
        _ => topics(key, revision, &Str::EMPTY, Some(error), &[]),
    }
}

/// Answers 105: nothing but a result when all went well, and otherwise each refused partition with
/// its reason. The top-level code is an error of the whole, or the first refusal when nothing else
/// was asked.
pub(super) fn bumped(
    revision: ProtocolRevision,
    outcome: Result<(Vec<BumpRefusal>, usize), MirrorError>,
) -> MirrorReply {
    let key = ApiKey::BUMP_LEADER_EPOCHS;
    let refused = match outcome {
        Ok((refused, _)) if refused.is_empty() => return plain(key, revision, None),
        Ok((refused, asked)) => (refused, asked),
        Err(error) => return plain(key, revision, Some(&error)),
    };
    let (refused, asked) = refused;
    let whole = refused.first().filter(|_| refused.len() == asked);
    let top = Top::of(whole.map(|r| &r.error), revision);
    if revision == ProtocolRevision::April2026 {
        let topic = |r: &BumpRefusal| april_bump::BumpTopicResult {
            topic_name: r.topic.clone(),
            partitions: vec![april_bump::BumpPartitionResult {
                partition_index: r.partition,
                error_code: r.error.code(revision),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = m::BumpLeaderEpochsResponse {
            error_code: top.code,
            topics: refused.iter().map(topic).collect(),
            ..Default::default()
        };
        return MirrorReply::new(key, response);
    }
    let topic = |r: &BumpRefusal| july_bump::BumpTopicResult {
        topic_name: r.topic.clone(),
        partitions: vec![july_bump::BumpPartitionResult {
            partition_index: r.partition,
            error_code: r.error.code(revision),
            error_message: Some(Str::from(r.error.to_string())),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = m::JulyBumpLeaderEpochsResponse {
        error_code: top.code,
        error_message: top.message,
        topics: refused.iter().map(topic).collect(),
        ..Default::default()
    };
    MirrorReply::new(key, response)
}

/// Answers that have nothing but a result: 94, 104, 105.
pub(super) fn plain(
    key: ApiKey,
    revision: ProtocolRevision,
    error: Option<&MirrorError>,
) -> MirrorReply {
    let Top { code, message } = Top::of(error, revision);
    match (key, revision) {
        (ApiKey::CREATE_MIRROR, _) => MirrorReply::new(
            key,
            m::CreateMirrorResponse {
                error_code: code,
                error_message: message,
                ..Default::default()
            },
        ),
        (ApiKey::DELETE_MIRROR, ProtocolRevision::April2026) => MirrorReply::new(
            key,
            m::DeleteMirrorResponse {
                error_code: code,
                error_message: message,
                ..Default::default()
            },
        ),
        (ApiKey::DELETE_MIRROR, _) => MirrorReply::new(
            key,
            m::DeleteClusterMirrorResponse {
                error_code: code,
                error_message: message,
                ..Default::default()
            },
        ),
        (_, ProtocolRevision::April2026) => MirrorReply::new(
            key,
            m::BumpLeaderEpochsResponse {
                error_code: code,
                ..Default::default()
            },
        ),
        _ => MirrorReply::new(
            key,
            m::JulyBumpLeaderEpochsResponse {
                error_code: code,
                error_message: message,
                ..Default::default()
            },
        ),
    }
}

/// A response with results per topic, of the schema module beside it.
macro_rules! topic_answer {
    ($response:ident, $module:ident, $with:expr $(, $mirror:expr)?) => {{
        let With { key, revision, top, results } = $with;
        let topics = results
            .iter()
            .map(|t| {
                let top = Top::of(t.error.as_ref(), revision);
                m::$module::MirrorTopicResult {
                    name: t.name.clone(),
                    error_code: top.code,
                    error_message: top.message,
                    ..Default::default()
                }
            })
            .collect();
        MirrorReply::new(
            key,
            m::$response {
                error_code: top.code,
                error_message: top.message,
                topics,
                $(mirror_name: $mirror.clone(),)?
                ..Default::default()
            },
        )
    }};
}

/// What every answer with topics is made of.
struct With<'a> {
    key: ApiKey,
    revision: ProtocolRevision,
    top: Top,
    results: &'a [TopicResult],
}

/// Answers with a result per topic: 95, 96, 102, 103. The top-level code is the error of the whole,
/// or one of the topics' when none of them succeeded. The prototype's tools look only there, and
/// also name unrelated topics when they remove, pause or resume by a pattern.
pub(super) fn topics(
    key: ApiKey,
    revision: ProtocolRevision,
    mirror: &Str,
    error: Option<&MirrorError>,
    results: &[TopicResult],
) -> MirrorReply {
    let common = error.cloned().or_else(|| common_error(results));
    let top = Top::of(common.as_ref(), revision);
    let with = With {
        key,
        revision,
        top,
        results,
    };
    in_revision(with, mirror)
}

/// The response to an add of named topics. The prototype's tools send it, and read only the
/// top-level error, so any rejected topic sets that error. Tarn's tools send patterns instead.
pub(super) fn added_by_name(
    revision: ProtocolRevision,
    mirror: &Str,
    results: &[TopicResult],
) -> MirrorReply {
    let key = ApiKey::ADD_TOPICS_TO_MIRROR;
    let added = results.iter().filter(|it| it.error.is_none()).count();
    let first_rejected = results
        .iter()
        .find_map(|it| Some((&it.name, it.error.as_ref()?)));
    let Some((topic, error)) = first_rejected.filter(|_| added > 0) else {
        return topics(key, revision, mirror, None, results);
    };
    let message = format!(
        "Only {added} of {} topics were added. The first rejected topic is '{topic}': {error}",
        results.len()
    );
    let top = Top {
        code: error.code(revision),
        message: Some(Str::from(message)),
    };
    let with = With {
        key,
        revision,
        top,
        results,
    };
    in_revision(with, mirror)
}

fn in_revision(with: With<'_>, mirror: &Str) -> MirrorReply {
    if with.revision == ProtocolRevision::April2026 {
        april_topics(with, mirror)
    } else {
        july_topics(with)
    }
}

/// What a request says as a whole whose topics all failed: the first error that is about a topic of
/// a mirror. A pattern over all topics of the cluster names ordinary ones too, and "unknown mirror"
/// would be wrong about the mirror.
fn common_error(results: &[TopicResult]) -> Option<MirrorError> {
    let errors: Option<Vec<&MirrorError>> = results.iter().map(|t| t.error.as_ref()).collect();
    let errors = errors?;
    let about_a_member = errors
        .iter()
        .find(|e| !matches!(e, MirrorError::TopicInNoMirror(_)));
    match about_a_member.or(errors.first())? {
        MirrorError::TopicInNoMirror(_) => errors
            .first()
            .map(|e| MirrorError::TopicNotInMirror(e.to_string())),
        error => Some((*error).clone()),
    }
}

fn april_topics(with: With<'_>, mirror: &Str) -> MirrorReply {
    match with.key {
        ApiKey::REMOVE_TOPICS_FROM_MIRROR => topic_answer!(
            RemoveTopicsFromMirrorResponse,
            remove_topics_from_mirror_response,
            with,
            mirror
        ),
        ApiKey::PAUSE_MIRROR_TOPICS => {
            topic_answer!(
                PauseMirrorTopicsResponse,
                pause_mirror_topics_response,
                with,
                mirror
            )
        }
        ApiKey::RESUME_MIRROR_TOPICS => {
            topic_answer!(
                ResumeMirrorTopicsResponse,
                resume_mirror_topics_response,
                with,
                mirror
            )
        }
        _ => topic_answer!(
            AddTopicsToMirrorResponse,
            add_topics_to_mirror_response,
            with,
            mirror
        ),
    }
}

fn july_topics(with: With<'_>) -> MirrorReply {
    match with.key {
        ApiKey::REMOVE_TOPICS_FROM_MIRROR => {
            topic_answer!(StopMirrorTopicsResponse, stop_mirror_topics_response, with)
        }
        ApiKey::PAUSE_MIRROR_TOPICS => {
            topic_answer!(
                JulyPauseMirrorTopicsResponse,
                july_pause_mirror_topics_response,
                with
            )
        }
        ApiKey::RESUME_MIRROR_TOPICS => {
            topic_answer!(
                JulyResumeMirrorTopicsResponse,
                july_resume_mirror_topics_response,
                with
            )
        }
        _ => topic_answer!(
            StartMirrorTopicsResponse,
            start_mirror_topics_response,
            with
        ),
    }
}
