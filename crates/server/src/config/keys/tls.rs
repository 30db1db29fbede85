//! Kafka's `ssl.*` keys of a broker. Each may stand behind `listener.name.NAME.`, and only so it
//! changes at run time. Not here: reading them (`tarn_security::tls`).

use super::{BrokerKey, dynamic, read_only};
use tarn_metadata::config::ConfigType::{Boolean, Class, List, Password, String};
use tarn_metadata::config::Validator::{Any, OneOf};

const JAVA: &str = "Chooses code of Java; any but its standard choices is refused.";
const STORE_TYPE: &str = "JKS, PKCS12 or PEM; a file is read as what it is.";

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    read_only("ssl.allow.dn.changes", Boolean, Some("false"), Any,
        "Whether kafka-configs may bring a certificate with another subject."),
    read_only("ssl.allow.san.changes", Boolean, Some("false"), Any,
        "Whether kafka-configs may bring a certificate that lacks an alternative name of the old."),
    dynamic("ssl.cipher.suites", List, Some(""), Any,
        "Cipher suites, the preferred one first; empty: all that are supported."),
    dynamic("ssl.client.auth", String, Some("none"), OneOf(&["required", "requested", "none"]),
        "Whether clients must, may or do not show a certificate."),
    dynamic("ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), Any,
        "Versions of TLS; none older than 1.2 is ever spoken."),
    dynamic("ssl.endpoint.identification.algorithm", String, Some("https"), Any,
        "https: the certificate of another node must name its host; empty: it need not."),
    dynamic("ssl.engine.factory.class", Class, None, Any, JAVA),
    dynamic("ssl.key.password", Password, None, Any,
        "Password of the private key; default: that of the keystore."),
    dynamic("ssl.keymanager.algorithm", String, Some("SunX509"), Any, JAVA),
    dynamic("ssl.keystore.certificate.chain", Password, None, Any,
        "The certificate of ssl.keystore.key and its authorities, as PEM."),
    dynamic("ssl.keystore.key", Password, None, Any, "The private key as PEM, instead of a file."),
    dynamic("ssl.keystore.location", String, None, Any,
        "File with the private key and its certificates; it is read again when it changes."),
    dynamic("ssl.keystore.password", Password, None, Any, "Password of the keystore."),
    dynamic("ssl.keystore.type", String, Some("JKS"), Any, STORE_TYPE),
    read_only("ssl.principal.mapping.rules", String, Some("DEFAULT"), Any,
        "How the subject of a client's certificate becomes the name of a user."),
    dynamic("ssl.protocol", String, Some("TLSv1.3"), Any,
        "The newest version of TLS, unless ssl.enabled.protocols is set."),
    dynamic("ssl.provider", String, None, Any, JAVA),
    dynamic("ssl.secure.random.implementation", String, None, Any, JAVA),
    dynamic("ssl.trustmanager.algorithm", String, Some("PKIX"), Any, JAVA),
    dynamic("ssl.truststore.certificates", Password, None, Any,
        "The trusted certificates as PEM, instead of a file."),
    dynamic("ssl.truststore.location", String, None, Any,
        "File with the trusted certificates; it is read again when it changes."),
    dynamic("ssl.truststore.password", Password, None, Any, "Password of the truststore."),
    dynamic("ssl.truststore.type", String, Some("JKS"), Any, STORE_TYPE),
];
