//! The data directory of a server: created, configured, and marked while it is an incomplete copy.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};

use crate::Account;
use crate::certificate;
use crate::server::{Installation, ServerError};
use crate::settings::{PG_IDENT_CONF, Settings, TLS_FILE};

/// The file that makes a server start as a replica.
const REPLICA_FILE: &str = "standby.signal";
/// The file with the passwords of upstreams.
const PASSWORD_FILE: &str = "upstream.pgpass";
/// The file beside the data directory that exists while a program changes the data file by file.
const INCOMPLETE_FILE: &str = "incomplete_copy";

/// The data directory `db` of a volume.
#[derive(Clone, Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    account: Account,
}

impl DataDirectory {
    pub(crate) fn new(volume: &Path, account: Account) -> Self {
        Self { path: volume.join("db"), account }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn volume(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }

    pub(crate) fn account(&self) -> Account {
        self.account
    }

    /// Whether there is data that a server can start with.
    pub(crate) fn is_usable(&self) -> bool {
        self.path.join("PG_VERSION").exists() && !self.is_incomplete()
    }

    /// Whether the data was removed or half replaced, so that only another peer has it.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.incomplete_file().exists()
    }

    /// Whether the data is that of a replica, which was not promoted.
    pub(crate) fn is_replica(&self) -> bool {
        self.path.join(REPLICA_FILE).exists()
    }

    /// Whether the data was copied or rewound, and no server has started with it since.
    pub(crate) fn has_backup_label(&self) -> bool {
        self.path.join("backup_label").exists()
    }

    /// Whether the last server was shut down cleanly, as a primary or as a replica.
    pub(crate) fn was_shut_down(&self) -> Result<bool, ServerError> {
        let control = self.read_control()?;
        // `ControlFileData.state` in pg_control.h: DB_SHUTDOWNED or DB_SHUTDOWNED_IN_RECOVERY.
        Ok([1_u32, 2].iter().any(|state| control.get(16..20) == Some(&state.to_ne_bytes()[..])))
    }

    pub(crate) fn read_control(&self) -> Result<Vec<u8>, ServerError> {
        let path = self.path.join("global/pg_control");
        fs::read(&path).map_err(file_error("read", &path))
    }

    /// Makes the next start that of a replica.
    pub(crate) fn become_replica(&self) -> Result<(), ServerError> {
        self.write(REPLICA_FILE, "")
    }

    /// Notes that the data is about to be changed file by file, so that no server starts with half of it.
    pub(crate) fn note_incomplete(&self) -> Result<(), ServerError> {
        let file = self.incomplete_file();
        kit_atomic_file::replace(&file, b"", 0o600).map_err(file_error("write", &file))
    }

    pub(crate) fn note_complete(&self) -> Result<(), ServerError> {
        remove_if_there(&self.incomplete_file())
    }

    fn incomplete_file(&self) -> PathBuf {
        self.path.with_file_name(INCOMPLETE_FILE)
    }

    /// Writes the server's configuration and its certificate. The certificate is kept if there is one.
    pub(crate) fn configure(
        &self,
        conf: &str,
        service: &str,
        is_team_server: bool,
    ) -> Result<(), ServerError> {
        self.write("postgresql.conf", conf)?;
        self.write("pg_ident.conf", PG_IDENT_CONF)?;
        self.write("pg_hba.conf", &Settings::pg_hba_conf(is_team_server))?;
        let name = format!("leader.{service}.discoverd");
        let tls = certificate::load_or_create(&self.path.join(TLS_FILE), &[&name]);
        self.write(TLS_FILE, &tls.map_err(ServerError::Certificate)?)
    }

