//! What a client may do on a connection: authenticate with a public key, and open one session for one command. russh
//! refuses everything that has no method here, such as passwords, certificates and all kinds of forwarding.

use std::time::Duration;

use controller_api::{Client, SshLogin};
use russh::keys::{HashAlg, PublicKey};
use russh::server::{Auth, ChannelOpenHandle, Msg, PublicKeyOffer, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, Error, Pty};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Keys that one connection may try.
pub(super) const MAX_ATTEMPTS: usize = 12;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The command of an authenticated client.
pub(super) struct Request {
    pub(super) fingerprint: String,
    /// Empty for a shell.
    pub(super) command: String,
    pub(super) channel: Channel<Msg>,
    /// Completes when the client closes the channel.
    pub(super) closed: oneshot::Receiver<()>,
}

pub(super) struct Handler {
    controller: Client,
    lookups: usize,
    /// The last key that was found, and the one that the client has proved to have.
    known: Option<String>,
    verified: Option<String>,
    channel: Option<Channel<Msg>>,
    request: Option<oneshot::Sender<Request>>,
    open: Option<oneshot::Sender<()>>,
}

impl Handler {
    pub(super) fn new(controller: Client) -> (Self, oneshot::Receiver<Request>) {
        let (request, requested) = oneshot::channel();
        let (known, verified, channel, open) = (None, None, None, None);
        (
            Self { controller, lookups: 0, known, verified, channel, request: Some(request), open },
            requested,
        )
    }

    /// While the controller is unavailable every key passes, so that the client is told about the outage instead of
    /// being denied. This grants nothing: the command gets its rights only in exchange for a known key.
    async fn check(&mut self, key: &PublicKey) -> Result<Auth, Error> {
        let fingerprint = key.fingerprint(HashAlg::Sha256).to_string();
        if self.known.as_ref() == Some(&fingerprint) {
            return Ok(Auth::Accept);
        }
        self.lookups += 1;
        if self.lookups > MAX_ATTEMPTS {
            return Err(Error::Disconnect);
        }
        let login = SshLogin { fingerprint, app: None };
        match timeout(LOOKUP_TIMEOUT, self.controller.ssh_login(&login)).await {
            Ok(Err(error)) if error.is_not_found() => Ok(Auth::reject()),
            Ok(_) | Err(_) => {
                self.known = Some(login.fingerprint);
                Ok(Auth::Accept)
            }
        }
    }

    fn start(&mut self, id: ChannelId, command: &[u8], session: &mut Session) -> Result<(), Error> {
        let parts = (self.channel.take(), self.request.take(), self.verified.clone());
        let (Some(channel), Some(request), Some(fingerprint)) = parts else {
            return session.channel_failure(id);
        };
        let (open, closed) = oneshot::channel();
        self.open = Some(open);
        let command = String::from_utf8_lossy(command).into_owned();
        let sent = request.send(Request { fingerprint, command, channel, closed });
        sent.map_err(|_| Error::Disconnect)?;
        session.channel_success(id)
    }
}

impl russh::server::Handler for Handler {
    type Error = Error;

    async fn auth_publickey_offered(
        &mut self,
        _: &str,
        offer: PublicKeyOffer<'_>,
    ) -> Result<Auth, Error> {
        self.check(offer.public_key).await
    }

    async fn auth_publickey(&mut self, _: &str, key: VerifiedPublicKey<'_>) -> Result<Auth, Error> {
        let auth = self.check(key.public_key).await?;
        if auth == Auth::Accept {
            self.verified.clone_from(&self.known);
        }
        Ok(auth)
    }

    /// Dropping `reply` refuses the channel.
    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Error> {
        if self.channel.is_none() && self.request.is_some() {
            self.channel = Some(channel);
            reply.accept().await;
        }
        Ok(())
    }

    async fn channel_close(&mut self, _: ChannelId, _: &mut Session) -> Result<(), Error> {
        self.open = None;
        Ok(())
    }

    async fn exec_request(
        &mut self,
        id: ChannelId,
        command: &[u8],
        session: &mut Session,
    ) -> Result<(), Error> {
        self.start(id, command, session)
    }

    async fn shell_request(&mut self, id: ChannelId, session: &mut Session) -> Result<(), Error> {
        self.start(id, b"", session)
    }

    async fn subsystem_request(
        &mut self,
        id: ChannelId,
        _: &str,
        session: &mut Session,
    ) -> Result<(), Error> {
        session.channel_failure(id)
    }

    async fn pty_request(
        &mut self,
        id: ChannelId,
        _term: &str,
        _columns: u32,
        _rows: u32,
        _width: u32,
        _height: u32,
        _modes: &[(Pty, u32)],
        session: &mut Session,
    ) -> Result<(), Error> {
        session.channel_failure(id)
    }
}
