//! The files that are fetched at first use: their checksums, where they come from, and how jobs pass them on.

use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use appliance_driver::Version;
use appliance_provider::Secret;
use aws_lc_rs::digest;
use axum::Router;
use axum::body::Body;
use axum::extract::{self, State};
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::routing::{get, put};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use kit_auth::{Credentials, Keys};
use kit_http::{ApiError, Client, Proxy, Request};
use tempfile::NamedTempFile;
use tokio_util::io::ReaderStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const SILENCE: Duration = Duration::from_secs(60);
const CHUNK: usize = 256 << 10;
/// No package is larger.
const MAX_SIZE: usize = 100 << 20;
/// A conda package is an uncompressed zip file. In the pinned one, the compressed tar archive starts here.
const SERVER_ARCHIVE_OFFSET: u64 = 161;

/// A file with a pinned checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Package {
    pub file: &'static str,
    /// The URL of the directory in which it is published.
    origin: &'static str,
    sha256: &'static str,
}

/// conda-forge's build of the server.
pub const SERVER: Package = Package {
    file: "mongodb-8.0.23-h8ca7601_0.conda",
    origin: "https://conda.anaconda.org/conda-forge/linux-64",
    sha256: "029796af887b7f1e696bc64c19990b2a8a489962c7d22ce1ffc9e652f1df5a37",
};

/// The version in [`SERVER`].
pub const SERVER_VERSION: &str = "8.0.23";
/// A major version has two numbers, such as 8.0.
const MAJOR_LENGTH: usize = 2;
/// The server's allocator can crash on some kernels if it manages restartable sequences itself.
pub(crate) const TUNABLES: (&str, &str) = ("GLIBC_TUNABLES", "glibc.pthread.rseq=1");

/// The runtime of mongosh as a single bundle, without the telemetry and update check of its command line.
pub const SHELL: Package = Package {
    file: "node-runtime-worker-thread-5.4.0.tgz",
    origin: "https://registry.npmjs.org/@mongosh/node-runtime-worker-thread/-",
    sha256: "d7907f1b279708456e46e4dccecb5c9859771fe8cd45b6689cc0f55742e42b56",
};

/// Where packages are downloaded from.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The URL of a directory with the files, instead of their publishers.
    pub mirror: Option<String>,
    pub proxy: Proxy,
}

/// A directory that holds only complete and verified packages.
#[derive(Clone, Debug)]
pub struct Store {
    pub directory: PathBuf,
    pub origin: Origin,
}

impl Store {
    pub fn path(&self, package: Package) -> PathBuf {
        self.directory.join(package.file)
    }

