//! Ends streams and consoles when their caller loses access. Triggers notify every controller of each change that
//! can reduce rights, and each open request is then authenticated again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use access::Role;
use axum::body::{Body, HttpBody as _};
use chrono::{DateTime, Utc};
use futures_util::{StreamExt as _, stream};
use http::header::{AUTHORIZATION, HeaderMap, HeaderName};
use kit_http::ErrorCode;
use kit_ids::AppId;
use kit_pg::Listener;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Caller, Identity};
use crate::error::{Error, Result};
use crate::state::Controller;

/// The time between checks without a notification, for keys whose grace period ends.
const RECHECK: Duration = Duration::from_secs(30);
/// The time until the next check while the database is unavailable.
const RETRY: Duration = Duration::from_secs(1);

/// Passes notifications on to the open requests of this process.
#[derive(Debug, Default)]
pub(crate) struct AccessChanges(watch::Sender<()>);

impl AccessChanges {
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }

    /// Makes the open requests of this process authenticate again.
    pub(crate) fn notify(&self) {
        self.0.send_replace(());
    }

    pub(crate) async fn follow(&self, mut listener: Listener) {
        loop {
            listener.woken().await;
            self.0.send_replace(());
        }
    }
}

/// What is needed to check a request again.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    /// The headers that authentication reads. They are marked as sensitive, which hides them in debug output.
    headers: HeaderMap,
    changes: watch::Receiver<()>,
    /// The apps that the request was authorized for, with the caller's role at that time.
    apps: Arc<Mutex<BTreeMap<AppId, Role>>>,
}

impl Watch {
    pub(super) fn new(controller: &Controller, all: &HeaderMap) -> Self {
        let mut headers = HeaderMap::new();
        for name in [AUTHORIZATION, HeaderName::from_static("x-forwarded-for")] {
            if let Some(mut value) = all.get(&name).cloned() {
                value.set_sensitive(true);
                headers.insert(name, value);
            }
        }
        let changes = controller.shared::<AccessChanges>().subscribe();
        Self { headers, changes, apps: Arc::default() }
    }

    /// For a caller without a request, which nothing checks again.
    pub(super) fn detached() -> Self {
        Self { headers: HeaderMap::new(), changes: watch::channel(()).1, apps: Arc::default() }
    }

    pub(super) fn depend_on(&self, app: &AppId, role: Role) {
        self.apps.lock().insert(app.clone(), role);
    }
}

#[derive(Debug, thiserror::Error)]
#[error("access was revoked")]
struct Revoked;

impl Caller {
    /// Completes when the credential becomes invalid, or the caller loses a role that this request depends on.
    pub(crate) fn revoked(
        &self,
        controller: &Controller,
    ) -> impl Future<Output = ()> + Send + 'static + use<> {
        let (caller, controller) = (self.clone(), controller.clone());
        async move {
            if !caller.is_revocable() {
                return std::future::pending().await;
            }
            let mut changes = caller.watch.changes.clone();
            let (mut pause, mut expiry) = (RECHECK, caller.expires_at());
            loop {
                let left = expiry.map(|at| (at - Utc::now()).to_std().unwrap_or(RETRY));
                let wait = left.unwrap_or(pause).min(pause);
                // The controller owns the sender, so the channel stays open.
                drop(tokio::time::timeout(wait, changes.changed()).await);
                // A task of its own: a client that stops reading must not keep a database connection.
                let check = caller.clone().recheck(controller.clone());
                pause = match controller.finish("recheck", check).await {
                    Ok(Some(now)) => {
                        expiry = now.expires_at();
                        RECHECK
                    }
                    Ok(None) => return,
                    Err(_unavailable) => RETRY,
                };
            }
        }
    }

    /// Makes a request body fail on revocation.
    pub(super) fn until_revoked(&self, controller: &Controller, body: Body) -> Body {
        if self.token().is_none() || body.is_end_stream() {
            return body;
        }
        self.cut_off(controller, body)
    }

    /// Makes a response body of unknown length fail on revocation, so that a partial download is not taken for complete.
    pub(super) fn stream_until_revoked(&self, controller: &Controller, body: Body) -> Body {
        if !self.is_revocable() || body.size_hint().exact().is_some() {
            return body;
        }
        self.cut_off(controller, body)
    }

    fn cut_off(&self, controller: &Controller, body: Body) -> Body {
        let open = Some((body.into_data_stream(), Box::pin(self.revoked(controller))));
        Body::from_stream(stream::unfold(open, |open| async move {
            let (mut data, mut revoked) = open?;
            tokio::select! {
                biased;
                () = &mut revoked => Some((Err(axum::Error::new(Revoked)), None)),
                chunk = data.next() => Some((chunk?, Some((data, revoked)))),
            }
        }))
    }

    fn is_revocable(&self) -> bool {
        matches!(self.identity, Identity::Token(_) | Identity::ClusterKey)
            && !self.watch.headers.is_empty()
    }

    fn expires_at(&self) -> Option<DateTime<Utc>> {
        self.token()?.expires_at
    }

    /// The caller's current state, or None if access is lost.
    /// A request for specific apps depends on the roles on these apps; any other request depends on all grants.
    async fn recheck(self, controller: Controller) -> Result<Option<Self>> {
        let now = match super::authenticate(&controller, &self.watch.headers).await {
            Err(Error::Api(error)) if error.code == ErrorCode::Unauthorized => return Ok(None),
            now => now?,
        };
        let apps = self.watch.apps.lock().clone();
        if apps.is_empty() || self.is_cluster_admin() {
            return Ok(now.rights.includes(&self.rights).then_some(now));
        }
        let client = controller.client().await?;
        for (app, role) in apps {
            if now.role_on_app_id(&client, &app).await? < Some(role) {
                return Ok(None);
            }
        }
        Ok(Some(now))
    }
}
