//! What the requests about configs, ACLs and topics share: their route, and their result for each
//! resource. A resource that the response omits is an error.

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::{ErrorCode, Request, Str};

use crate::{ClientError, Cluster, Handle};

/// The most resources in one request. Only requests that go on after a rejected resource split
/// their resources. For the others, the caller decides whether to send more.
pub const RESOURCES_PER_REQUEST_MAX: usize = 500;

/// Chooses the broker for a request, and whether to repeat the request.
#[expect(async_fn_in_trait, reason = "callers know the implementing type")]
pub trait Route {
    /// The error of a request that has failed.
    type Error;

    /// Sends a request in the highest version that both sides support.
    async fn send<R: Request>(&self, request: &R) -> Result<R::Response, Self::Error>;
}

impl Route for Handle {
    type Error = ClientError;

    async fn send<R: Request>(&self, request: &R) -> crate::Result<R::Response> {
        self.call(request).await
    }
}

impl Route for Cluster {
    type Error = ClientError;

    async fn send<R: Request>(&self, request: &R) -> crate::Result<R::Response> {
        self.call_any(request).await
    }
}

/// The route of [`Cluster::ask_any`], which repeats a request after a lost connection.
#[derive(Clone, Copy)]
pub struct Repeating<'a>(pub &'a Cluster);

impl Route for Repeating<'_> {
    type Error = ClientError;

    async fn send<R: Request>(&self, request: &R) -> crate::Result<R::Response> {
        self.0.ask_any(request, R::VERSIONS).await
    }
}

/// The error of one resource.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    /// The broker has rejected the resource.
    #[error("{}", code.name())]
    Rejected {
        /// Never `NONE`.
        code: ErrorCode,
        /// The broker's message, of any length.
        message: Option<Str>,
    },
    /// The response has no result for the resource.
    #[error("the response has no result for it")]
    Omitted,
}

impl ResourceError {
    /// The error code, if the broker has rejected the resource.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ResourceError::Rejected { code, .. } => Some(*code),
            ResourceError::Omitted => None,
        }
    }
}

/// The result of one resource.
pub type ResourceResult<T> = Result<T, ResourceError>;

/// The result for each distinct name of a request, in the order of the request.
pub type PerResource<T> = Vec<(Str, ResourceResult<T>)>;

/// Whether the broker has rejected a resource with `code`.
pub fn has_code<T>(result: &ResourceResult<T>, code: ErrorCode) -> bool {
    result
        .as_ref()
        .is_err_and(|error| error.code() == Some(code))
}

/// `value`, unless `code` is an error.
pub(super) fn result<T>(code: i16, message: Option<Str>, value: T) -> ResourceResult<T> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(value),
        code => Err(ResourceError::Rejected { code, message }),
    }
}

/// Matches the `results` of a response with the requested `names`. Of several results for one
/// name, an error counts.
pub(super) fn by_name<'a, T>(
    names: impl IntoIterator<Item = &'a Str>,
    results: impl IntoIterator<Item = (Str, ResourceResult<T>)>,
) -> PerResource<T> {
    let mut found = BTreeMap::new();
    for (name, result) in results {
        if !matches!(found.get(&name), Some(Err(_))) {
            found.insert(name, result);
        }
    }
    let mut seen = BTreeSet::new();
    let distinct = names.into_iter().filter(|name| seen.insert(*name));
    let with_result = |name: &Str| {
        let result = found.remove(name).unwrap_or(Err(ResourceError::Omitted));
        (name.clone(), result)
    };
    distinct.map(with_result).collect()
}

/// Matches `results` with `count` requested resources by their position.
pub(super) fn by_position<T>(
    count: usize,
    results: impl IntoIterator<Item = ResourceResult<T>>,
) -> Vec<ResourceResult<T>> {
    let mut results = Vec::from_iter(results);
    // With too many results, no position can be trusted.
    if results.len() > count {
        results.clear();
    }
    results.resize_with(count, || Err(ResourceError::Omitted));
    results
}

#[cfg(test)]
mod tests {
    use super::ResourceError::Omitted;
    use super::*;

    #[test]
    fn a_resource_that_the_response_omits_is_an_error() {
        let rejected = result(ErrorCode::INVALID_REQUEST.0, None, 0);
        let names = ["b", "missing", "a", "twice", "twice"].map(Str::from);
        let response = [
            ("a", Ok(1)),
            ("twice", rejected.clone()),
            ("twice", Ok(2)),
            ("unrequested", Ok(3)),
            ("b", Ok(4)),
        ];
        let expected = [
            ("b", Ok(4)),
            ("missing", Err(Omitted)),
            ("a", Ok(1)),
            ("twice", rejected),
        ];
        let named = |(name, result): (&str, ResourceResult<i32>)| (Str::from(name), result);
        assert_eq!(by_name(&names, response.map(named)), expected.map(named));

        assert_eq!(by_position(2, [Ok(1), Ok(2)]), [Ok(1), Ok(2)]);
        assert_eq!(by_position(2, [Ok(1)]), [Ok(1), Err(Omitted)]);
        assert_eq!(by_position(1, [Ok(1), Ok(2)]), [Err(Omitted)]);
    }
}