    /// Gets a missing package from one of the `jobs` (base URLs) that serve [`routes`](Self::routes), or else from its
    /// origin.
    pub async fn fetch(&self, package: Package, jobs: &[String]) -> anyhow::Result<()> {
        if self.path(package).exists() {
            return Ok(());
        }
        for job in jobs {
            let url = format!("{job}/packages/{}", package.file);
            // A proxy cannot reach the job network.
            match self.download(package, &url, Proxy::default()).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::debug!(%job, "cannot copy a package: {error:#}"),
            }
        }
        let directory = self.origin.mirror.as_deref().unwrap_or(package.origin);
        let url = format!("{}/{}", directory.trim_end_matches('/'), package.file);
        let downloaded = self.download(package, &url, self.origin.proxy.clone()).await;
        let source = if self.origin.mirror.is_some() { "MONGODB_MIRROR" } else { package.origin };
        downloaded.map_err(|error| {
            // A mirror's URL may contain a password, and errors quote the URL.
            let credentials = url.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
            let mut cause = format!("{error:#}");
            if let Some((credentials, _)) = credentials {
                cause = cause.replace(&format!("{credentials}@"), "");
            }
            anyhow!("cannot download {} from {source}: {cause}", package.file)
        })
    }

    async fn download(&self, package: Package, url: &str, proxy: Proxy) -> anyhow::Result<()> {
        let mut client = Client::builder(url).proxy(proxy).connect_timeout(CONNECT_TIMEOUT);
        // Without certificates, http URLs still work.
        if let Ok(roots) = kit_tls::system_roots(None) {
            client = client.tls(kit_tls::client_config(roots));
        }
        let response = client.build()?.send(Request::get(url)).await?;
        self.receive(response.into_stream(Some(SILENCE)), &[package]).await
    }

    /// Stores `body` if it is one of the `expected` packages.
    async fn receive<E: std::error::Error + Send + Sync + 'static>(
        &self,
        body: impl Stream<Item = Result<Bytes, E>>,
        expected: &[Package],
    ) -> anyhow::Result<()> {
        let mut file = self.temporary_file().context("cannot store the file")?;
        let (mut body, mut hash, mut size) = (pin!(body), digest::Context::new(&digest::SHA256), 0);
        while let Some(bytes) = body.next().await.transpose()? {
            size += bytes.len();
            ensure!(size <= MAX_SIZE, "the file is too large");
            hash.update(&bytes);
            file.write_all(&bytes).context("cannot store the file")?;
        }
        let actual = hex::encode(hash.finish());
        let Some(package) = expected.iter().find(|package| package.sha256 == actual) else {
            let names: Vec<_> =
                expected.iter().map(|one| format!("{} ({})", one.sha256, one.file)).collect();
            bail!("checksum mismatch: expected {}, got {actual}", names.join(" or "));
        };
        let path = self.path(*package);
        Ok(tokio::task::spawn_blocking(move || keep(file, &path, 0o644)).await??)
    }

    fn temporary_file(&self) -> io::Result<NamedTempFile> {
        std::fs::create_dir_all(&self.directory)?;
        NamedTempFile::new_in(&self.directory)
    }

    /// Deletes the partial files of a process that was killed.
    pub(crate) fn remove_partial_files(&self) {
        for entry in std::fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(".tmp") {
                drop(std::fs::remove_file(entry.path()));
            }
        }
    }

    /// Writes the server of [`SERVER`] to `program`, and deletes the packages of the server that it replaces.
    pub async fn install_server(&self, program: &Path, jobs: &[String]) -> anyhow::Result<()> {
        self.fetch(SERVER, jobs).await?;
        let (store, target) = (self.clone(), program.to_owned());
        tokio::task::spawn_blocking(move || store.unpack_server(&target)).await??;
        for entry in std::fs::read_dir(&self.directory)?.flatten() {
            let name = entry.file_name();
            if name != SERVER.file && name.to_string_lossy().ends_with(".conda") {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Extracts `mongod` from the stored server package. Blocks.
    pub fn unpack_server(&self, target: &Path) -> anyhow::Result<()> {
        let mut package = std::fs::File::open(self.path(SERVER))?;
        if checksum(&mut package)? != SERVER.sha256 {
            std::fs::remove_file(self.path(SERVER))?;
            bail!("the stored package is damaged, and will be fetched again");
        }
        package.seek(io::SeekFrom::Start(SERVER_ARCHIVE_OFFSET))?;
        let mut zstd = Command::new("zstd");
        zstd.arg("-dc").stdin(package).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut zstd = zstd.spawn().context("cannot run zstd")?;
        let extracted = zstd.stdout.take().context("zstd has no output").and_then(|output| {
            for entry in tar::Archive::new(output).entries()? {
                let mut entry = entry?;
                if entry.path()? == Path::new("bin/mongod") {
                    let mut file = self.temporary_file()?;
                    let copied = io::copy(&mut entry, &mut file)?;
                    ensure!(copied == entry.size(), "the package is damaged");
                    return Ok(keep(file, target, 0o755)?);
                }
            }
            Err(anyhow!("the package is damaged"))
        });
        // Its output is closed, so it exits.
        zstd.wait()?;
        extracted.context("cannot unpack the server")
    }

    /// `GET /packages/FILE` returns a package.
    pub fn routes(&self) -> Router {
        Router::new().route("/packages/{file}", get(export)).with_state(self.clone())
    }

    /// `PUT /packages` stores a package, for a client that has `key`.
    pub fn import_route(&self, key: &Secret) -> Router {
        Router::new().route("/packages", put(import)).with_state((self.clone(), key.clone()))
    }
}

/// The version that new members install.
pub(crate) fn packaged_version() -> Option<Version> {
    Version::parse(SERVER_VERSION, MAJOR_LENGTH)
}

/// That version, if it can replace `installed`. Another major version never does.
pub(crate) fn available_update(installed: &Version) -> Option<Version> {
    packaged_version().filter(|packaged| packaged.is_update_of(installed))
}

/// The version of a `mongod`.
pub(crate) async fn installed_version(program: &Path) -> anyhow::Result<Version> {
    let mut server = Command::new(program);
    server.env(TUNABLES.0, TUNABLES.1);
    Ok(tokio::task::spawn_blocking(move || Version::read(&mut server, MAJOR_LENGTH)).await??)
}

fn keep(file: NamedTempFile, path: &Path, mode: u32) -> io::Result<()> {
    file.as_file().set_permissions(std::fs::Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    std::fs::File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn checksum(file: &mut std::fs::File) -> io::Result<String> {
    let (mut hash, mut chunk) = (digest::Context::new(&digest::SHA256), vec![0; CHUNK]);
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hex::encode(hash.finish())),
            count => hash.update(&chunk[..count]),
        }
    }
}

async fn import(
    State((store, key)): State<(Store, Secret)>,
    headers: HeaderMap,
    body: Body,
) -> Result<(), ApiError> {
    let shown =
        headers.get(AUTHORIZATION).and_then(|value| Credentials::parse(value.to_str().ok()?));
    if !shown.is_some_and(|shown| Keys::parse(&key.0).accept(&shown)) {
        return Err(ApiError::unauthorized("only jobs of the provider's app may import packages"));
    }
    let received = store.receive(body.into_data_stream(), &[SERVER, SHELL]).await;
    received.map_err(|error| ApiError::validation_plain(format!("{error:#}")))
}

async fn export(
    State(store): State<Store>,
    extract::Path(file): extract::Path<String>,
) -> Result<Body, ApiError> {
    let missing = || ApiError::not_found("this job does not have the package");
    let package = [SERVER, SHELL].into_iter().find(|package| package.file == file);
    let file = tokio::fs::File::open(store.path(package.ok_or_else(missing)?)).await;
    Ok(Body::from_stream(ReaderStream::with_capacity(file.map_err(|_| missing())?, CHUNK)))
}

/// Fails if this CPU cannot run the server, which would be killed by SIGILL.
pub(crate) fn check_cpu() -> anyhow::Result<()> {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx") {
        return Ok(());
    }
    bail!(
        "MongoDB 8.0 requires an amd64 CPU with AVX, which this host lacks: in a virtual machine, pass the host's CPU type through"
    )
}
