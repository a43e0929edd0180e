//! The contents of files, by id: in rows of PostgreSQL, in files of a directory, or in a bucket (`s3`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream;
use kit_pg::{PgError, Pool};
use tokio::fs;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use uuid::Uuid;

use crate::catalogue::{self, File};
use crate::reserve::Growth;
use crate::s3::Buckets;
use crate::s3::objects::{self, Object, ObjectWriter};

/// Bytes of one row, one read, one write.
pub(crate) const CHUNK: usize = 1 << 20;

/// Where contents are stored unless a bucket is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    Postgres,
    /// Files of a directory.
    Fs,
}

impl Backend {
    /// The name in the column `backend`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Fs => "fs",
        }
    }
}

/// Where the contents of a new or moved file are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Postgres,
    Fs,
    Bucket(Object),
}

impl Place {
    /// The value of the column `backend`.
    pub(crate) fn backend(self) -> &'static str {
        match self {
            Self::Postgres => Backend::Postgres.as_str(),
            Self::Fs => Backend::Fs.as_str(),
            Self::Bucket(_) => "s3",
        }
    }

    /// The value of the column `object_id`.
    pub(crate) fn object(self) -> Option<Uuid> {
        if let Self::Bucket(object) = self { Some(object.id) } else { None }
    }
}

/// Why contents cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContentsError {
    #[error("the database failed")]
    Database(#[from] PgError),
    #[error("error {doing} in the blob directory")]
    File {
        doing: &'static str,
        #[source]
        source: std::io::Error,
    },
    #[error("the database's disk is nearly full")]
    DiskFull,
    #[error("file {0} is truncated")]
    Truncated(Uuid),
    #[error("file {id} is stored in backend {backend:?}, which is not configured")]
    UnknownBackend { id: Uuid, backend: String },
    #[error(transparent)]
    Bucket(#[from] kit_storage::StorageError),
    #[error("too many transfers to and from the bucket are in progress")]
    Busy,
    #[error("the object {0} is missing from the bucket, or was changed")]
    Damaged(String),
    #[error("file {0} does not match its digest")]
    Digest(Uuid),
}

/// The backends of one server: always PostgreSQL, and a directory and buckets if they are configured.
#[derive(Clone, Debug)]
pub(crate) struct Contents {
    pool: Pool,
    dir: Option<PathBuf>,
    pub buckets: Arc<Buckets>,
}

impl Contents {
    pub(crate) fn new(pool: Pool, dir: Option<PathBuf>) -> Self {
        Self { pool, dir, buckets: Arc::new(Buckets::new()) }
    }

    /// A new file's writer.
    pub(crate) async fn create(
        &self,
        backend: Backend,
        name: &str,
    ) -> Result<Writer, ContentsError> {
        self.writer(Uuid::new_v4(), backend, name).await
    }

    /// A writer for a copy of the file `id`, in the place where it belongs.
    pub(crate) async fn create_for_move(
        &self,
        id: Uuid,
        name: &str,
    ) -> Result<Writer, ContentsError> {
        self.writer(id, Backend::Postgres, name).await
    }

    async fn writer(
        &self,
        id: Uuid,
        backend: Backend,
        name: &str,
    ) -> Result<Writer, ContentsError> {
        let sink = match (backend, &self.dir) {
            (Backend::Fs, Some(dir)) => {
                let path = path_of(dir, id);
                let parent = path.parent().unwrap_or(dir);
                fs::create_dir_all(parent).await.map_err(file_error("creating a directory"))?;
                let file = fs::File::create(&path).await.map_err(file_error("creating a file"))?;
                Sink::Fs { file, path }
            }
            (Backend::Fs, None) => {
                return Err(ContentsError::UnknownBackend { id, backend: "fs".to_owned() });
            }
            (Backend::Postgres, _) => {
                match ObjectWriter::begin(&self.pool, &self.buckets, id, name).await? {
                    Some(writer) => Sink::Bucket(writer),
                    None => Sink::Postgres { pool: self.pool.clone(), growth: Growth::default() },
                }
            }
        };
        Ok(Writer { id, at: 0, sink })
    }

    /// `length` bytes of `file`, beginning at `from`.
    pub(crate) fn read(
        &self,
        file: &File,
        from: u64,
        length: u64,
    ) -> impl Stream<Item = Result<Bytes, ContentsError>> + Send + use<> {
        let source = match (file.backend.as_str(), &self.dir) {
            ("postgres" | "s3", _) => Source::Movable(file.object),
            ("fs", Some(dir)) => Source::Fs { path: path_of(dir, file.id), file: None },
            _ => Source::Unknown(file.backend.clone()),
        };
        let end = from.saturating_add(length);
        Reader { contents: self.clone(), id: file.id, source, at: from, end }.into_stream()
    }

    /// All of a file that [`catalogue::locate`] has found.
    pub(crate) fn read_located(
        &self,
        id: Uuid,
        object: Option<Uuid>,
        size: u64,
    ) -> impl Stream<Item = Result<Bytes, ContentsError>> + Send + use<> {
        let source = Source::Movable(object);
        Reader { contents: self.clone(), id, source, at: 0, end: size }.into_stream()
    }

    /// Removes what was written of a new file.
    pub(crate) async fn abandon(&self, writer: Writer) -> Result<(), ContentsError> {
        match writer.place() {
            Place::Bucket(object) => Ok(object.abandon(&self.pool).await?),
            place @ (Place::Postgres | Place::Fs) => self.remove(writer.id, place.backend()).await,
        }
    }

    /// Removes the contents of `id`, if they exist.
    pub(crate) async fn remove(&self, id: Uuid, backend: &str) -> Result<(), ContentsError> {
        match (backend, &self.dir) {
            ("postgres", _) => {
                let client = self.pool.client().await?;
                let query = "DELETE FROM file_chunks WHERE file_id = $1";
                client.execute(query, &[&id]).await.map_err(PgError::from)?;
                Ok(())
            }
            ("fs", Some(dir)) => match fs::remove_file(path_of(dir, id)).await {
                Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                    Err(file_error("removing a file")(source))
                }
                _ => Ok(()),
            },
            _ => Err(ContentsError::UnknownBackend { id, backend: backend.to_owned() }),
        }
    }
}

