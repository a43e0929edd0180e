//! A real S3 server for tests: SeaweedFS, which `script/fetch/seaweedfs` downloads.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::Bucket;

pub const KEY: &str = "test";
pub const SECRET: &str = "secret-of-the-test";
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// The server's program. If there is none, this reports `test` as skipped.
pub fn program(test: &str) -> Option<OsString> {
    let program = std::env::var_os("FLYNN_TEST_S3_SERVER").filter(|it| !it.is_empty());
    if program.is_none() {
        // The test harness does not capture this.
        let line = format!("skipped: {test}: no FLYNN_TEST_S3_SERVER\n");
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    program
}

/// A running server. It is killed when dropped.
#[derive(Debug)]
pub struct S3Server {
    process: Child,
    pub address: SocketAddr,
    directory: tempfile::TempDir,
    /// The server creates these in `/tmp`, whatever its options and `TMPDIR` say.
    sockets: Vec<String>,
}

impl S3Server {
    /// Runs `weed`, a command for [`program`], with its S3 port on `ip`, and waits until `bucket` accepts files.
    pub async fn start(mut weed: Command, ip: IpAddr, bucket: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().display();
        let identities = format!(
            r#"{{"identities": [{{"name": "test", "actions": ["Admin"],
                "credentials": [{{"accessKey": "{KEY}", "secretKey": "{SECRET}"}}]}}]}}"#
        );
        std::fs::write(directory.path().join("s3.json"), identities).unwrap();
        weed.current_dir(directory.path());
        weed.args([
            "server",
            &format!("-dir={dir}"),
            &format!("-ip={ip}"),
            "-master.telemetry=false",
        ]);
        weed.args(["-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.minFreeSpace=0"]);
        weed.args(["-s3", &format!("-s3.config={dir}/s3.json"), "-s3.port.iceberg=0"]);
        weed.args(["-master.raftHashicorp", &format!("-filer.localSocket={dir}/filer.sock")]);
        weed.arg(format!("-s3.localSocket={dir}/s3.sock"));
        let free = || TcpListener::bind("127.0.0.1:0").unwrap();
        let ports = ["master", "volume", "filer", "s3"].map(|name| (name, free(), free()));
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let mut sockets = Vec::new();
        for (name, http, grpc) in &ports {
            sockets.push(format!("/tmp/seaweedfs-{name}-grpc-{}.sock", port(grpc)));
            weed.arg(format!("-{name}.port={}", port(http)));
            weed.arg(format!("-{name}.port.grpc={}", port(grpc)));
        }
        let address = SocketAddr::new(ip, port(&ports[3].1));
        drop(ports);
        let log = std::fs::File::create(directory.path().join("log")).unwrap();
        let process = weed.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap();
        let server = Self { process, address, directory, sockets };
        server.create(bucket).await;
        server
    }

    async fn create(&self, name: &str) {
        let (bucket, started) = (self.bucket(name).with_attempts(1), Instant::now());
        let attempt = async || {
            // It exists already if only the upload failed before.
            drop(bucket.create().await);
            bucket.put("ready", Bytes::from_static(b"ready")).await?;
            bucket.delete("ready").await
        };
        while let Err(error) = attempt().await {
            let log = || std::fs::read_to_string(self.directory.path().join("log")).unwrap();
            assert!(
                started.elapsed() < START_TIMEOUT,
                "the server did not start: {error}\n{}",
                log()
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The endpoint and the credentials.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let endpoint = format!("http://{}", self.address);
        [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }

    /// A client of `BUCKET/PREFIX`.
    pub fn bucket(&self, place: &str) -> Bucket {
        let variables = self.variables();
        Bucket::new(place, |name| variables.get(name).cloned()).unwrap()
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
        self.sockets.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    }
}