    /// Writes a file in the data directory that only the server's account can read.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<(), ServerError> {
        let path = self.path.join(name);
        let written = kit_atomic_file::replace_with(&path, 0o600, |file| {
            fchown(&*file, Some(self.account.uid), Some(self.account.gid))?;
            file.write_all(text.as_bytes())
        });
        written.map_err(file_error("write", &path))
    }

    /// Removes the lock file of an earlier server.
    pub(crate) fn remove_lock(&self) -> Result<(), ServerError> {
        remove_if_there(&self.path.join("postmaster.pid"))
    }

    /// Writes the passwords of upstreams, and returns the file's path. They are not in the configuration, because the
    /// server logs its changes.
    pub(crate) fn write_passwords(&self, text: &str) -> Result<PathBuf, ServerError> {
        self.write(PASSWORD_FILE, text)?;
        Ok(self.path.join(PASSWORD_FILE))
    }

    /// Creates an empty database.
    pub(crate) async fn initialize(&self, installation: Installation) -> Result<(), ServerError> {
        let staged = self.stage()?;
        let initdb = installation.command("initdb", self.account).args([
            "--username=postgres",
            "--encoding=UTF8",
            "--auth-local=trust",
            "--auth-host=scram-sha-256",
            "--data-checksums",
            "--no-sync",
            "--locale=C.UTF-8",
            "--pgdata",
        ]);
        initdb.args([&staged]).run().await?;
        self.replace_by(&staged).await
    }

    /// An empty directory beside the data, in which new data is prepared.
    pub(crate) fn stage(&self) -> Result<PathBuf, ServerError> {
        let staged = self.path.with_extension("new");
        self.remove_staged()?;
        create_owned(&staged, 0o700, self.account)?;
        Ok(staged)
    }

    /// Frees the space of data whose preparation did not complete.
    pub(crate) fn remove_staged(&self) -> Result<(), ServerError> {
        remove_tree_if_there(&self.path.with_extension("new"))
    }

    /// Puts the prepared data in place of the present one, so that after a power cut it is complete or missing.
    pub(crate) async fn replace_by(&self, staged: &Path) -> Result<(), ServerError> {
        sync(staged).await?;
        if self.path.exists() {
            self.remove()?;
        }
        fs::rename(staged, &self.path).map_err(file_error("move into place", staged))?;
        self.note_complete()?;
        let parent = self.volume();
        let directory = fs::File::open(parent).map_err(file_error("open", parent))?;
        directory.sync_all().map_err(file_error("make durable", parent))
    }

    /// Removes all data. Until other data is in its place, the rest of an interrupted removal counts as incomplete.
    pub(crate) fn remove(&self) -> Result<(), ServerError> {
        self.note_incomplete()?;
        remove_tree_if_there(&self.path)
    }
}

/// Makes everything durable that was written to the file system of `path`: much faster than file by file.
pub(crate) async fn sync(path: &Path) -> Result<(), ServerError> {
    let directory = fs::File::open(path).map_err(file_error("open", path))?;
    let synced = tokio::task::spawn_blocking(move || rustix::fs::syncfs(&directory)).await;
    let synced = synced.map_err(std::io::Error::other).and_then(|done| Ok(done?));
    synced.map_err(file_error("make durable", path))
}

/// Creates a directory for `account`, or changes the owner and mode of an existing one.
pub(crate) fn create_owned(path: &Path, mode: u32, account: Account) -> Result<(), ServerError> {
    fs::create_dir_all(path).map_err(file_error("make", path))?;
    chown(path, Some(account.uid), Some(account.gid)).map_err(file_error("give away", path))?;
    let mode = fs::Permissions::from_mode(mode);
    fs::set_permissions(path, mode).map_err(file_error("protect", path))
}

pub(crate) fn remove_if_there(path: &Path) -> Result<(), ServerError> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(file_error("remove", path)(source))
        }
        _ => Ok(()),
    }
}

pub(crate) fn remove_tree_if_there(path: &Path) -> Result<(), ServerError> {
    match fs::remove_dir_all(path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(file_error("remove", path)(source))
        }
        _ => Ok(()),
    }
}

fn file_error(doing: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> ServerError {
    let path = path.display().to_string();
    move |source| ServerError::File { doing, path, source }
}