impl Contents {
    /// Removes files of the directory that are older than `age` and in no row.
    pub(crate) async fn remove_orphans(
        &self,
        client: &kit_pg::Client,
        age: std::time::Duration,
    ) -> Result<(), ContentsError> {
        let Some(dir) = &self.dir else { return Ok(()) };
        for (id, path) in old_files(dir, age).await.map_err(file_error("listing"))? {
            let query = "SELECT 1 FROM files WHERE file_id = $1";
            let known = client.query_opt(query, &[&id]).await.map_err(PgError::from)?;
            if known.is_none() {
                fs::remove_file(&path).await.map_err(file_error("removing a file"))?;
            }
        }
        Ok(())
    }
}

async fn old_files(dir: &Path, age: std::time::Duration) -> std::io::Result<Vec<(Uuid, PathBuf)>> {
    let mut found = Vec::new();
    let mut groups = fs::read_dir(dir).await?;
    while let Some(group) = groups.next_entry().await? {
        if !group.file_type().await?.is_dir() {
            continue;
        }
        let mut files = fs::read_dir(group.path()).await?;
        while let Some(file) = files.next_entry().await? {
            let modified = file.metadata().await?.modified()?;
            let is_old = modified.elapsed().is_ok_and(|elapsed| elapsed > age);
            let id = file.file_name().to_str().and_then(|name| name.parse().ok());
            found.extend(id.filter(|_| is_old).map(|id| (id, file.path())));
        }
    }
    Ok(found)
}

fn path_of(dir: &Path, id: Uuid) -> PathBuf {
    let name = id.to_string();
    dir.join(&name[..2]).join(name)
}

fn file_error(doing: &'static str) -> impl FnOnce(std::io::Error) -> ContentsError {
    move |source| ContentsError::File { doing, source }
}

/// Writes one new file.
#[derive(Debug)]
pub(crate) struct Writer {
    pub id: Uuid,
    at: u64,
    sink: Sink,
}

#[derive(Debug)]
enum Sink {
    Postgres { pool: Pool, growth: Growth },
    Fs { file: fs::File, path: PathBuf },
    Bucket(ObjectWriter),
}

impl Writer {
    pub(crate) fn place(&self) -> Place {
        match &self.sink {
            Sink::Postgres { .. } => Place::Postgres,
            Sink::Fs { .. } => Place::Fs,
            Sink::Bucket(writer) => Place::Bucket(writer.object),
        }
    }

    /// Appends; at most [`CHUNK`] bytes a call.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), ContentsError> {
        match &mut self.sink {
            Sink::Postgres { pool, growth } => {
                let at = i64::try_from(self.at).unwrap_or(i64::MAX);
                let client = pool.client().await?;
                if growth.is_too_large(&client).await? {
                    return Err(ContentsError::DiskFull);
                }
                // Not durable by itself: the commit that names the file counts the chunks and makes them durable.
                // A repeated move finds the same chunks there.
                let query = "INSERT INTO file_chunks (file_id, at, data) \
                             SELECT $1::uuid, $2::bigint, $3::bytea \
                             WHERE set_config('synchronous_commit', 'off', true) = 'off' \
                             AND NOT EXISTS (SELECT 1 FROM file_chunks WHERE file_id = $1 AND at = $2)";
                client.execute(query, &[&self.id, &at, &bytes]).await.map_err(PgError::from)?;
            }
            Sink::Fs { file, .. } => {
                file.write_all(bytes).await.map_err(file_error("writing"))?;
            }
            Sink::Bucket(writer) => writer.write(bytes).await?,
        }
        self.at += bytes.len() as u64;
        Ok(())
    }

    /// Makes what was written durable.
    pub(crate) async fn finish(&mut self) -> Result<(), ContentsError> {
        let (file, path) = match &mut self.sink {
            Sink::Postgres { .. } => return Ok(()),
            Sink::Fs { file, path } => (file, path),
            Sink::Bucket(writer) => return writer.flush().await,
        };
        file.sync_all().await.map_err(file_error("syncing a file"))?;
        for dir in path.ancestors().skip(1).take(2) {
            let dir = fs::File::open(dir).await.map_err(file_error("opening a directory"))?;
            dir.sync_all().await.map_err(file_error("syncing a directory"))?;
        }
        Ok(())
    }
}

