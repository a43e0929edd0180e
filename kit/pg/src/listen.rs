//! Notifications by `LISTEN`, without their contents. Because notifications can be lost with a
//! connection, callers read their table again after each notification and after each new
//! connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::poll_fn;
use futures_util::{FutureExt as _, StreamExt as _};
use kit_backoff::Backoff;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_postgres::AsyncMessage;

use crate::error::PgError;
use crate::settings::Settings;

/// After this time without a notification, the connection is checked.
const PROBE: Duration = Duration::from_secs(20);

/// The notifications of any number of channels, which share one connection. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Notifications {
    channels: Arc<Mutex<BTreeMap<String, watch::Sender<()>>>>,
    is_connected: watch::Sender<bool>,
}

/// Waits for changes of a table.
#[derive(Clone, Debug)]
pub struct Listener {
    wakes: watch::Receiver<()>,
    is_connected: watch::Receiver<bool>,
}

impl Listener {
    /// Waits until there was a notification or a new connection since the last call. Several of
    /// them count as one. Never returns after the listener's task was stopped.
    pub async fn woken(&mut self) {
        if self.wakes.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Like [`woken`](Self::woken), but also returns while there is no connection, so that the caller can poll.
    pub async fn woken_or_disconnected(&mut self) {
        tokio::select! {
            biased;
            _ = self.wakes.changed() => {}
            _ = self.is_connected.wait_for(|is_connected| !is_connected) => {}
        }
    }
}

impl Notifications {
    /// A listener for what happens from now on.
    pub fn subscribe(&self, channel: &str) -> Listener {
        let wakes = self.channels.lock().entry(channel.to_owned()).or_default().subscribe();
        Listener { wakes, is_connected: self.is_connected.subscribe() }
    }

    /// Listens on `channels` until the task node is stopped, and reconnects after errors.
    pub fn listen(&self, tasks: &Tasks, settings: &Settings, channels: &[&str]) {
        let settings = settings.for_listener();
        // Flynn's channels contain no quotes.
        let commands = channels.iter().map(|it| format!("LISTEN \"{}\"", it.replace('"', "")));
        let command = Vec::from_iter(commands).join("; ");
        let notifications = self.clone();
        tasks.spawn_until_stop("listen", async move {
            let mut pause =
                Backoff::new(Duration::from_millis(100), Duration::from_secs(5), rand::random());
            loop {
                let ended = listen_once(&settings, &command, &notifications, &mut pause).await;
                notifications.is_connected.send_replace(false);
                tracing::info!(error = %ended, "the notification connection was closed, reconnecting");
                tokio::time::sleep(pause.next_delay()).await;
            }
        });
    }

    fn connected(&self) {
        self.is_connected.send_replace(true);
        self.channels.lock().values().for_each(|wake| wake.send_replace(()));
    }

    fn deliver(&self, message: &AsyncMessage) {
        if let AsyncMessage::Notification(notification) = message
            && let Some(wake) = self.channels.lock().get(notification.channel())
        {
            wake.send_replace(());
        }
    }
}

/// Listens on one channel, with a connection of its own.
pub fn listen(tasks: &Tasks, settings: &Settings, channel: &str) -> Listener {
    let notifications = Notifications::default();
    let listener = notifications.subscribe(channel);
    notifications.listen(tasks, settings, &[channel]);
    listener
}

/// Listens on one connection until it ends.
async fn listen_once(
    settings: &Settings,
    command: &str,
    notifications: &Notifications,
    pause: &mut Backoff,
) -> PgError {
    let (client, mut connection) = match settings.connect().await {
        Ok(connected) => connected,
        Err(error) => return error,
    };
    let mut messages = poll_fn(move |cx| connection.poll_message(cx));
    let mut begin = std::pin::pin!(client.batch_execute(command).fuse());
    let mut listens = false;
    loop {
        tokio::select! {
            begun = &mut begin, if !listens => match begun {
                Ok(()) => {
                    listens = true;
                    pause.reset();
                    notifications.connected();
                }
                Err(error) => return error.into(),
            },
            message = messages.next() => match message {
                Some(Ok(message)) => notifications.deliver(&message),
                Some(Err(error)) => return error.into(),
                None => return PgError::Unavailable(None),
            },
            () = tokio::time::sleep(PROBE) => {
                if let Err(error) = probe(&client, &mut messages, notifications).await {
                    return error;
                }
            }
        }
    }
}

/// Checks a connection with a query. Its messages have to be read to get the result.
async fn probe<S>(
    client: &tokio_postgres::Client,
    messages: &mut S,
    notifications: &Notifications,
) -> Result<(), PgError>
where
    S: futures_util::Stream<Item = Result<AsyncMessage, tokio_postgres::Error>> + Unpin,
{
    let mut asked = std::pin::pin!(tokio::time::timeout(PROBE, client.simple_query("SELECT 1")));
    loop {
        tokio::select! {
            answer = &mut asked => return match answer {
                Ok(answer) => answer.map(drop).map_err(PgError::from),
                Err(_) => Err(PgError::Timeout { what: "a connection check" }),
            },
            message = messages.next() => match message {
                Some(Ok(message)) => notifications.deliver(&message),
                Some(Err(error)) => return Err(error.into()),
                None => return Err(PgError::Unavailable(None)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server::TestDatabase;

    /// Time limit for a notification. Only a lost one takes as long.
    const DEADLINE: Duration = Duration::from_secs(60);

    async fn wait(listener: &mut Listener) {
        tokio::time::timeout(DEADLINE, listener.woken()).await.expect("woken in time");
    }

    #[tokio::test]
    async fn a_listener_wakes_on_notifications_and_after_a_lost_connection() {
        let database = TestDatabase::create().await;
        let tasks = Tasks::root("test");
        let mut listener = listen(&tasks, database.settings(), "changes");
        wait(&mut listener).await;
        let client = database.pool().client().await.unwrap();
        client.batch_execute("NOTIFY changes, 'x'").await.unwrap();
        wait(&mut listener).await;
        let kill = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                    WHERE application_name = 'listener' AND datname = current_database()";
        client.batch_execute(kill).await.unwrap();
        wait(&mut listener).await;
        client.batch_execute("NOTIFY changes").await.unwrap();
        wait(&mut listener).await;
        tasks.shutdown(DEADLINE).await;
    }

    #[tokio::test]
    async fn channels_are_separate_and_a_lost_connection_is_reported() {
        let database = TestDatabase::create().await;
        let tasks = Tasks::root("test");
        let client = database.pool().client().await.unwrap();
        client.batch_execute("CREATE DATABASE other").await.unwrap();
        let settings = database.settings().database("other");
        let notifications = Notifications::default();
        let mut first = notifications.subscribe("first");
        notifications.listen(&tasks, &settings, &["first", "second"]);
        wait(&mut first).await;
        let mut second = notifications.subscribe("second");
        let sender = crate::Pool::new(&settings, 1).unwrap().client().await.unwrap();
        sender.batch_execute("NOTIFY second").await.unwrap();
        wait(&mut second).await;
        assert!(first.woken_or_disconnected().now_or_never().is_none());
        client.batch_execute("DROP DATABASE other WITH (FORCE)").await.unwrap();
        for _ in 0..2 {
            tokio::time::timeout(DEADLINE, first.woken_or_disconnected()).await.unwrap();
        }
        assert!(first.woken().now_or_never().is_none());
        tasks.shutdown(DEADLINE).await;
    }
}
