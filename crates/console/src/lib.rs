//! The web console: a JSON API on the `admin` crate, and the static files that use it.
//!
//! The console is an ordinary Kafka client of its node. It connects with the password of the user
//! who logged in, so the brokers authenticate, authorize and record each request as they do for
//! `tarn mirror`. docs/console.md describes its use.

mod action;
mod assets;
mod audit;
mod client;
mod command;
mod configure;
mod error;
mod failback;
mod guard;
mod jobs;
mod json;
mod plan;
mod reports;
mod routes;
mod salvage;
mod sessions;
mod status;
mod undo;
mod visibility;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use tarn_server::{ConsoleListener, Server};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tower_service::Service;

use crate::routes::App;

/// How long a shutdown waits for running jobs to complete or roll back.
const JOBS_GRACE: Duration = Duration::from_secs(10);

/// A running console. It stops when it is dropped.
pub struct Console {
    url: String,
    stop: DropGuard,
    stopped: oneshot::Receiver<()>,
}

impl Console {
    /// Serves the `console.listener` of `server`, if it has one. The console has its own thread, so
    /// that a large report does not delay produce and fetch requests.
    pub fn start(server: &mut Server) -> Option<Console> {
        let listener = server.take_console()?;
        let (settings, cluster_id) = (&listener.settings, server.cluster_id().to_owned());
        let mut address = settings.address;
        if !settings.is_https && !address.ip().is_loopback() {
            tracing::warn!("console.listener has no TLS: passwords are sent in plain text");
        }
        if address.ip().is_unspecified() {
            address = SocketAddr::from((Ipv4Addr::LOCALHOST, address.port()));
        }
        let scheme = if settings.is_https { "https" } else { "http" };
        let url = format!("{scheme}://{address}");
        let (stop, (done, stopped)) = (CancellationToken::new(), oneshot::channel());
        let work = serve(listener, cluster_id, stop.clone());
        let failed = |error| tracing::error!(%error, "cannot start the web console");
        let thread = std::thread::Builder::new().name("console".into());
        let thread = thread.spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            if let Ok(runtime) = runtime.map_err(failed) {
                runtime.block_on(work);
                runtime.shutdown_background();
            }
            let _ = done.send(());
        });
        thread.map_err(failed).ok()?;
        tracing::info!(%url, "serving the web console");
        let stop = stop.drop_guard();
        Some(Console { url, stop, stopped })
    }

    /// The address to open in a browser on this machine.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Closes the listener and cancels the jobs. Call it while the node still serves requests.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = self.stopped.await;
    }
}

async fn serve(listener: ConsoleListener, cluster_id: String, stop: CancellationToken) {
    let app = Arc::new(App::new(listener.settings, cluster_id));
    let router = routes::router(app.clone());
    listener
        .http
        .serve(&TaskTracker::new(), &stop, move |request, peer| {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(peer.ip());
            // A router is always ready, and its error type has no values.
            let response = router.clone().call(request);
            async { response.await.unwrap_or_else(|never| match never {}) }
        });
    stop.cancelled().await;
    if tokio::time::timeout(JOBS_GRACE, app.jobs.stop())
        .await
        .is_err()
    {
        tracing::warn!("stopping with an unfinished console job; check the mirror's status");
    }
}
