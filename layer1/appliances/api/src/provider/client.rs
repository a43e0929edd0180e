//! A client for the requests that extend the original's provider protocol.

use std::time::Duration;

use http::{HeaderName, Method};
use kit_http::{ApiError, Client, ClientError, Ignored, Request, encode_component};

use super::{
    ClosedSessions, CopyMode, DatabaseLogin, DatabaseSession, Description, Inventory, LoginRequest,
    MoveStep, Provisioned, RESOURCE_ENV, RecreateRequest, ResourceUsage, SessionSelection,
    SlowQuery, Source, SourceCopy, SourceInfo, SpaceRequest,
};
use crate::transfer::{Event, REASON_NO_SPACE, Transfer};

/// A provider may have to download or start a server.
const SLOW: Duration = Duration::from_secs(320);
/// The limit for an encoded [`Inventory`].
const MAX_INVENTORY: usize = 32 << 20;

/// A client of one provider. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ProviderClient {
    http: Client,
    url: String,
}

impl ProviderClient {
    /// `url` is the provider's registered URL, and `http` must be able to resolve it.
    pub fn new(http: Client, url: &str) -> Self {
        Self { http: Self::http_for(http, url), url: url.to_owned() }
    }

    /// A client whose restores and copies fail, and change nothing, if an object of the dump cannot be created. Otherwise
    /// that is a warning.
    #[must_use]
    pub fn requiring_complete_restores(self) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        Self { url: format!("{}{separator}complete=true", self.url), ..self }
    }

    /// The HTTP client for a provider's URL. One inside the cluster may be under a team's control, and must not
    /// redirect the caller to the platform's services.
    pub fn http_for(http: Client, url: &str) -> Client {
        if url.contains("-api.discoverd") { http.without_redirects() } else { http }
    }

    /// `None` for a provider that knows only the original's protocol.
    pub async fn describe(&self) -> Result<Option<Description>, ClientError> {
        let response = self.http.send_raw(Request::get(&self.url("description", None))).await?;
        if !response.status().is_success() {
            return Ok(None);
        }
        let description = serde_json::from_slice::<Description>(&response.bytes().await?);
        Ok(description.ok().filter(|description| !description.engine.is_empty()))
    }

    /// Lets the provider check and fetch what its servers need, before they are started for the first time.
    pub async fn prepare(&self) -> Result<(), ClientError> {
        let request = Request::new(Method::POST, &self.url("prepare", None));
        self.http.call::<Ignored>(request.timeout(SLOW)).await.map(drop)
    }

    /// Fails with the reason unless the provider can create resources.
    pub async fn ready(&self) -> Result<(), ClientError> {
        self.http.get_json::<Ignored>(&self.url("ready", None)).await.map(drop)
    }

    /// Creates an empty resource with this id and these credentials. If it exists, only its password is set.
    pub async fn recreate(&self, request: &RecreateRequest) -> Result<(), ClientError> {
        let request = Request::new(Method::POST, &self.url("recreate", None)).json(request)?;
        self.http.call::<Ignored>(request.timeout(SLOW)).await.map(drop)
    }

    /// Destroys a removed resource. The provider refuses any other.
    pub async fn purge(&self, id: &str) -> Result<(), ClientError> {
        let request = Request::new(Method::POST, &self.url("purge", Some(id)));
        self.http.call::<Ignored>(request.timeout(SLOW)).await.map(drop)
    }

    pub async fn usage(&self, resource: &Provisioned) -> Result<ResourceUsage, ClientError> {
        self.http.call(self.request(Method::GET, "usage", resource)?).await
    }

    /// Fails only if the provider reports that a database of this size does not fit. The endpoint is optional.
    pub async fn check_space(&self, bytes: u64) -> Result<(), ClientError> {
        let request =
            Request::new(Method::POST, &self.url("space", None)).json(&SpaceRequest { bytes })?;
        match self.http.call::<Ignored>(request).await {
            Err(error) if error.api().and_then(ApiError::reason) == Some(REASON_NO_SPACE) => {
                Err(error)
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    pub async fn sessions(
        &self,
        resource: &Provisioned,
    ) -> Result<Vec<DatabaseSession>, ClientError> {
        self.http.call(self.request(Method::GET, "sessions", resource)?).await
    }

    /// Closes the session with this ID, or all.
    pub async fn close_sessions(
        &self,
        resource: &Provisioned,
        session: Option<&str>,
    ) -> Result<ClosedSessions, ClientError> {
        self.http
            .call(
                self.request(Method::POST, "sessions/close", resource)?
                    .json(&SessionSelection { session: session.map(str::to_owned) })?,
            )
            .await
    }

    /// The statements that have taken the most time.
    pub async fn slow_queries(
        &self,
        resource: &Provisioned,
    ) -> Result<Vec<SlowQuery>, ClientError> {
        self.http.call(self.request(Method::GET, "slow-queries", resource)?).await
    }

    pub async fn login(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>, ClientError> {
        self.http
            .call(self.request(Method::POST, "login", resource)?.json(&request)?.timeout(SLOW))
            .await
    }

    /// Creates the read-only login of a database that is moved or restored, so that it keeps its password.
    pub async fn restore_read_only_login(
        &self,
        resource: &Provisioned,
        salt: u64,
    ) -> Result<(), ClientError> {
        self.login(resource, LoginRequest::RestoreReadOnly { salt }).await.map(drop)
    }

    /// Returns the resource with its new variables.
    pub async fn rotate(&self, resource: &Provisioned) -> Result<Provisioned, ClientError> {
        self.http.call(self.request(Method::POST, "credentials", resource)?.timeout(SLOW)).await
    }

    pub async fn dump(&self, resource: &Provisioned) -> Result<Transfer, ClientError> {
        Transfer::start(&self.http, self.request(Method::GET, "dump", resource)?).await
    }

    /// Like [`dump`](Self::dump), but asks for one without compression, which can be deduplicated.
    pub async fn dump_uncompressed(&self, resource: &Provisioned) -> Result<Transfer, ClientError> {
        let url = self.url("dump", Some(&resource.id)) + "&uncompressed=true";
        let header = HeaderName::from_static(RESOURCE_ENV);
        let request = Request::get(&url).header(header, &resource.env_header())?;
        Transfer::start(&self.http, request).await
    }

    /// Replaces the resource's data. `with_dump` adds the dump to the request, optionally compressed with gzip.
    pub async fn restore(
        &self,
        resource: &Provisioned,
        with_dump: impl FnOnce(Request) -> Request,
    ) -> Result<Transfer, ClientError> {
        Transfer::upload(&self.http, with_dump(self.request(Method::PUT, "dump", resource)?)).await
    }

    /// Restores a dump in place: it keeps the objects that are not in the dump, unless `clean` is set.
    pub async fn load(
        &self,
        resource: &Provisioned,
        clean: bool,
        with_dump: impl FnOnce(Request) -> Request,
    ) -> Result<Transfer, ClientError> {
        let request =
            self.request(Method::POST, if clean { "load/clean" } else { "load" }, resource)?;
        Transfer::upload(&self.http, with_dump(request)).await
    }

    /// Replaces the resource's data with that of another resource of this provider.
    pub async fn copy(
        &self,
        resource: &Provisioned,
        from: &Provisioned,
    ) -> Result<Transfer, ClientError> {
        Transfer::start(&self.http, self.request(Method::POST, "copy", resource)?.json(from)?).await
    }

    /// Fails with the reason unless the provider can log in to a database outside the cluster, and copy its version.
    pub async fn inspect_source(&self, source: &Source) -> Result<SourceInfo, ClientError> {
        let request = Request::new(Method::POST, &self.url("source/inspect", None)).json(source)?;
        self.http.call(request.timeout(SLOW)).await
    }

    /// Replaces the resource's data with a verified copy of such a database. Dropping the transfer stops the copy.
    pub async fn copy_source(
        &self,
        resource: &Provisioned,
        copy: &SourceCopy,
    ) -> Result<Transfer, ClientError> {
        let request = self.request(Method::POST, "source/copy", resource)?.json(copy)?;
        Transfer::start(&self.http, request).await
    }

    /// Whether the resource has the copy with this key. It is a conflict while a copy is running.
    pub async fn is_source_copied(
        &self,
        resource: &Provisioned,
        key: &str,
    ) -> Result<bool, ClientError> {
        let request = self.request(Method::POST, "source/copied", resource)?.json(key)?;
        self.http.call(request.timeout(SLOW)).await
    }

    /// Deletes all data of the resource.
    pub async fn reset(&self, resource: &Provisioned) -> Result<Transfer, ClientError> {
        Transfer::start(&self.http, self.request(Method::POST, "reset", resource)?).await
    }

    /// Registers the fencing token `fence` in the query of this client's URL. The provider then refuses changes of the
    /// resource that carry another one.
    pub async fn fence(&self, id: &str) -> Result<(), ClientError> {
        let request = Request::new(Method::POST, &self.url("fence", Some(id)));
        self.http.call::<Ignored>(request).await.map(drop)
    }

    pub async fn move_step(
        &self,
        resource: &Provisioned,
        step: &MoveStep,
    ) -> Result<Inventory, ClientError> {
        let request = self.request(Method::POST, "move", resource)?.json(step)?;
        let (mut transfer, mut json) = (Transfer::start(&self.http, request).await?, Vec::new());
        let url = self.url("move", None);
        loop {
            match transfer.next_event().await? {
                Event::Data(data) if json.len() + data.len() > MAX_INVENTORY => {
                    return Err(ClientError::TooLarge { url, limit: MAX_INVENTORY });
                }
                Event::Data(data) => json.extend_from_slice(&data),
                Event::Progress(_) => {}
                Event::Done { .. } => break,
            }
        }
        serde_json::from_slice(&json).map_err(|source| ClientError::Decode { url, source })
    }

    /// Reads the resource as a stream in the provider's [`Inventory::stream_format`].
    pub async fn export(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
    ) -> Result<Transfer, ClientError> {
        Transfer::start(&self.http, self.request(Method::GET, stream_path(mode), resource)?).await
    }

    /// Loads an export, which `with_stream` adds to the request, into an empty resource. The response begins at once.
    pub async fn import(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
        with_stream: impl FnOnce(Request) -> Request,
    ) -> Result<Transfer, ClientError> {
        let request = self.request(Method::PUT, stream_path(mode), resource)?;
        Transfer::upload(&self.http, with_stream(request)).await
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        resource: &Provisioned,
    ) -> Result<Request, ClientError> {
        Request::new(method, &self.url(path, Some(&resource.id)))
            .header(HeaderName::from_static(RESOURCE_ENV), &resource.env_header())
    }

    /// A query in the provider's URL is kept.
    fn url(&self, path: &str, id: Option<&str>) -> String {
        let (base, query) = self.url.split_once('?').unwrap_or((&self.url, ""));
        let id = id.map(|id| format!("id={}&", encode_component(id))).unwrap_or_default();
        format!("{}/{path}?{id}{query}", base.trim_end_matches('/'))
    }
}

fn stream_path(mode: CopyMode) -> &'static str {
    match mode {
        CopyMode::Locked => "stream/locked",
        CopyMode::Rehearsal => "stream/rehearsal",
    }
}
