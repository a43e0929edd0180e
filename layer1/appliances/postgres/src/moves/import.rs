//! Loads the stream of another server as it arrives. Every statement of it runs in a session of the database's owner.

use std::fs::File;
use std::pin::pin;

use appliance_provider::{ApiError, Database, Input, Result, failure, space};
use bytes::Bytes;
use futures_util::SinkExt as _;
use futures_util::future::try_join_all;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::sync::Mutex;
use tokio_postgres::Client;

use super::stream::{MAX_PIECE, Reader};
use super::unavailable;
use crate::databases::order;
use crate::load::Target;
use crate::load::upload::streamed::Streamed;
use crate::logins::{self, Change};
use crate::pool::{self, Pool};
use crate::{dumps, sql};

/// Why a session has stopped loading rows.
enum Stop {
    Stream(ApiError),
    Statement(String, tokio_postgres::Error),
}

pub(crate) async fn import(
    target: Target<'_>,
    database: &Database,
    input: &mut Input,
) -> Result<Vec<String>> {
    let Database { user, name, .. } = database;
    let admin = dumps::lock(target, database).await?;
    if !target.is_empty(name).await.map_err(|error| unavailable(&error))? {
        return Err(ApiError::validation_plain("cannot move data into a database that has some"));
    }
    // A dump assumes a new database, but the read-only login has privileges in this one.
    // `DROP DATABASE` would prolong the pause, because it waits for a checkpoint and for every session of the server.
    if logins::reader_salt(&admin, database).await?.is_some() {
        let session = target.connect_admin(name).await.map_err(|error| unavailable(&error))?;
        order(&session, &format!("DROP OWNED BY \"{}\"", logins::reader(user))).await?;
    }

    let size = pool::size(&admin, user).await?;
    let warnings = match load(target, database, size, Reader::new(input)).await {
        Err(_) if dumps::is_stopped(&admin, name).await => return Err(space::exhausted()),
        loaded => loaded?,
    };
    logins::refresh_reader(target, database, Change::Database).await;
    // The load has waited for neither the disk nor a replica.
    sql::write_nothing(&admin).await.map_err(|error| unavailable(&error))?;
    Ok(warnings)
}

async fn load(
    target: Target<'_>,
    database: &Database,
    size: usize,
    mut reader: Reader<'_>,
) -> Result<Vec<String>> {
    let Database { user, password, name } = database;
    // Sessions that begin after the dump has run would get the app's settings.
    let pool = Pool::open(target.tasks, size, || target.connect_owner(name, user, password));
    let mut pool = pool.await.map_err(|error| unavailable(&error))?;
    let ends = pipe::pipe().and_then(|(writer, script)| Ok((writer, script.into_blocking_fd()?)));
    let (writer, script) = ends.map_err(|error| failure("cannot create a pipe", &error))?;
    let ((), mut dump) = tokio::try_join!(
        forward_script(&mut reader, writer),
        Streamed::start(target, database, File::from(script)),
    )?;
    // A move accepts no warning, and the rows may belong to a table that is missing now.
    if dump.has_warnings() {
        pool.close();
        return Ok(dump.into_warnings());
    }
    dump.prepare_for_rows(&mut pool).await?;
    let reader = Mutex::new(reader);
    let mut loading = Vec::new();
    for session in pool.sessions() {
        loading.push(load_batches(session, &reader));
    }
    try_join_all(loading).await.map_err(|stop| match stop {
        Stop::Stream(error) => error,
        Stop::Statement(sql, error) => dump.failed(&sql, &error),
    })?;
    dump.finish(&pool).await?;
    pool.close();
    Ok(dump.into_warnings())
}

async fn forward_script(reader: &mut Reader<'_>, mut writer: pipe::Sender) -> Result<()> {
    while let Some(chunk) = reader.script().await? {
        // The load has stopped, and returns its own error.
        if writer.write_all(&chunk).await.is_err() {
            break;
        }
    }
    Ok(())
}

async fn load_batches(session: &Client, reader: &Mutex<Reader<'_>>) -> Result<(), Stop> {
    loop {
        let mut reader = reader.lock().await;
        let Some(statement) = reader.statement().await.map_err(Stop::Stream)? else {
            return Ok(());
        };
        let failed = |error| Stop::Statement(statement.clone(), error);
        let mut rows = reader.piece().await.map_err(Stop::Stream)?;
        // The other sessions wait only for a batch that has several pieces.
        let mut rest = (rows.len() == MAX_PIECE).then_some(reader);
        let mut sink = pin!(session.copy_in::<_, Bytes>(&statement).await.map_err(failed)?);
        while let Some(reader) = &mut rest {
            sink.send(rows).await.map_err(failed)?;
            rows = reader.piece().await.map_err(Stop::Stream)?;
            rest = rest.filter(|_| rows.len() == MAX_PIECE);
        }
        sink.send(rows).await.map_err(failed)?;
        sink.as_mut().finish().await.map_err(failed)?;
    }
}
