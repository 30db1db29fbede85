//! A real S3-compatible store on loopback: SeaweedFS, with one bucket and one access key.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::ports::free_port;
use crate::process::{Process, Scratch};
use crate::settings::Settings;
use crate::{http, not_run, wait};

const LIMIT: Duration = Duration::from_secs(60);
const KEY_ID: &str = "TARNTESTS";
/// It must reach no output.
pub const SECRET_KEY: &str = "secret-key-of-the-bucket";

/// A running store.
#[derive(Debug)]
pub struct S3 {
    port: u16,
    process: Process,
    /// No option moves these.
    sockets: [String; 4],
    _scratch: Scratch,
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.process.kill();
        for socket in &self.sockets {
            fs::remove_file(socket).ok();
        }
    }
}

impl S3 {
    /// `None` if SeaweedFS is not installed, which counts the case as not run.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start() -> Option<S3> {
        if Command::new("weed").arg("version").output().is_err() {
            not_run::note("no SeaweedFS; tests/install.sh seaweedfs installs it");
            return None;
        }
        let (scratch, [port, filer]) = (Scratch::new("s3"), [(); 2].map(|()| free_port()));
        let identity = json!({"name": "tarn", "actions": ["Read", "Write", "List"],
            "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}]});
        let config = json!({"identities": [identity]}).to_string();
        fs::write(scratch.path().join("s3.json"), config).expect("the store's config");
        let fixed = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
            -master.peers=none -master.volumeSizeLimitMB=4096 -volume.max=100 \
            -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.config=s3.json \
            -s3.localSocket=s3.sock -s3.port.iceberg=0";
        let servers = ["master", "volume", "filer", "s3"].map(|it| (it, free_port()));
        let mut command = Command::new("weed");
        command
            .args(fixed.split(' '))
            .args(servers.map(|(name, port)| format!("-{name}.port.grpc={port}")))
            .args(["master", "volume"].map(|name| format!("-{name}.port={}", free_port())))
            .args([format!("-s3.port={port}"), format!("-filer.port={filer}")])
            .current_dir(scratch.path());
        let log = scratch.path().join("weed.log");
        let mut process = Process::spawn("weed", command, &log).expect("SeaweedFS");
        wait::until(LIMIT, "the store has its bucket", || {
            process.check_running().expect("SeaweedFS");
            http::get(port, "/status")?;
            http::send(filer, "POST /buckets/tarn/", "", &[])?;
            // The first object waits for a volume, which can take seconds.
            match http::send(filer, "PUT /buckets/tarn/first", "text/plain", b"object")? {
                created if created.status == 201 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        Some(S3 {
            port,
            process,
            sockets: servers.map(|(name, port)| format!("/tmp/seaweedfs-{name}-grpc-{port}.sock")),
            _scratch: scratch,
        })
    }

    /// The port of its S3 API.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The broker configs for the bucket, through `port`: its own or that of a relay.
    #[must_use]
    pub fn settings(port: u16) -> Settings {
        Settings::default()
            .set("archive.url", "s3://tarn/dr")
            .set("archive.s3.endpoint", format!("http://127.0.0.1:{port}"))
            .set("archive.s3.access.key.id", KEY_ID)
            .set("archive.s3.secret.access.key", SECRET_KEY)
    }
}
