//! The WebSocket of a terminal.
//!
//! Binary messages are the terminal's input and output; text messages are JSON. The browser's first message has the
//! form token, which a URL would leak into logs. Both directions have a window, so a slow side holds back the other
//! one, and the socket is always read: its end is noticed even while the process reads no input. When the connection
//! to the controller closes, the host stops the process.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use controller_api::{NewExec, NewJob, Role};
use futures_util::{SinkExt as _, StreamExt as _, stream};
use host_api::Attachment;
use host_api::frame::{ClientFrame, ServerFrame};
use http::header::{SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY};
use http::{HeaderMap, HeaderValue};
use kit_http::Upgraded;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{self, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, handshake};

use super::command;
use crate::error::{Error, Result};
use crate::page::AppPage;
use crate::security;

const MAX_MESSAGE: usize = 16 << 10;
/// The number of the browser's messages that may wait for the process.
const INPUT_WINDOW: usize = 8;
/// The bytes of output that the browser may not have shown yet.
const OUTPUT_WINDOW: usize = 256 << 10;
const START_TIMEOUT: Duration = Duration::from_secs(30);
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// After this time without a message or a pong, the browser is gone.
const SILENCE: Duration = Duration::from_secs(90);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const SIGHUP: u32 = 1;

type Socket = WebSocketStream<Upgraded>;

