//! The outcome of add, remove, pause and resume for each topic, read from the responses of the
//! requests that change the topics of a mirror. Pure.
//!
//! Not here: which topics a request names, and what is printed about the results.

use tarn_wire::ProtocolRevision::April2026;
use tarn_wire::Str;

use crate::error::AdminError;
use crate::error_codes;

/// The outcome for one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicResult {
    /// The topic.
    pub topic: String,
    /// `None`: the topic was changed.
    pub error: Option<String>,
}

/// The results in a response. All these responses have the same fields and a type each.
macro_rules! topic_results {
    ( $mirror:expr, $response:expr) => {{
        let response = $response;
        let topics = response.topics.into_iter();
        $crate::topic_results::from_response(
            $mirror,
            (response.error_code, response.error_message.as_ref()),
            topics.map(|t| (t.name.to_string(), t.error_code, t.error_message)),
        )
    }};
}
pub(crate) use topic_results;

/// Turns the fields of a response into results. The error of the whole request, `overall`, counts
/// only when no topic has one: Tarn repeats the first topic's error there.
pub(crate) fn from_response(
    mirror: &str,
    overall: (i16, Option<&Str>),
    topics: impl Iterator<Item = (String, i16, Option<Str>)>,
) -> Result<Vec<TopicResult>, AdminError> {
    let results: Vec<TopicResult> = topics
        .map(|(topic, code, text)| TopicResult {
            topic,
            error: (code != 0).then(|| error_codes::topic_text(April2026, code, text.as_ref())),
        })
        .collect();
    let (code, text) = overall;
    if code == 0 || results.iter().any(|result| result.error.is_some()) {
        return Ok(results);
    }
    Err(match error_codes::is_unknown_mirror_code(April2026, code) {
        true => AdminError::UnknownMirror(mirror.into()),
        false => error_codes::rejection(April2026, code, text),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(
        overall: i16,
        topics: [(&str, i16); 2],
    ) -> Result<Vec<(String, Option<String>)>, String> {
        let topics = topics.map(|(name, code)| (name.to_owned(), code, Some(Str::from("no"))));
        let overall = (overall, None);
        from_response("m", overall, topics.into_iter())
            .map(|results| results.into_iter().map(|r| (r.topic, r.error)).collect())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_error_of_the_request_counts_only_when_no_topic_has_one() {
        let (done, rejected) = (("a".to_owned(), None), ("b".to_owned(), Some("no".into())));
        assert_eq!(
            results(137, [("a", 0), ("b", 137)]),
            Ok(vec![done, rejected])
        );
        assert_eq!(
            results(136, [("a", 0), ("b", 0)]),
            Err("Mirror 'm' not found".into())
        );
    }
}
