//! A loopback proxy that makes one broker behave like another kind of source.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use bytes::Bytes;
use tarn_tests::link::{framed, read_frame};
use tarn_wire::messages::fetch_request::FetchPartition;
use tarn_wire::messages::fetch_response::PartitionData;
use tarn_wire::messages::{FetchRequest, MetadataRequest};
use tarn_wire::{ApiKey, Request, RequestHeader, decode_exact};

type Rule = Arc<dyn Fn(&mut Exchange) + Send + Sync>;

/// A request and the response that a rule may rewrite.
pub(super) struct Exchange {
    header: RequestHeader,
    request: Bytes,
    /// Without its length; empty if it is never sent.
    pub(super) response: Bytes,
}

impl Exchange {
    pub(super) fn on<R: Request>(&mut self, change: impl FnOnce(R, &mut R::Response)) {
        let RequestHeader {
            key,
            version,
            correlation_id,
            ..
        } = self.header;
        if key != R::KEY {
            return;
        }
        let header_version = tarn_wire::response_header_version::<R>(version);
        let (_, body) =
            tarn_wire::decode_response_header(self.response.clone(), header_version).unwrap();
        let mut response = decode_exact::<R::Response>(body, version).unwrap();
        change(
            decode_exact(self.request.clone(), version).unwrap(),
            &mut response,
        );
        let frame = tarn_wire::response_frame(key, correlation_id, version, &response).unwrap();
        self.response = Bytes::copy_from_slice(&frame.to_bytes().unwrap()[4..]);
    }

    /// For each partition of a Fetch of one topic.
    pub(super) fn on_partition(&mut self, change: impl Fn(&FetchPartition, &mut PartitionData)) {
        self.on::<FetchRequest>(|request, response| {
            for data in response
                .responses
                .iter_mut()
                .flat_map(|it| &mut it.partitions)
            {
                let mut all = request.topics.iter().flat_map(|it| &it.partitions);
                change(
                    all.find(|it| it.partition == data.partition_index).unwrap(),
                    data,
                );
            }
        });
    }
}

#[derive(Default)]
struct State {
    upstream: u16,
    rule: Option<Rule>,
    seen: Vec<(ApiKey, String)>,
}

/// Advertises itself as the broker and grants no fetch sessions. Ends when it is dropped.
pub(super) struct Proxy {
    pub(super) port: u16,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    pub(super) fn start(upstream: u16) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::new(Mutex::new(State {
            upstream,
            ..State::default()
        }));
        let weak = Arc::downgrade(&state);
        thread::spawn(move || {
            for client in listener
                .incoming()
                .flatten()
                .take_while(|_| weak.strong_count() > 0)
            {
                let state = weak.clone();
                thread::spawn(move || serve(client, port, &state));
            }
        });
        Proxy { port, state }
    }

    pub(super) fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(super) fn set(&self, rule: impl Fn(&mut Exchange) + Send + Sync + 'static) {
        self.state.lock().unwrap().rule = Some(Arc::new(rule));
    }

    /// API key and client id of every request so far.
    pub(super) fn seen(&self) -> Vec<(ApiKey, String)> {
        self.state.lock().unwrap().seen.clone()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state = Arc::default();
        TcpStream::connect(("127.0.0.1", self.port)).ok();
    }
}

fn serve(mut client: TcpStream, port: u16, state: &Weak<Mutex<State>>) -> Option<()> {
    let upstream = state.upgrade()?.lock().unwrap().upstream;
    let mut broker = TcpStream::connect(("127.0.0.1", upstream)).ok()?;
    loop {
        let frame = Bytes::from(read_frame(&mut client).ok()?);
        let (header, request) = tarn_wire::decode_request_header(frame.clone()).unwrap();
        let client_id = header.client_id.as_deref().unwrap_or_default().to_owned();
        state
            .upgrade()?
            .lock()
            .unwrap()
            .seen
            .push((header.key, client_id));
        broker.write_all(&framed(&frame)).ok()?;
        let response = Bytes::from(read_frame(&mut broker).ok()?);
        let mut exchange = Exchange {
            header,
            request,
            response,
        };
        exchange.on::<MetadataRequest>(|_, it| {
            it.brokers.iter_mut().for_each(|it| it.port = port.into())
        });
        exchange.on::<FetchRequest>(|_, it| it.session_id = 0);
        let rule = state.upgrade()?.lock().unwrap().rule.clone();
        if let Some(rule) = rule {
            rule(&mut exchange);
        }
        if !exchange.response.is_empty() {
            client.write_all(&framed(&exchange.response)).ok()?;
        }
    }
}
