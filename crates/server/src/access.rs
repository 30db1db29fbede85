//! Which rights a request needs. Each row of `dispatch/routes.rs` names a gate of this module. A
//! gate runs before the handler, unless the caller has all rights: it refuses the request, or takes
//! the forbidden parts out of it. So a handler never sees them, and nothing of them reaches the
//! controller or tells whether they exist.
//!
//! Not here: what ACLs allow (`tarn_security::acl`), the rights for mirrors (`tarn_mirror`), and
//! the few handlers that get the rights themselves because they find their resources as they go.

pub(crate) mod audit;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod consumer_groups;
pub(crate) mod groups;
pub(crate) mod share_groups;
pub(crate) mod streams_groups;
pub(crate) mod topics;
pub(crate) mod transactions;

use tarn_security::acl::{Operation, Resource, Rights};
use tarn_wire::{ErrorCode, Request, Str, Uuid};

use crate::dispatch::Call;
use crate::node::Node;

/// A field of authorised operations that was not asked for.
pub(crate) const OPERATIONS_OMITTED: i32 = i32::MIN;

/// What a gate decides by.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(crate) node: &'a Node,
    pub(crate) call: &'a Call,
    pub(crate) rights: &'a Rights,
}

/// What a gate decides about a request whose response is a `T`.
pub(crate) enum Verdict<T> {
    /// The handler answers.
    Pass,
    /// The handler answers what is left; then this adds refusals, or filters a list.
    Amend(Box<dyn FnOnce(&mut T) + Send>),
    /// This is the answer.
    Refuse(T),
}

impl<T: Default + 'static> Verdict<T> {
    fn amend(change: impl FnOnce(&mut T) + Send + 'static) -> Self {
        Verdict::Amend(Box::new(change))
    }

    fn whole(allowed: bool, refusal: impl FnOnce() -> T) -> Self {
        match allowed {
            true => Verdict::Pass,
            false => Verdict::Refuse(refusal()),
        }
    }

    /// For a request that is a list of `parts`: those that have a `refusal` are taken out, and
    /// their refusals join the `results` of the answer.
    fn each<P, A: Send + 'static>(
        parts: &mut Vec<P>,
        refusal: impl FnMut(&P) -> Option<A>,
        results: fn(&mut T) -> &mut Vec<A>,
    ) -> Self {
        let refused = take_refused(parts, refusal);
        if refused.is_empty() {
            return Verdict::Pass;
        }
        if parts.is_empty() {
            let mut response = T::default();
            *results(&mut response) = refused;
            return Verdict::Refuse(response);
        }
        Verdict::amend(move |response| results(response).extend(refused))
    }

    /// Also changes what the handler answers, before refusals are added.
    fn and(self, change: impl FnOnce(&mut T) + Send + 'static) -> Self {
        match self {
            Verdict::Pass => Verdict::amend(change),
            Verdict::Amend(add) => Verdict::amend(|response| {
                change(response);
                add(response);
            }),
            refused => refused,
        }
    }
}

/// Takes the parts that have a refusal out of a list, and gives the refusals.
fn take_refused<P, A>(parts: &mut Vec<P>, mut refusal: impl FnMut(&P) -> Option<A>) -> Vec<A> {
    let mut refused = Vec::new();
    parts.retain(|part| refusal(part).map(|it| refused.push(it)).is_none());
    refused
}

/// Asks a gate. Nothing is computed for a caller who has all rights.
pub(crate) fn decide<R, T>(
    node: &Node,
    call: &Call,
    request: &mut R,
    gate: fn(Access<'_>, &mut R) -> Verdict<T>,
) -> Verdict<T> {
    match &node.rights(call) {
        rights if rights.are_all() => Verdict::Pass,
        rights => gate(Access { node, call, rights }, request),
    }
}

/// The gate of an API that needs no right.
pub(crate) fn anybody<R: Request>(_: Access<'_>, _: &mut R) -> Verdict<R::Response> {
    Verdict::Pass
}

/// How a request names a topic.
#[derive(Clone, Copy)]
pub(crate) enum Named<'a> {
    Name(&'a str),
    Id(&'a Uuid),
}

impl<'a> Named<'a> {
    /// Of a message that has both fields, one in each version.
    pub(crate) fn either(by_id: bool, name: &'a str, id: &'a Uuid) -> Self {
        match by_id {
            true => Named::Id(id),
            false => Named::Name(name),
        }
    }
}

impl Access<'_> {
    /// The error for a topic on which the operation is not allowed. An unknown id is refused here
    /// too: the handler might know it a moment later.
    #[inline]
    pub(crate) fn topic_refusal(self, operation: Operation, topic: Named<'_>) -> Option<ErrorCode> {
        if self.rights.are_all() {
            return None;
        }
        let check = |name: &str| self.rights.check(operation, Resource::topic(name));
        let allowed = match topic {
            Named::Name(name) => check(name),
            Named::Id(id) => match self.node.image().topic_by_id(id) {
                Some(topic) => check(&topic.name),
                None => return Some(ErrorCode::UNKNOWN_TOPIC_ID),
            },
        };
        (!allowed).then_some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    }
}

/// Whether a topic of this name may be created.
pub(crate) fn check_creation(rights: &Rights, name: &str) -> bool {
    rights.may(Operation::Create, Resource::CLUSTER)
        || rights.check(Operation::Create, Resource::topic(name))
}

/// The authorised operations of the cluster: none for who may not describe it.
pub(crate) fn cluster_operations(rights: &Rights, asked: bool) -> i32 {
    match asked {
        false => OPERATIONS_OMITTED,
        true if !rights.may(Operation::Describe, Resource::CLUSTER) => 0,
        true => rights.operations(Resource::CLUSTER),
    }
}

/// The text of a refusal. It has no name in it, so that it costs no more than the request did.
fn lacks(operation: Operation, resource: Resource<'_>) -> Option<Str> {
    let kind = resource.kind;
    Some(format!("not authorized: this needs {operation} on the {kind}").into())
}
