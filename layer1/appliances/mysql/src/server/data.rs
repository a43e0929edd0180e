//! The directory `db` of a volume: `data`, the binary logs in `log`, the relay logs in `relay`, and a few small files.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, chown, fchown};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use appliance_driver::disk::{self, Space};
use appliance_driver::memory;
use futures_util::{Stream, TryStreamExt as _};
use kit_atomic_file::unless_missing;
use kit_clock::{Clock as _, SystemClock};
use kit_tls::{Authority, Identity, Validity};
use kit_units::Bytes;
use tokio::io::AsyncWriteExt as _;

use super::disk_guard::CHECK_INTERVAL;
use super::gtid::Gtid;
use super::process::{OWNER, Tool, command};
use super::{Config, Error, cannot, relay, settings};
use crate::{accounts, installed};

/// Exists from a promotion until the server has been restarted as a replica.
const PRIMARY: &str = "primary";
/// The position of new data, until the server has stored it.
const ORIGIN: &str = "origin";
/// It changes with each copy and demotion, so that a GTID is never used for two transactions.
const SERVER_ID: &str = "server_id";
const TLS: &str = "tls.pem";
/// Exists beside `db` from the removal of data until other data is in its place.
const INCOMPLETE: &str = "incomplete_copy";
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);

#[derive(Clone, Debug)]
pub(super) struct Data {
    volume: PathBuf,
    root: PathBuf,
}