struct Reader {
    contents: Contents,
    id: Uuid,
    source: Source,
    at: u64,
    end: u64,
}

enum Source {
    /// An object in a bucket, or else chunks in the database.
    Movable(Option<Uuid>),
    Fs {
        path: PathBuf,
        file: Option<fs::File>,
    },
    Unknown(String),
}

impl Reader {
    fn into_stream(self) -> impl Stream<Item = Result<Bytes, ContentsError>> + Send {
        stream::try_unfold(self, |mut reader| async move {
            Ok(reader.next().await?.map(|bytes| (bytes, reader)))
        })
    }

    async fn next(&mut self) -> Result<Option<Bytes>, ContentsError> {
        if self.at >= self.end {
            return Ok(None);
        }
        let mut bytes = loop {
            match self.read().await {
                Ok(bytes) => break bytes,
                Err(error @ ContentsError::Database(_)) => return Err(error),
                Err(error) => self.follow_move().await?.then_some(()).ok_or(error)?,
            }
        };
        let wanted = usize::try_from(self.end - self.at).unwrap_or(usize::MAX);
        bytes.truncate(wanted);
        self.at += bytes.len() as u64;
        Ok(Some(bytes))
    }

    async fn read(&mut self) -> Result<Bytes, ContentsError> {
        let (Contents { pool, buckets, .. }, id, at) = (&self.contents, self.id, self.at);
        let bytes = match &mut self.source {
            Source::Movable(None) => read_row(pool, id, at).await?,
            Source::Movable(Some(object)) => objects::read(pool, buckets, *object, at).await?,
            Source::Fs { path, file } => read_file(path, file, id, at).await?,
            Source::Unknown(backend) => {
                return Err(ContentsError::UnknownBackend { id, backend: backend.clone() });
            }
        };
        if bytes.is_empty() { Err(ContentsError::Truncated(id)) } else { Ok(bytes) }
    }

    /// Switches to the file's new place. False if it has not been moved.
    async fn follow_move(&mut self) -> Result<bool, PgError> {
        let Source::Movable(object) = &mut self.source else { return Ok(false) };
        let found = catalogue::locate(&self.contents.pool, self.id).await?;
        Ok(found.is_some_and(|(_, current)| std::mem::replace(object, current) != current))
    }
}

/// The bytes from `at` to the end of their row.
async fn read_row(pool: &Pool, id: Uuid, at: u64) -> Result<Bytes, ContentsError> {
    let client = pool.client().await?;
    let query = "SELECT at, data FROM file_chunks WHERE file_id = $1 AND at <= $2 \
                    ORDER BY at DESC LIMIT 1";
    let at = i64::try_from(at).unwrap_or(i64::MAX);
    let row = client.query_opt(query, &[&id, &at]).await.map_err(PgError::from)?;
    let row = row.ok_or(ContentsError::Truncated(id))?;
    let (begin, data): (i64, Vec<u8>) = (row.get(0), row.get(1));
    let skip = usize::try_from(at - begin).unwrap_or(usize::MAX).min(data.len());
    Ok(Bytes::from(data).slice(skip..))
}

async fn read_file(
    path: &Path,
    file: &mut Option<fs::File>,
    id: Uuid,
    at: u64,
) -> Result<Bytes, ContentsError> {
    let open = match file {
        Some(open) => open,
        None => {
            let mut opened = fs::File::open(path).await.map_err(|source| {
                let is_gone = source.kind() == std::io::ErrorKind::NotFound;
                if is_gone {
                    ContentsError::Truncated(id)
                } else {
                    file_error("opening a file")(source)
                }
            })?;
            opened.seek(std::io::SeekFrom::Start(at)).await.map_err(file_error("seeking"))?;
            file.insert(opened)
        }
    };
    let mut buffer = vec![0; 256 << 10];
    let count = open.read(&mut buffer).await.map_err(file_error("reading"))?;
    buffer.truncate(count);
    Ok(Bytes::from(buffer))
}
