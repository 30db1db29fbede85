//! The typed settings for connecting to a source and fetching from it.

use tarn_security::Credentials;
use tarn_wire::Str;

/// How a mirror reaches its source: the connection keys of its configuration, parsed and validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// `bootstrap.servers`, each `host:port`, never empty.
    pub bootstrap_servers: Vec<Str>,
    /// `client.id`; without it each kind of connection has its own.
    pub client_id: Option<Str>,
    /// `client.rack`, or empty.
    pub client_rack: Str,
    /// `security.protocol`, `ssl.*` and `sasl.*`; `None` for plain text.
    pub credentials: Option<Credentials>,
    /// `mirror.source.allowed.addresses` of the broker.
    pub allowed_addresses: Vec<String>,
    /// `request.timeout.ms`.
    pub request_timeout_ms: i32,
    /// `socket.connection.setup.timeout.ms`.
    pub connect_timeout_ms: i64,
    /// `connections.max.idle.ms`.
    pub idle_ms_max: i64,
    /// `mirror.socket.timeout.ms`: how long a Fetch may take beyond its own wait.
    pub socket_timeout_ms: i32,
    /// `mirror.socket.receive.buffer.bytes`; −1 leaves it to the system, and is what arrives here
    /// unless the operator set the key (a fixed size would switch the kernel's auto-tuning off).
    pub receive_buffer_bytes: i32,
}

/// Which records of open transactions are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Everything below the source's high watermark (default).
    ReadUncommitted,
    /// Nothing beyond the source's last stable offset.
    ReadCommitted,
}

/// Fetch tuning of a mirror; a change applies in place, without reconnecting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchSettings {
    /// `mirror.fetch.wait.max.ms`.
    pub wait_ms_max: i32,
    /// `mirror.fetch.linger.ms`; `None` if not set, which lets it follow the partitions.
    pub linger_ms: Option<u32>,
    /// `mirror.fetch.min.bytes`.
    pub min_bytes: i32,
    /// `mirror.fetch.max.bytes`: per partition.
    pub partition_bytes_max: i32,
    /// `mirror.fetch.response.max.bytes`; `None` if not set, which lets responses grow.
    pub response_bytes_max: Option<i32>,
    /// `mirror.fetch.backoff.ms`: first pause after an error; grows, bounded by the data plane.
    pub backoff_ms: i64,
    /// `mirror.fetch.isolation.level`.
    pub isolation: Isolation,
    /// `mirror.num.replica.fetchers` of the broker: tasks per source broker. `None` if not set,
    /// which lets the load decide.
    pub fetchers: Option<i32>,
    /// `mirror.max.extra.connections`.
    pub extra_connections_max: usize,
    /// `mirror.disconnect.fail.after.ms`; `None` = stay MIRRORING however long the source is away.
    pub disconnect_fail_after_ms: Option<i64>,
}

/// One mirror's source as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSettings {
    /// Name of the mirror.
    pub mirror: Str,
    /// The source cluster id that was stored with the mirror. `None` = not known yet. When it is
    /// known, a source that answers another id must not be fetched from.
    pub cluster_id: Option<Str>,
    /// How to connect.
    pub connection: ConnectionSettings,
    /// How to fetch.
    pub fetch: FetchSettings,
}

impl SourceSettings {
    /// The configured client id, or the mirror's name after a `prefix` for the kind of connection.
    pub fn client_id(&self, prefix: &str) -> Str {
        let default = || format!("{prefix}mirrorName-{}", self.mirror).into();
        self.connection.client_id.clone().unwrap_or_else(default)
    }
}
