//! What the readiness check of a mirror needs to know about this broker.

use std::sync::Arc;

use tarn_mirror::service::check::{
    ClientListener, InternalReplication, LocalNode, LogDirSpace, Logins,
};
use tarn_replica::ReplicaManager;
use tarn_security::acl::Authorizer;
use tarn_security::sasl::{Authenticator, KERBEROS_RULES, Mechanism, jaas_options};
use tarn_security::tls::CERTIFICATE_RULES;
use tarn_wire::ApiKey;

use super::internal_topics::GROWING;
use crate::config::Config;
use crate::dispatch::ROUTES;
use crate::handlers::describe_log_dirs::space;
use crate::tls::TlsListeners;

pub(super) struct ThisNode {
    pub(super) config: Config,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) tls: Arc<TlsListeners>,
}

impl ThisNode {
    /// Those of the first client listener with GSSAPI.
    fn kerberos_rules(&self) -> Option<String> {
        let config = &self.config;
        let listeners = config.listeners.iter().filter(|it| it.protocol.has_sasl());
        let (_, own) = listeners
            .filter(|it| !config.is_for_nodes_only(it))
            .map(|it| config.listener_properties(&it.name))
            .flat_map(|properties| Authenticator::enabled(&properties).unwrap_or_default())
            .find(|(mechanism, _)| *mechanism == Mechanism::Gssapi)?;
        Some(own.get(KERBEROS_RULES).unwrap_or("DEFAULT").to_owned())
    }

    /// Those of the first client listener that names its users by their certificates.
    fn certificate_rules(&self) -> Option<String> {
        let config = &self.config;
        let listeners = config.listeners.iter();
        let own = listeners
            .filter(|it| it.protocol.has_tls() && !it.protocol.has_sasl())
            .filter(|it| !config.is_for_nodes_only(it))
            .map(|it| config.listener_properties(&it.name))
            .find(|own| {
                let client_auth = own.get("ssl.client.auth").unwrap_or("none");
                !client_auth.eq_ignore_ascii_case("none")
            })?;
        Some(own.get(CERTIFICATE_RULES).unwrap_or("DEFAULT").to_owned())
    }
}

impl LocalNode for ThisNode {
    fn log_dirs(&self) -> Vec<LogDirSpace> {
        let dirs = self.replicas.describe_log_dirs().into_iter().map(|dir| {
            // A call to an offline disk may never return.
            let bytes = dir.offline.is_none().then(|| space(&dir.path));
            let known = |(total, free)| u64::try_from(free).ok().zip(u64::try_from(total).ok());
            LogDirSpace {
                bytes: bytes.and_then(known),
                offline: dir.offline.map(|it| it.to_string()),
                path: dir.path,
            }
        });
        dirs.collect()
    }

    fn certificates(&self) -> Vec<(String, u64)> {
        let listeners = self.tls.handshakes();
        listeners
            .filter_map(|(name, own)| Some((name.to_owned(), own.tls.expires_at_secs()?)))
            .collect()
    }

    fn client_listeners(&self) -> Vec<ClientListener> {
        let advertised = self.config.advertised_listeners.iter();
        let for_clients = advertised.filter(|own| !self.config.is_for_brokers_only(&own.name));
        let described = for_clients.map(|own| {
            let handshake = self.tls.handshake(&own.name);
            ClientListener {
                name: own.name.clone(),
                host: own.host.clone(),
                lacks_name: handshake.is_some_and(|handshake| !handshake.tls.covers(&own.host)),
            }
        });
        described.collect()
    }

    fn logins(&self) -> Logins {
        let config = &self.config;
        let mut logins = Logins {
            has_external: self.certificate_rules().is_some(),
            ..Logins::default()
        };
        let listeners = config.listeners.iter().filter(|it| it.protocol.has_sasl());
        for listener in listeners.filter(|it| !config.is_for_nodes_only(it)) {
            let properties = config.listener_properties(&listener.name);
            for (mechanism, own) in Authenticator::enabled(&properties).unwrap_or_default() {
                match mechanism {
                    Mechanism::Scram(hash) => logins.scram_mechanisms.extend([hash as i8]),
                    Mechanism::Plain => {
                        let options = jaas_options(&own, mechanism).unwrap_or_default();
                        let users = options.iter().filter_map(|it| it.0.strip_prefix("user_"));
                        logins.plain_users.extend(users.map(str::to_owned));
                    }
                    Mechanism::OAuthBearer | Mechanism::AwsMskIam | Mechanism::Gssapi => {
                        logins.has_external = true;
                    }
                }
            }
        }
        logins
    }

    fn static_config(&self, name: &str) -> Option<String> {
        match name {
            KERBEROS_RULES => self.kerberos_rules(),
            CERTIFICATE_RULES => self.certificate_rules(),
            _ => self.config.text_by_name(name).map(str::to_owned),
        }
    }

    fn internal_replication(&self) -> Vec<InternalReplication> {
        let configured = GROWING.into_iter().filter_map(|(topic, configs)| {
            let config = *configs.iter().find(|name| self.config.is_set(name))?;
            let factor = self.config.text_by_name(config)?.trim().parse().ok()?;
            Some(InternalReplication {
                topic,
                config,
                factor,
            })
        });
        configured.collect()
    }

    fn serves(&self, key: ApiKey) -> bool {
        ROUTES.iter().any(|route| route.key == key)
    }

    fn authorizer(&self) -> Option<&Authorizer> {
        self.config.authorizer.as_ref()
    }
}