#[derive(Deserialize)]
struct Start {
    token: String,
    /// Empty for a new job.
    job: String,
    command: String,
    columns: u16,
    rows: u16,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum FromBrowser {
    Resize { columns: u16, rows: u16 },
    Shown { bytes: usize },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum ToBrowser {
    Started {
        window: usize,
    },
    /// One input or resize message has left the window.
    Written,
    Exited {
        status: u32,
    },
    Failed {
        message: String,
    },
}

pub(super) async fn open(page: AppPage, mut request: Request) -> Result<Response> {
    page.require(Role::Deployer)?;
    let key = request
        .headers()
        .get(SEC_WEBSOCKET_KEY)
        .filter(|_| request.headers().contains_key(http::header::UPGRADE));
    let accept = handshake::derive_accept_key(key.ok_or(Error::NotFound)?.as_bytes());
    let permit = page.site.pools.terminals.take(&page.who, 1)?;
    let headers = request.headers().clone();
    let (mut response, upgrading) = kit_http::accept_upgrade(&mut request, "websocket");
    let accept = HeaderValue::try_from(accept).map_err(|_| Error::Internal)?;
    response.headers_mut().insert(SEC_WEBSOCKET_ACCEPT, accept);
    page.site.tasks.clone().spawn_until_stop("terminal", async move {
        let _permit = permit;
        let Ok(connection) = upgrading.connection().await else { return };
        let config = WebSocketConfig::default()
            .read_buffer_size(4096)
            .write_buffer_size(0)
            .max_frame_size(Some(MAX_MESSAGE))
            .max_message_size(Some(MAX_MESSAGE));
        let mut socket =
            Socket::from_raw_socket(connection, protocol::Role::Server, Some(config)).await;
        let end = match start(&page, &headers, &mut socket).await {
            Ok(job) => relay(&mut socket, job).await,
            Err(error) => Some(ToBrowser::Failed { message: error.message() }),
        };
        // A socket that is dropped with unread input is reset, and the browser could lose the last message.
        let close = async {
            send(&mut socket, json(&end?)).await?;
            socket.close(None).await.ok()?;
            while let Some(Ok(_)) = socket.next().await {}
            Some(())
        };
        let _ = timeout(CLOSE_TIMEOUT, close).await;
    });
    Ok(response)
}

async fn start(page: &AppPage, headers: &HeaderMap, socket: &mut Socket) -> Result<Upgraded> {
    let start = match timeout(START_TIMEOUT, socket.next()).await {
        Ok(Some(Ok(Message::Text(text)))) => serde_json::from_str::<Start>(&text).ok(),
        _ => None,
    };
    let Start { token, job, command, columns: tty_columns, rows: tty_lines } = start
        .ok_or_else(|| Error::invalid("The request for a terminal is invalid. Reload the page."))?;
    security::check_form_token(headers, &token)?;
    let (api, app, args) = (&page.api, &page.app.name, command::split(&command)?);
    let env = BTreeMap::from([("TERM".to_owned(), "xterm-256color".to_owned())]);
    if !job.is_empty() {
        let exec = NewExec { args, env, tty: true, tty_columns, tty_lines, ..NewExec::default() };
        return Ok(api.exec(app, &job, &exec).await?);
    }
    let release = api.app_release(app).await?;
    let job = NewJob {
        args: command::for_new_job(&release, args),
        release: release.id,
        release_env: true,
        disable_log: true,
        env,
        tty: true,
        tty_columns,
        tty_lines,
        ..NewJob::default()
    };
    Ok(api.run_job_attached(app, &job).await?)
}

/// Returns how the process ended, or `None` if the browser left or broke the protocol.
async fn relay(socket: &mut Socket, job: Upgraded) -> Option<ToBrowser> {
    let (mut output, writer) = Attachment::over(job).split();
    let (input, queue) = mpsc::channel::<ClientFrame>(INPUT_WINDOW);
    let written = stream::unfold((queue, writer), async |(mut queue, mut writer)| {
        writer.send(&queue.recv().await?).await.ok()?;
        Some(((), (queue, writer)))
    });
    let mut written = std::pin::pin!(written.fuse());
    let (mut unshown, mut heard, mut pings) = (0_usize, Instant::now(), interval(PING_INTERVAL));
    let session = async {
        send(socket, json(&ToBrowser::Started { window: INPUT_WINDOW })).await?;
        loop {
            tokio::select! {
                message = socket.next() => {
                    heard = Instant::now();
                    match message?.ok()? {
                        // An empty frame would end the process's input.
                        Message::Binary(bytes) if !bytes.is_empty() => input.try_send(ClientFrame::Stdin(bytes)).ok()?,
                        Message::Text(text) => match serde_json::from_str(&text).ok()? {
                            FromBrowser::Shown { bytes } => unshown = unshown.saturating_sub(bytes),
                            FromBrowser::Resize { columns, rows } => {
                                input.try_send(ClientFrame::Resize { height: rows, width: columns }).ok()?;
                            }
                        },
                        Message::Close(_) => return None,
                        Message::Binary(_) | Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => {}
                    }
                }
                frame = output.next_frame(), if unshown < OUTPUT_WINDOW => match frame {
                    Ok(Some(ServerFrame::Data(_, bytes))) => {
                        unshown += bytes.len();
                        send(socket, Message::Binary(bytes)).await?;
                    }
                    Ok(Some(ServerFrame::Exit(status))) => return Some(ToBrowser::Exited { status }),
                    Ok(Some(ServerFrame::Error(message))) => return Some(ToBrowser::Failed { message }),
                    Ok(None) | Err(_) => {
                        let message = "The connection to the job was lost, or your access has ended. The process is being stopped.";
                        return Some(ToBrowser::Failed { message: message.to_owned() });
                    }
                },
                Some(()) = written.next() => send(socket, json(&ToBrowser::Written)).await?,
                _ = pings.tick() => {
                    if heard.elapsed() > SILENCE {
                        return None;
                    }
                    send(socket, Message::Ping(bytes::Bytes::new())).await?;
                }
            }
        }
    };
    let end = session.await;
    // Interactive shells ignore the host's SIGTERM, and would run until they are killed.
    if end.is_none() && input.try_send(ClientFrame::Signal(SIGHUP)).is_ok() {
        drop(input);
        let _ = timeout(CLOSE_TIMEOUT, written.count()).await;
    }
    end
}

fn json(message: &ToBrowser) -> Message {
    Message::text(serde_json::to_string(message).unwrap_or_default())
}

async fn send(socket: &mut Socket, message: Message) -> Option<()> {
    timeout(SILENCE, socket.send(message)).await.ok()?.ok()
}
