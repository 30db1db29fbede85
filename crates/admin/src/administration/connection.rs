//! The connection to a cluster, and the wait until its brokers have applied a change.

use std::time::{Duration, Instant};

use tarn_client::operations::{ResourceError, ResourceResult, Route};
use tarn_client::{Cluster, Handle, MetadataTopics, text_cut};
use tarn_security::ClientSecurity;
use tarn_types::NodeId;
use tarn_wire::{ApiKey, ErrorCode, Request, Str};

use crate::brokers::{Brokers, Result};
use crate::client::{Admin, cluster_client, contact_check};
use crate::effects::Mirrors;
use crate::error::AdminError;
use crate::events::Events;
use crate::retry::POLL;

/// Items in one request.
pub(super) const BATCH_MAX: usize = 500;
/// How long a command waits for something that it can do without.
const BRIEF_WAIT_MAX: Duration = Duration::from_secs(15);

/// Turns an error code into an error about `what`, such as `list the users`.
pub(super) fn check(code: i16, text: &Option<Str>, what: &str) -> Result<()> {
    let code = ErrorCode(code);
    if code.is_none() {
        return Ok(());
    }
    Err(rejection(code, text, what))
}

/// As [`check`], for the result of one resource.
pub(super) fn accepted<T>(result: ResourceResult<T>, what: &str) -> Result<T> {
    result.map_err(|error| match error {
        ResourceError::Rejected { code, message } => rejection(code, &message, what),
        ResourceError::Omitted => AdminError::Retriable(format!("Cannot {what}: {error}")),
    })
}

fn rejection(code: ErrorCode, text: &Option<Str>, what: &str) -> AdminError {
    let text = text.as_deref().filter(|text| !text.is_empty());
    let text = text.map_or(code.message(), text_cut);
    AdminError::Rejected {
        code,
        message: format!("Cannot {what}: {}: {text}", code.name()),
        exception: None,
    }
}

/// A client of one Tarn or Kafka cluster.
pub struct ClusterAdmin {
    pub(crate) brokers: Brokers,
    pub(super) events: Events,
}

impl Route for ClusterAdmin {
    type Error = AdminError;

    async fn send<R: Request>(&self, request: &R) -> Result<R::Response> {
        self.call(request).await
    }
}

impl Admin {
    /// A client for the administration of the destination. See [`ClusterAdmin::connect`].
    pub fn administration(&self, limit: Duration) -> ClusterAdmin {
        ClusterAdmin {
            brokers: Brokers::new("the cluster", self.cluster.clone(), Vec::new(), limit),
            events: self.events.clone(),
        }
    }
}

impl ClusterAdmin {
    /// Connects and logs in. `limit` applies to each request, to its retries and to each wait.
    pub async fn connect(
        bootstrap: &str,
        security: &ClientSecurity,
        limit: Duration,
        events: Events,
    ) -> Result<ClusterAdmin> {
        let mut options = cluster_client(bootstrap, security)?.options().clone();
        let client_id = security.connection.client_id.as_deref();
        options.connection.client_id = client_id.unwrap_or("tarn-admin").into();
        options.connection.request_timeout = limit;
        options.connection.connect_timeout = options.connection.connect_timeout.min(limit);
        options.contact_check = Some(contact_check(events.clone()));
        let cluster = Cluster::new(options);
        match cluster.metadata(&MetadataTopics::None).await {
            Ok(_) => {
                // A broker may advertise an address at which another cluster listens.
                cluster.pin_id();
                Ok(ClusterAdmin {
                    brokers: Brokers::new("the cluster", cluster, Vec::new(), limit),
                    events,
                })
            }
            Err(error) => Err(AdminError::Unreachable {
                bootstrap: bootstrap.into(),
                source: error.into(),
            }),
        }
    }

    /// The ID that the cluster has reported.
    pub fn cluster_id(&self) -> Option<String> {
        self.brokers.cluster.view().cluster_id.map(String::from)
    }

    /// `None` unless the cluster is Tarn and mirrors. Fails if its release is not supported.
    pub(super) async fn mirror_client(&self) -> Result<Option<Admin>> {
        let cluster = &self.brokers.cluster;
        let broker = cluster.any().await?;
        let has_mirrors = broker
            .versions()
            .has_tarn_api(ApiKey::DESCRIBE_MIRROR_GROUPS);
        if !has_mirrors {
            return Ok(None);
        }
        crate::client::check_release(&broker)?;
        Ok(Some(Admin::of_tarn(cluster.clone(), self.events.clone())))
    }

    /// The mirrors into this cluster. An error is part of the result, and stops no command.
    pub async fn mirrors(&self) -> Mirrors {
        let read = self.briefly(async {
            match self.mirror_client().await? {
                Some(admin) => Mirrors::read(&admin).await,
                None => Ok(Mirrors::default()),
            }
        });
        read.await.unwrap_or_else(|error| Mirrors::unknown(&error))
    }

    /// Limits the wait for a `step` that the command can do without.
    pub(super) async fn briefly<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let limit = self.brokers.retry_limit.min(BRIEF_WAIT_MAX);
        let outcome = tokio::time::timeout(limit, step).await;
        outcome.map_err(|_| AdminError::Retriable(format!("No response within {limit:?}")))?
    }

    /// A client that finds the leaders of `topics`.
    pub(super) async fn leaders_of(&self, topics: Vec<Str>) -> Brokers {
        let cluster = self.brokers.cluster.clone();
        let leaders = Brokers::new(self.brokers.name, cluster, topics, self.brokers.retry_limit);
        leaders.refresh().await;
        leaders
    }

    /// The same broker for as long as it responds, so that a later read never shows older metadata.
    pub(super) async fn broker(&self) -> Result<Handle> {
        let cluster = &self.brokers.cluster;
        for id in self.running() {
            match cluster.broker(id).await {
                // Such brokers do not forward requests to the controller.
                Ok(broker) if broker.versions().uses_zookeeper() => break,
                Ok(broker) => return Ok(broker),
                Err(_) => {}
            }
        }
        Ok(cluster.controller().await?)
    }

    pub(super) async fn call<R: Request>(&self, request: &R) -> Result<R::Response> {
        self.brokers
            .cluster
            .call_through(|| self.broker(), request)
            .await
    }

    pub(super) async fn retry<T>(&self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        self.brokers.retrying(|| async { step().await }).await
    }

    /// The brokers that the last metadata listed as running.
    pub(super) fn running(&self) -> Vec<NodeId> {
        Vec::from_iter(self.brokers.cluster.view().brokers.into_keys())
    }

    /// Waits until every running broker has applied a committed change. A broker that cannot be
    /// asked is only a warning: the change may have revoked this client's own access.
    pub(super) async fn await_applied(
        &self,
        is_applied: impl AsyncFn(Handle) -> Result<bool>,
    ) -> Result<()> {
        let (began, limit) = (Instant::now(), self.brokers.retry_limit);
        self.brokers.refresh().await;
        for id in self.running() {
            let ask = async || is_applied(self.brokers.cluster.broker(id).await?).await;
            let mut applied = ask().await;
            while matches!(applied, Ok(false)) {
                if began.elapsed() >= limit {
                    return Err(AdminError::NotReached(format!(
                        "The change was accepted, but broker {id} has not applied it in {limit:?}"
                    )));
                }
                tokio::time::sleep(POLL / 4).await;
                applied = ask().await;
            }
            if let Err(error) = applied {
                let warning = format!("cannot check that broker {id} has the change: {error}");
                self.events.warn(warning);
            }
        }
        Ok(())
    }
}