impl Data {
    pub(super) fn new(volume: &Path) -> Self {
        Self { volume: volume.to_owned(), root: volume.join("db") }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn defaults_option(&self) -> String {
        option("defaults-file", &self.path("my.cnf"))
    }

    /// Whether the volume never had data.
    pub(super) fn is_new(&self) -> bool {
        !self.root.exists() && !self.volume.join(INCOMPLETE).exists()
    }

    pub(super) fn is_usable(&self) -> bool {
        self.root.exists() && !self.volume.join(INCOMPLETE).exists()
    }

    pub(super) fn is_primary(&self) -> bool {
        self.path(PRIMARY).exists()
    }

    pub(super) fn mark_primary(&self, is_primary: bool) -> Result<(), Error> {
        match (self.is_primary(), is_primary) {
            (false, true) => self.write(PRIMARY, ""),
            (true, false) => self.remove_file(PRIMARY),
            _ => Ok(()),
        }
    }

    pub(super) fn origin(&self) -> Result<Option<Gtid>, Error> {
        self.read(ORIGIN)?.map(|text| Gtid::parse(&text)).transpose()
    }

    pub(super) fn remove_origin(&self) -> Result<(), Error> {
        self.remove_file(ORIGIN)
    }

    /// Prepares the files for a start of the server.
    pub(super) fn configure(&self, config: &Config, demote: bool) -> Result<(), Error> {
        let stored = self.read(SERVER_ID)?.and_then(|text| text.parse().ok());
        let server_id = stored.filter(|_| !demote).unwrap_or_else(new_server_id);
        self.write(SERVER_ID, &server_id.to_string())?;
        let (memory, (_, disk)) = (memory::budget().0, self.disk()?);
        self.write("my.cnf", &settings::my_cnf(&self.root, config, server_id, memory, disk))?;
        self.write("init.sql", &accounts::init_sql(&config.password))?;
        if self.read(TLS)?.is_none_or(|pem| Identity::from_pem(&pem, &pem).is_err()) {
            let validity = Validity::starting(SystemClock::start().wall(), CERTIFICATE_VALIDITY);
            let name = format!("leader.{}.discoverd", config.service);
            let identity =
                Authority::generate("Flynn MariaDB", validity)?.issue(&[&name], validity)?;
            self.write(TLS, &format!("{}{}", identity.chain_pem(), identity.key_pem()))?;
        }
        let index = relay::repair(&self.path("relay")).map_err(cannot("repair the relay log"))?;
        self.write("relay/relay.index", &index)
    }

    /// Creates the data of a new cluster. It starts at a random position, which no other cluster has.
    pub(super) async fn initialize(&self) -> Result<(), Error> {
        let staged = self.stage()?;
        let zones = staged.path("tmp/zones.sql");
        staged.write("tmp/zones.sql", "USE mysql;\n")?;
        let file = fs::File::options().append(true).open(&zones);
        let mut convert = command("bin/mariadb-tzinfo-to-sql");
        convert.arg("--skip-write-binlog").arg(installed("share/zoneinfo"));
        Tool::start(convert.stdout(file.map_err(cannot("write to the volume"))?))?.finish().await?;

        let mut install = command("bin/mariadb-install-db");
        install.args(["--no-defaults", "--skip-test-db", "--skip-name-resolve"]);
        install.arg(option("basedir", &installed(""))).arg(option("extra-file", &zones));
        install
            .arg(option("datadir", &staged.path("data")))
            .arg(option("tmpdir", &staged.path("tmp")));
        install.arg(format!("--innodb-log-file-size={}", settings::redo_log_size(self.disk()?.1)));
        // The files are synced at once afterwards.
        install.args(["--innodb-use-native-aio=OFF", "--debug-no-sync"]);
        Tool::start(&mut install)?.finish().await?;
        staged.remove_file("tmp/zones.sql")?;
        self.replace_by(&staged, Gtid { sequence: 1, server: new_server_id() }).await
    }

    /// Checks that a copy of `size` bytes fits. The present data is removed only if the copy needs its space.
    pub(super) fn make_space(&self, size: u64) -> Result<(), Error> {
        remove_tree(&self.staged().root)?;
        let (free, disk) = self.disk()?;
        let needed = size + size / 10 + disk::reserve(disk);
        if free >= needed {
            return Ok(());
        }
        let available = free + disk::usage(&self.root);
        if available < needed {
            return Err(Error::NoSpace { needed: Bytes(needed), available: Bytes(available) });
        }
        self.remove()
    }

    /// Replaces the data with a stream of `mariadb-backup`.
    pub(super) async fn restore(
        &self,
        backup: impl Stream<Item = Result<bytes::Bytes, kit_http::ClientError>>,
    ) -> Result<(), Error> {
        let staged = self.stage()?;
        let exhausted = async {
            while !Space::of(&self.volume).is_ok_and(|space| space == Space::Reserve) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        let extracted = tokio::select! {
            extracted = staged.extract(backup) => extracted,
            () = exhausted => Err(Error::SpaceExhausted),
        };
        match extracted {
            Ok(origin) => self.replace_by(&staged, origin).await,
            Err(error) => {
                drop(remove_tree(&staged.root));
                Err(error)
            }
        }
    }

    async fn extract(
        &self,
        backup: impl Stream<Item = Result<bytes::Bytes, kit_http::ClientError>>,
    ) -> Result<Gtid, Error> {
        let mut unpack = command("bin/mbstream");
        let mut unpack =
            Tool::start(unpack.args(["-x", "-C"]).arg(self.path("data")).stdin(Stdio::piped()))?;
        let stdin = unpack.child.stdin.take();
        let feed = async {
            let (Some(mut stdin), mut backup) = (stdin, pin!(backup)) else { return Ok(()) };
            while let Some(bytes) = backup.try_next().await? {
                stdin.write_all(&bytes).await.map_err(cannot("unpack the copy"))?;
            }
            Ok::<_, Error>(())
        };
        tokio::try_join!(feed, unpack.finish())?;
        let mut prepare = command("bin/mariadb-backup");
        prepare.args(["--no-defaults", "--prepare", "--innodb-use-native-aio=OFF"]);
        Tool::start(prepare.arg(option("target-dir", &self.path("data"))))?.finish().await?;
        let info = self.read("data/mariadb_backup_binlog_info")?.unwrap_or_default();
        Gtid::parse(info.split_whitespace().nth(2).ok_or_else(|| Error::Gtid(info.clone()))?)
    }

    fn staged(&self) -> Self {
        Self { volume: self.volume.clone(), root: self.root.with_extension("new") }
    }

    /// Empty directories beside the data, in which new data is prepared.
    fn stage(&self) -> Result<Self, Error> {
        let staged = self.staged();
        remove_tree(&staged.root)?;
        for name in ["", "data", "log", "relay", "tmp"] {
            let path = staged.path(name);
            let created = fs::DirBuilder::new().mode(0o700).create(&path);
            let owned = created.and_then(|()| chown(&path, Some(OWNER), Some(OWNER)));
            owned.map_err(cannot("create a directory on the volume"))?;
        }
        Ok(staged)
    }

    /// After a power cut, the data is the old one, the new one, or marked as incomplete.
    async fn replace_by(&self, staged: &Self, origin: Gtid) -> Result<(), Error> {
        staged.write(ORIGIN, &origin.to_string())?;
        let directory = fs::File::open(&self.volume).map_err(cannot("open the volume"))?;
        let synced = tokio::task::spawn_blocking(move || rustix::fs::syncfs(&directory)).await;
        let synced = synced.map_err(io::Error::other).and_then(|result| Ok(result?));
        synced.map_err(cannot("sync the volume"))?;
        if self.root.exists() {
            self.remove()?;
        }
        let moved = fs::rename(&staged.root, &self.root)
            .and_then(|()| unless_missing(fs::remove_file(self.volume.join(INCOMPLETE))))
            .and_then(|()| fs::File::open(&self.volume)?.sync_all());
        moved.map_err(cannot("move the new data into place"))
    }

    fn remove(&self) -> Result<(), Error> {
        let marked = kit_atomic_file::replace(&self.volume.join(INCOMPLETE), b"", 0o600);
        marked.map_err(cannot("write to the volume"))?;
        remove_tree(&self.root)
    }

    pub(super) fn disk(&self) -> Result<(u64, u64), Error> {
        disk::free_and_size(&self.volume).map_err(cannot("read the free space of the volume"))
    }

    fn read(&self, name: &str) -> Result<Option<String>, Error> {
        match fs::read_to_string(self.path(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(cannot("read from the volume")),
        }
    }

    /// An unchanged file is not written, so that it needs no free space.
    fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        if fs::read(self.path(name)).is_ok_and(|present| present == text.as_bytes()) {
            return Ok(());
        }
        let written = kit_atomic_file::replace_with(&self.path(name), 0o600, |file| {
            fchown(&*file, Some(OWNER), Some(OWNER))?;
            file.write_all(text.as_bytes())
        });
        written.map_err(cannot("write to the volume"))
    }

    fn remove_file(&self, name: &str) -> Result<(), Error> {
        let removed = unless_missing(fs::remove_file(self.path(name)));
        let synced = removed.and_then(|()| fs::File::open(&self.root)?.sync_all());
        synced.map_err(cannot("remove a file from the volume"))
    }
}

pub(super) fn option(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

fn new_server_id() -> u32 {
    rand::random_range(2..=u32::MAX)
}

fn remove_tree(path: &Path) -> Result<(), Error> {
    unless_missing(fs::remove_dir_all(path)).map_err(cannot("remove old data"))
}
