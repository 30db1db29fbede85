//! Kafka's keys of logins that have an effect here. A listener may have its own value of each
//! (`listener.name.NAME.KEY`). Not here: reading them (`config/sasl.rs`, `tarn_security::sasl`).

use super::{BrokerKey, read_only};
use tarn_metadata::config::ConfigType::{Class, Double, Int, List, Long, Password, String};
use tarn_metadata::config::Validator::{Any, AtLeast};

const STOCK_CLASS: &str = "Kafka's own classes are understood by name; any other ends the start.";

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    read_only("connection.failed.authentication.delay.ms", Int, Some("100"), AtLeast(0),
        "How long a client waits to hear that its login has failed."),
    read_only("connections.max.reauth.ms", Long, Some("0"), Any,
        "Longest time that a login lasts; a later request closes the connection unless the client \
         has logged in again. 0 = until the token expires, and without end for a password."),
    read_only("sasl.client.callback.handler.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.enabled.mechanisms", List, Some("GSSAPI"), Any,
        "Mechanisms of SASL listeners: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER."),
    read_only("sasl.jaas.config", Password, None, Any,
        "The users of PLAIN, and the login of this node at others; written with the prefix \
         listener.name.NAME.MECHANISM."),
    read_only("sasl.login.callback.handler.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.login.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.login.connect.timeout.ms", Int, None, Any,
        "Longest wait for a connection to the identity provider; 4000 when it is not set."),
    read_only("sasl.login.read.timeout.ms", Int, None, Any,
        "What a request to the identity provider may take beyond that; 4000 when it is not set."),
    read_only("sasl.login.refresh.window.factor", Double, Some("0.8"), Any,
        "Share of its lifetime after which this node replaces its own token."),
    read_only("sasl.login.retry.backoff.max.ms", Long, Some("2000"), Any,
        "How long a failing token request is retried (Kafka: 10000)."),
    read_only("sasl.login.retry.backoff.ms", Long, Some("100"), Any,
        "Initial backoff between token requests; it doubles."),
    read_only("sasl.oauthbearer.client.credentials.client.id", String, None, Any,
        "Who this node is at the identity provider."),
    read_only("sasl.oauthbearer.client.credentials.client.secret", Password, None, Any,
        "The secret of this node at the identity provider."),
    read_only("sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), Any,
        "How far the clock of the identity provider may be from this one."),
    read_only("sasl.oauthbearer.expected.audience", List, Some(""), Any,
        "A token must name one of these as its audience; empty: it must name none."),
    read_only("sasl.oauthbearer.expected.issuer", String, None, Any,
        "A token must name this issuer."),
    read_only("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), Any,
        "How often the keys of the identity provider are fetched."),
    read_only("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Some("10000"), Any,
        "Longest pause after a failed request for the keys of the identity provider. Tokens of a \
         key that is not known cause one request in this time, and are refused meanwhile."),
    read_only("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Some("100"), Any,
        "Shortest time between two requests for the keys of the identity provider while there are \
         none."),
    read_only("sasl.oauthbearer.jwks.endpoint.url", String, None, Any,
        "Where the keys of the identity provider are; one of sasl.oauthbearer.allowed.urls."),
    read_only("sasl.oauthbearer.jwt.retriever.class", Class,
        Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, STOCK_CLASS),
    read_only("sasl.oauthbearer.jwt.validator.class", Class,
        Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Any, STOCK_CLASS),
    read_only("sasl.oauthbearer.scope", String, None, Any,
        "The scope that this node asks for with its own token."),
    read_only("sasl.oauthbearer.sub.claim.name", String, Some("sub"), Any,
        "The claim of a token that holds the name of the user."),
    read_only("sasl.oauthbearer.token.endpoint.url", String, None, Any,
        "Where this node gets its own token."),
    read_only("sasl.server.callback.handler.class", Class, None, Any, STOCK_CLASS),
    read_only("sasl.server.max.receive.size", Int, Some("65536"), AtLeast(1),
        "Longest frame of a login (Kafka: 524288); before a mechanism is chosen, 16384. A longer \
         one closes its connection."),
];
