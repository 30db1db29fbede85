//! Kafka's keys of logins that have an effect here. A listener may have its own value of each
//! (`listener.name.NAME.KEY`). Not here: reading them (`config/sasl.rs`, `tarn_security::sasl`).

use super::{BrokerKey, read_only};
use tarn_metadata::config::ConfigType::{Class, Double, Int, List, Long, Password, String};
use tarn_metadata::config::Validator::{Any, AtLeast};
use tarn_types::defaults::text;

const STOCK_CLASS: &str =
    "Only the names of Kafka's own classes are accepted; Tarn loads no Java classes.";

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    read_only("connection.failed.authentication.delay.ms", Int, Some("100"), AtLeast(0),
        "Delay before a failed authentication is reported to the client."),
    read_only("connections.max.reauth.ms", Long, Some("0"), Any,
        "Maximum lifetime of a SASL session. A later request closes the connection unless the \
         client has re-authenticated. With 0, only sessions with a token expire."),
    read_only("sasl.client.callback.handler.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.enabled.mechanisms", List, Some("GSSAPI"), Any,
        "Mechanisms of SASL listeners: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or \
         GSSAPI."),
    read_only("sasl.jaas.config", Password, None, Any,
        "The users of PLAIN, the keytab of GSSAPI, and this node's credentials for other nodes. \
         Set it with the prefix listener.name.NAME.MECHANISM."),
    read_only("sasl.kerberos.principal.to.local.rules", List, Some("DEFAULT"), Any,
        "Rules that map a Kerberos principal to a user name. Use the same as at the source."),
    read_only("sasl.kerberos.service.name", String, None, Any,
        "First component of the other nodes' Kerberos principals."),
    read_only("sasl.login.callback.handler.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.login.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.login.connect.timeout.ms", Int, None, Any,
        "Timeout for connecting to the identity provider. If not set, 4000."),
    read_only("sasl.login.read.timeout.ms", Int, None, Any,
        "Timeout for the response of the identity provider or the KDC. If not set, 4000."),
    read_only("sasl.login.refresh.window.factor", Double,
        Some(text::SASL_LOGIN_REFRESH_WINDOW_FACTOR), Any,
        "Fraction of a token's lifetime after which this node renews it."),
    read_only("sasl.login.retry.backoff.max.ms", Long, Some(text::SASL_LOGIN_RETRY_BACKOFF_MAX_MS),
        Any, "Total time for which a failed token request is retried."),
    read_only("sasl.login.retry.backoff.ms", Long, Some(text::SASL_LOGIN_RETRY_BACKOFF_MS), Any,
        "Initial backoff between token requests; it doubles with each retry."),
    read_only("sasl.oauthbearer.client.credentials.client.id", String, None, Any,
        "OAuth client id with which this node requests tokens."),
    read_only("sasl.oauthbearer.client.credentials.client.secret", Password, None, Any,
        "OAuth client secret with which this node requests tokens."),
    read_only("sasl.oauthbearer.clock.skew.seconds", Int,
        Some(text::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS), Any,
        "Tolerated difference between the clocks of the identity provider and this node."),
    read_only("sasl.oauthbearer.expected.audience", List, Some(""), Any,
        "Audiences of which a token must name one. If empty, a token must name none."),
    read_only("sasl.oauthbearer.expected.issuer", String, None, Any,
        "Issuer that a token must name."),
    read_only("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long,
        Some(text::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS), Any,
        "Interval at which the identity provider's signing keys are fetched."),
    read_only("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long,
        Some(text::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS), Any,
        "Maximum backoff after a failed request for signing keys. Tokens with an unknown key \
         trigger at most one request in this time, and are rejected meanwhile."),
    read_only("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long,
        Some(text::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS), Any,
        "Minimum interval between requests for signing keys while the node has none."),
    read_only("sasl.oauthbearer.jwks.endpoint.url", String, None, Any,
        "URL of the identity provider's signing keys; must be in sasl.oauthbearer.allowed.urls."),
    read_only("sasl.oauthbearer.jwt.retriever.class", Class,
        Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, STOCK_CLASS),
    read_only("sasl.oauthbearer.jwt.validator.class", Class,
        Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Any, STOCK_CLASS),
    read_only("sasl.oauthbearer.scope", String, None, Any,
        "Scope that this node requests for its own token."),
    read_only("sasl.oauthbearer.sub.claim.name", String, Some("sub"), Any,
        "Token claim that holds the principal name."),
    read_only("sasl.oauthbearer.token.endpoint.url", String, None, Any,
        "URL from which this node gets its own token."),
    read_only("sasl.server.callback.handler.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.server.max.receive.size", Int, Some("65536"), AtLeast(1),
        "Maximum size of a SASL authentication request; a larger one closes its connection."),
];
