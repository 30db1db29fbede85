//! Controllers of one quorum in one process, each behind a small server on a real loopback socket.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tarn_controller::{ApiError, Controller, Settings, Subscription, Voter};
use tarn_metadata::Record;
use tarn_transport::ReservedPorts;
use tarn_types::NodeId;
use tarn_wire::messages::api_versions_response::ApiVersion;
use tarn_wire::messages::*;
use tarn_wire::{
    ApiKey, ErrorCode, Frame, Message, Reader, Request, RequestHeader, Str, VersionRange,
    answer_frame, decode_request_header,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use super::CLUSTER;

/// Longest wait for anything.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// One controller and its server, while they run.
struct Running {
    controller: Controller,
    server: JoinHandle<()>,
    ended: Subscription,
}

/// A quorum; nodes have the ids 1, 2, 3.
pub struct Quorum {
    dirs: BTreeMap<i32, tempfile::TempDir>,
    addresses: BTreeMap<i32, SocketAddr>,
    _ports: ReservedPorts,
    running: BTreeMap<i32, Running>,
    /// Changes the settings of a node before it starts.
    pub change: Arc<dyn Fn(&mut Settings) + Send + Sync>,
}

impl Quorum {
    /// Three nodes that run.
    pub async fn start() -> Quorum {
        Quorum::start_with(|_| {}).await
    }

    /// Three nodes that run, with changed settings.
    pub async fn start_with(change: impl Fn(&mut Settings) + Send + Sync + 'static) -> Quorum {
        let ports = ReservedPorts::new(3).unwrap();
        let mut quorum = Quorum {
            dirs: BTreeMap::new(),
            addresses: (1..).zip(ports.addresses().iter().copied()).collect(),
            _ports: ports,
            running: BTreeMap::new(),
            change: Arc::new(change),
        };
        for id in 1..=3 {
            quorum.dirs.insert(id, tempfile::tempdir().unwrap());
            quorum.revive(id).await;
        }
        quorum
    }

    fn settings(&self, id: i32) -> Settings {
        let mut settings = Settings::single(id, CLUSTER, self.dirs[&id].path());
        settings.is_controller = self.addresses.contains_key(&id);
        settings.voters = self
            .addresses
            .iter()
            .map(|(id, address)| Voter {
                id: NodeId(*id),
                host: Str::from(address.ip().to_string()),
                port: address.port(),
            })
            .collect();
        settings.election_timeout_ms = 300;
        settings.fetch_timeout_ms = 800;
        (self.change)(&mut settings);
        settings
    }

    /// Starts a node that does not run.
    pub async fn revive(&mut self, id: i32) {
        let controller = Controller::start(self.settings(id)).await.unwrap();
        let server = self.serve(id, &controller).await;
        let ended = controller.subscribe();
        let running = Running {
            controller,
            server,
            ended,
        };
        assert!(self.running.insert(id, running).is_none());
    }

    /// Nobody listens to an observer.
    async fn serve(&self, id: i32, controller: &Controller) -> JoinHandle<()> {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let address = self.addresses.get(&id).unwrap_or(&any);
        let listener = TcpListener::bind(address).await.unwrap();
        tokio::spawn(serve(listener, controller.clone()))
    }

    /// Starts a node that has no vote.
    pub async fn add_observer(&mut self, id: i32) {
        self.dirs.insert(id, tempfile::tempdir().unwrap());
        self.revive(id).await;
    }

    /// Has a node hear nobody any more, though it still speaks.
    pub async fn deafen(&mut self, id: i32) {
        let server = &mut self.running.get_mut(&id).unwrap().server;
        server.abort();
        drop(server.await);
    }

    /// Has it hear again.
    pub async fn restore(&mut self, id: i32) {
        let controller = self.controller(id).clone();
        let server = self.serve(id, &controller).await;
        self.running.get_mut(&id).unwrap().server = server;
    }

    /// Ends a node without any good-bye, as kill -9 does.
    pub async fn kill(&mut self, id: i32) {
        let Running {
            controller,
            server,
            mut ended,
        } = self.running.remove(&id).unwrap();
        server.abort();
        drop(controller);
        drop(server.await);
        let end = async { while ended.next().await.is_some() {} };
        tokio::time::timeout(WAIT_MAX, end).await.unwrap();
    }

    /// A running controller.
    pub fn controller(&self, id: i32) -> &Controller {
        &self.running[&id].controller
    }

    /// Ids of the nodes that run.
    pub fn ids(&self) -> Vec<i32> {
        self.running.keys().copied().collect()
    }

    /// Directory of a node.
    pub fn dir(&self, id: i32) -> &std::path::Path {
        self.dirs[&id].path()
    }

    /// Waits until a running node leads and has committed something; gives its id.
    pub async fn leader(&self) -> i32 {
        self.wait("a leader", || async {
            for (id, node) in &self.running {
                let status = node.controller.quorum_status().await.ok()?;
                if status.leader == Some(NodeId(*id)) && status.high_watermark.is_some() {
                    return Some(*id);
                }
            }
            None
        })
        .await
    }

    /// Waits until all running nodes have the image of the leader; gives its records.
    pub async fn equal_images(&self) -> Vec<Record> {
        self.wait("equal images", || async {
            let images: Vec<_> = self
                .running
                .values()
                .map(|n| n.controller.image())
                .collect();
            let first = images.first()?;
            let equal = images.iter().all(|image| image.offset() == first.offset());
            (equal && first.epoch() > 0).then(|| {
                for image in &images {
                    assert_eq!(image.to_records(), first.to_records());
                }
                first.to_records()
            })
        })
        .await
    }

    /// Tries until there is something.
    pub async fn wait<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        mut look: impl FnMut() -> F,
    ) -> T {
        let since = Instant::now();
        loop {
            if let Some(found) = look().await {
                return found;
            }
            assert!(since.elapsed() < WAIT_MAX, "no {what} after {WAIT_MAX:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// A decision: one configuration value.
pub async fn set(controller: &Controller, name: &str, value: &str) -> Result<(), ApiError> {
    let record = ConfigRecord {
        resource_type: 4,
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    controller
        .submit("set", move |_, _| Ok((vec![record.clone().into()], ())))
        .await
}

async fn serve(listener: TcpListener, controller: Controller) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        connections.spawn(connection(stream, controller.clone()));
    }
}

async fn connection(mut stream: TcpStream, controller: Controller) -> std::io::Result<()> {
    loop {
        let len = stream.read_u32().await?;
        let mut frame = vec![0; len as usize];
        stream.read_exact(&mut frame).await?;
        let (header, body) = decode_request_header(Bytes::from(frame)).unwrap();
        let mut more = [0; 1];
        let answer = tokio::select! {
            answer = answer(&controller, &header, body) => answer,
            // One request at a time: this is the end of the connection.
            _ = stream.peek(&mut more) => return Ok(()),
        };
        stream.write_all(&answer.to_bytes().unwrap()).await?;
    }
}

const SERVED: [(ApiKey, VersionRange); 8] = [
    (ApiKey::FETCH, VersionRange::new(4..=18)),
    (ApiKey::API_VERSIONS, VersionRange::new(0..=3)),
    (ApiKey::VOTE, VoteRequest::VERSIONS),
    (
        ApiKey::BEGIN_QUORUM_EPOCH,
        BeginQuorumEpochRequest::VERSIONS,
    ),
    (ApiKey::END_QUORUM_EPOCH, EndQuorumEpochRequest::VERSIONS),
    (ApiKey::FETCH_SNAPSHOT, FetchSnapshotRequest::VERSIONS),
    (ApiKey::BROKER_HEARTBEAT, BrokerHeartbeatRequest::VERSIONS),
    (ApiKey::APPEND_METADATA, AppendMetadataRequest::VERSIONS),
];

async fn answer(controller: &Controller, header: &RequestHeader, body: Bytes) -> Frame {
    match header.key {
        ApiKey::FETCH => encode(
            header,
            controller.fetch_metadata(decode(header, body)).await,
        ),
        ApiKey::VOTE => encode(header, controller.vote(decode(header, body)).await),
        ApiKey::BEGIN_QUORUM_EPOCH => {
            let request = decode(header, body);
            encode(header, controller.begin_quorum_epoch(request).await)
        }
        ApiKey::END_QUORUM_EPOCH => {
            let request = decode(header, body);
            encode(header, controller.end_quorum_epoch(request).await)
        }
        ApiKey::FETCH_SNAPSHOT => {
            let request = decode(header, body);
            encode(header, controller.fetch_snapshot(request).await)
        }
        ApiKey::BROKER_HEARTBEAT => {
            let request = decode(header, body);
            encode(header, controller.broker_heartbeat(request).await)
        }
        ApiKey::APPEND_METADATA => {
            let request = decode(header, body);
            encode(header, controller.append_metadata(request).await)
        }
        ApiKey::API_VERSIONS => {
            let api = |(key, versions): &(ApiKey, VersionRange)| ApiVersion {
                api_key: key.0,
                min_version: versions.min,
                max_version: versions.max,
                ..Default::default()
            };
            let response = ApiVersionsResponse {
                api_keys: SERVED.iter().map(api).collect(),
                ..Default::default()
            };
            encode(header, response)
        }
        key => panic!("{key} is not served here"),
    }
}

fn decode<R: Request>(header: &RequestHeader, body: Bytes) -> R {
    R::decode(&mut Reader::new(body), header.version).unwrap()
}

fn encode<M: Message + tarn_wire::ErrorForm>(header: &RequestHeader, response: M) -> Frame {
    let (key, id, version) = (header.key, header.correlation_id, header.version);
    let code = ErrorCode::UNKNOWN_SERVER_ERROR;
    let (frame, failed) = answer_frame(key, id, version, &response, code).unwrap();
    assert!(failed.is_none(), "{failed:?}");
    frame
}
