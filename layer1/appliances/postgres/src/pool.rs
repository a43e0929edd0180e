//! Several sessions that share the work on one database.

use appliance_provider::Result;
use futures_util::future::try_join_all;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio_postgres::{CancelToken, Client, NoTls};

use crate::databases::rows;
use crate::sql;

/// One session for each CPU of the server's host. Together they sort in as much memory as the shared buffers have, and
/// take at most half of the connections of the role `$1`.
const SIZE: &str = "SELECT greatest(1, least(8, \
       (SELECT count(*) FROM regexp_matches(pg_read_file('/proc/stat', 0, 1048576, true), '^cpu[0-9]', 'gn')), \
       pg_size_bytes(current_setting('shared_buffers')) / pg_size_bytes(current_setting('maintenance_work_mem')), \
       (SELECT rolconnlimit / 2 FROM pg_roles WHERE rolname = $1 AND rolconnlimit >= 0)))::int";

/// How many sessions may work on the database of `owner`. `admin` is a session of the superuser.
pub(crate) async fn size(admin: &Client, owner: &str) -> Result<usize> {
    let found = rows(admin, SIZE, &[&owner]).await?;
    Ok(found.first().map_or(1, |row| row.get::<_, i32>(0).unsigned_abs() as usize))
}

/// Dropping it without [`close`](Self::close) cancels the statements of its sessions, which would otherwise run to
/// their end.
pub(crate) struct Pool {
    sessions: Vec<Client>,
    tokens: Vec<CancelToken>,
    tasks: Tasks,
}

impl Pool {
    /// Opens at least one session.
    pub(crate) async fn open<F, E>(
        tasks: &Tasks,
        size: usize,
        connect: impl Fn() -> F,
    ) -> Result<Self, E>
    where
        F: Future<Output = Result<Client, E>>,
    {
        let mut connecting = Vec::new();
        connecting.resize_with(size.max(1), connect);
        let sessions = try_join_all(connecting).await?;
        let tokens = sessions.iter().map(Client::cancel_token).collect();
        Ok(Self { sessions, tokens, tasks: tasks.clone() })
    }

    pub(crate) fn sessions(&self) -> &[Client] {
        &self.sessions
    }

    pub(crate) fn first(&self) -> &Client {
        &self.sessions[0]
    }

    /// Cancels another session's statement together with those of the pool.
    pub(crate) fn also_cancel(&mut self, session: &Client) {
        self.tokens.push(session.cancel_token());
    }

    /// Gives each item, in order, to the next idle session. Returns the results in the order of the items, or the
    /// first error.
    pub(crate) async fn map<'a, T, R, E, F>(
        &'a self,
        items: Vec<T>,
        work: impl Fn(&'a Client, T) -> F,
    ) -> Result<Vec<R>, E>
    where
        F: Future<Output = Result<R, E>>,
    {
        let queue = Mutex::new(items.into_iter().enumerate());
        let results = Mutex::new(Vec::new());
        let mut workers = Vec::new();
        for session in &self.sessions {
            let queue = &queue;
            let results = &results;
            let work = &work;
            workers.push(async move {
                loop {
                    let Some((position, item)) = queue.lock().next() else { return Ok::<_, E>(()) };
                    let result = work(session, item).await?;
                    results.lock().push((position, result));
                }
            });
        }
        try_join_all(workers).await?;
        let mut results = results.into_inner();
        results.sort_by_key(|(position, _)| *position);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Closes sessions that are idle.
    pub(crate) fn close(mut self) {
        self.tokens.clear();
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        for token in self.tokens.drain(..) {
            self.tasks.spawn_until_stop("cancel", async move {
                drop(sql::with_timeout(token.cancel_query(NoTls)).await);
            });
        }
    }
}
