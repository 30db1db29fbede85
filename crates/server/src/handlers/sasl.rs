//! SCRAM users, and the requests of a login where none is due. Not here: the login itself, which
//! reads its requests before dispatch sees any (`net/connection/login.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::ScramUsers;
use tarn_wire::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use tarn_wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

/// What a described user takes in an answer beside its name, at most.
const USER_BYTES: usize = 64;

/// SaslHandshake (17) on a listener without SASL, or after a login that has no end.
pub(crate) async fn handshake(
    _node: &Arc<Node>,
    _call: &Call,
    _request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE.0,
        ..SaslHandshakeResponse::default()
    }
}

/// SaslAuthenticate (36) outside of a login.
pub(crate) async fn authenticate(
    _node: &Arc<Node>,
    _call: &Call,
    _request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE.0,
        error_message: Some(Str::from_static(
            "no SASL authentication is in progress on this connection",
        )),
        ..SaslAuthenticateResponse::default()
    }
}

/// DescribeUserScramCredentials (50): mechanisms and iterations, never a salt or a key.
pub(crate) async fn describe_users(
    node: &Arc<Node>,
    call: &Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = node.image();
    let users = image.scram_users();
    let mut asked: BTreeMap<&Str, usize> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *asked.entry(&user.name).or_default() += 1;
    }
    if asked.is_empty() {
        asked.extend(users.names().map(|name| (name, 1)));
    }
    let mut response = DescribeUserScramCredentialsResponse {
        error_message: None,
        ..DescribeUserScramCredentialsResponse::default()
    };
    let described = |(user, times): (&Str, usize)| describe(users, user, times);
    match call.reserve(asked.keys().map(|user| user.len() + USER_BYTES).sum()) {
        Ok(()) => response.results = asked.into_iter().map(described).collect(),
        Err(code) => response.error_code = code.0,
    }
    response
}

fn describe(users: &ScramUsers, user: &Str, times: usize) -> DescribeUserScramCredentialsResult {
    let infos = users
        .of(user)
        .map(|(mechanism, credential)| CredentialInfo {
            mechanism,
            iterations: credential.iterations,
            ..CredentialInfo::default()
        });
    let credential_infos: Vec<_> = infos.filter(|_| times == 1).collect();
    let (code, text) = match (times, credential_infos.is_empty()) {
        (1, false) => (ErrorCode::NONE, None),
        (1, true) => (
            ErrorCode::RESOURCE_NOT_FOUND,
            Some("the user has no SCRAM credentials"),
        ),
        _ => (
            ErrorCode::DUPLICATE_RESOURCE,
            Some("duplicate user in the request"),
        ),
    };
    DescribeUserScramCredentialsResult {
        user: user.clone(),
        error_code: code.0,
        error_message: text.map(Str::from_static),
        credential_infos,
        ..DescribeUserScramCredentialsResult::default()
    }
}

/// AlterUserScramCredentials (51).
pub(crate) async fn alter_users(
    node: &Arc<Node>,
    _call: &Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    node.controller.alter_user_scram_credentials(request).await
}
