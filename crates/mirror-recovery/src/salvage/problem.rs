//! Why the salvage of a partition is incomplete.

use tarn_client::ClientError;
use tarn_mirror_model::salvage::ProblemKind;
use tarn_mirror_source::seam::SourceError;
use tarn_mirror_source::source::{is_denial, source_error};
use tarn_records::RecordsError;
use tarn_wire::ErrorCode;
use tarn_wire::messages::salvage_mirror_topics_response::SalvageProblem;

#[derive(Debug)]
pub(super) struct Problem {
    kind: ProblemKind,
    text: String,
}

pub(super) type Result<T> = std::result::Result<T, Problem>;

impl Problem {
    fn new(kind: ProblemKind, text: impl ToString) -> Problem {
        let text = text.to_string();
        Problem { kind, text }
    }

    pub(super) fn retriable(text: impl ToString) -> Problem {
        Problem::new(ProblemKind::Retriable, text)
    }

    pub(super) fn failed(text: impl ToString) -> Problem {
        Problem::new(ProblemKind::Failed, text)
    }

    pub(super) fn open(text: impl ToString) -> Problem {
        Problem::new(ProblemKind::OpenTransaction, text)
    }

    pub(super) fn removed(text: impl ToString) -> Problem {
        Problem::new(ProblemKind::Removed, text)
    }
}

impl From<ErrorCode> for Problem {
    fn from(code: ErrorCode) -> Problem {
        match is_denial(code) {
            true => Problem::failed("the mirror lacks READ on the topic at the source"),
            false => Problem::retriable(format!("the source responded with {}", code.name())),
        }
    }
}

impl From<SourceError> for Problem {
    fn from(error: SourceError) -> Problem {
        match error {
            SourceError::Denied(_) | SourceError::Unsupported(_) => Problem::failed(error),
            SourceError::Unreachable(_) | SourceError::Other(_) => Problem::retriable(error),
        }
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Problem {
        source_error(&error).into()
    }
}

impl From<RecordsError> for Problem {
    fn from(error: RecordsError) -> Problem {
        Problem::failed(format!("a batch of the source cannot be read: {error}"))
    }
}

impl From<Problem> for SalvageProblem {
    fn from(problem: Problem) -> SalvageProblem {
        SalvageProblem {
            kind: problem.kind as i8,
            text: problem.text.into(),
            ..Default::default()
        }
    }
}
