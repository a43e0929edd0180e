//! The typed client of one host.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use kit_http::{Client, ClientError, EventStream, Ignored, Request, Response, SseError};
use kit_ids::JobId;

use crate::{
    ActiveJob, AttachReq, Attachment, Credential, CredentialOrder, CredentialStatus,
    DiscoverdConfig, Draining, Event, HostHealth, HostPort, HostStatus, Job, JobOwner,
    MemberChange, NetworkConfig, OwnHost, PackageStatus, ResourceCheck, UPGRADE_PROTOCOL,
    VolumeInfo,
};

/// The default port of a host's API.
pub const PORT: u16 = 1113;

/// A stop waits 30 s for the program's own end before it kills.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const RESIZE_TIMEOUT: Duration = Duration::from_secs(300);
/// Enough for a package of 1 GB at 5 Mbit/s.
const PACKAGE_TIMEOUT: Duration = Duration::from_secs(1800);

/// The key of this process for other hosts.
static OWN_HOST: LazyLock<Arc<OwnHost>> = LazyLock::new(|| Arc::new(OwnHost::from_env()));

/// A client of one host. Clones share its connections. Calls to other machines carry the cluster's
/// credential, which the own host knows.
#[derive(Clone, Debug)]
pub struct HostClient {
    http: Client,
}

impl HostClient {
    /// A client of the host at `url`, such as `http://192.0.2.10:1113`.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        Client::new(url).map(Self::from_client)
    }

    /// A client over an HTTP client made elsewhere. Its key is kept if it has one.
    pub fn from_client(http: Client) -> Self {
        if http.has_key() || is_this_machine(&http) {
            return Self { http };
        }
        Self { http: http.with_keys(OWN_HOST.clone()) }
    }

    /// The HTTP client, for what has no method here.
    pub fn http(&self) -> &Client {
        &self.http
    }

    /// All jobs the host lists, by id.
    pub async fn jobs(&self) -> Result<BTreeMap<JobId, ActiveJob>, ClientError> {
        self.http.get_json("/host/jobs").await
    }

    /// The changes of the list since the response with the cursor `since`.
    pub async fn changed_jobs(&self, since: &str) -> Result<crate::ChangedJobs, ClientError> {
        let since = kit_http::encode_component(since);
        self.http.get_json(&format!("/host/changed-jobs?since={since}")).await
    }

    /// The jobs that start or run.
    pub async fn active_jobs(&self) -> Result<BTreeMap<JobId, ActiveJob>, ClientError> {
        self.http.get_json("/host/jobs?active=true").await
    }

    /// One job, also when it is no longer listed.
    pub async fn job(&self, id: &JobId) -> Result<ActiveJob, ClientError> {
        self.http.get_json(&format!("/host/jobs/{id}")).await
    }

    /// Adds a job. A `conflict` whose detail reads as [`Refusal`](crate::Refusal) says that the host has
    /// no room for it.
    pub async fn add_job(&self, job: &Job) -> Result<(), ClientError> {
        self.http.put_json::<_, Ignored>(&format!("/host/jobs/{}", job.id), job).await.map(drop)
    }

    /// Stops a job: asks its program to end, after 30 s kills it. For a job with a restart policy, it cancels a pending
    /// restart or stops the latest successor.
    pub async fn stop_job(&self, id: &JobId) -> Result<(), ClientError> {
        let request = Request::new(http::Method::DELETE, &format!("/host/jobs/{id}"));
        self.http.send(request.timeout(STOP_TIMEOUT)).await.map(drop)
    }

    /// Sends a signal to a job's program.
    pub async fn signal_job(&self, id: &JobId, signal: i32) -> Result<(), ClientError> {
        self.put_empty(&format!("/host/jobs/{id}/signal/{signal}")).await
    }

    /// Takes a job's services out of discoverd, so that it can be stopped without lost requests. The job or its latest
    /// successor loses its restart policy for good.
    pub async fn deregister_job(&self, id: &JobId) -> Result<(), ClientError> {
        self.put_empty(&format!("/host/jobs/{id}/discoverd-deregister")).await
    }

    /// Events of all jobs, or of one that need not exist yet. Only what happens from now on.
    pub async fn events(&self, job: Option<&JobId>) -> Result<JobEvents, ClientError> {
        let path = job.map_or_else(|| "/host/jobs".to_owned(), |id| format!("/host/jobs/{id}"));
        self.http.events(&path, None).await.map(|stream| JobEvents { stream })
    }

    /// Attaches to a job. The connection's greeting is still to be read.
    pub async fn attach(&self, request: &AttachReq) -> Result<Attachment, ClientError> {
        let request = Request::new(http::Method::POST, "/attach").json(request)?;
        self.http.upgrade(request, UPGRADE_PROTOCOL).await.map(Attachment::over)
    }

    pub async fn status(&self) -> Result<HostStatus, ClientError> {
        self.http.get_json("/host/status").await
    }

    /// The state of the host's machine.
    pub async fn health(&self) -> Result<HostHealth, ClientError> {
        self.http.get_json("/host/health").await
    }

    /// The resource usage of the machine and its jobs.
    pub async fn usage(&self) -> Result<crate::HostUsage, ClientError> {
        self.http.get_json("/host/usage").await
    }

    /// What in the machine's firewalls and routes conflicts with a job network (by default the
    /// host's current one) and with the TCP ports that clients must reach.
    pub async fn network_conflicts(
        &self,
        network: Option<&str>,
        ports: &[u16],
    ) -> Result<Vec<crate::NetworkConflict>, ClientError> {
        let network = kit_http::encode_component(network.unwrap_or_default());
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
        let path = format!("/host/network/conflicts?network={network}&ports={ports}");
        self.http.get_json(&path).await
    }

    /// Configures where discoverd is.
    pub async fn configure_discoverd(&self, config: &DiscoverdConfig) -> Result<(), ClientError> {
        self.http.post_json::<_, Ignored>("/host/discoverd", config).await.map(drop)
    }

    /// Configures the host's subnet; returns when the bridge exists.
    pub async fn configure_network(&self, config: &NetworkConfig) -> Result<(), ClientError> {
        self.http.post_json::<_, Ignored>("/host/network", config).await.map(drop)
    }

    /// Changes tags; an empty value removes one.
    pub async fn set_tags(&self, tags: &BTreeMap<String, String>) -> Result<(), ClientError> {
        self.http.post_json::<_, Ignored>("/host/tags", tags).await.map(drop)
    }

    /// Adds or removes other hosts of the cluster.
    pub async fn change_members(&self, change: &MemberChange) -> Result<(), ClientError> {
        self.http.post_json::<_, Ignored>("/host/members", change).await.map(drop)
    }

    /// Starts or ends the draining of the host.
    pub async fn set_draining(&self, draining: bool) -> Result<(), ClientError> {
        let body = Draining { draining };
        self.http.post_json::<_, Ignored>("/host/draining", &body).await.map(drop)
    }

    /// Whether ports are free. A `conflict`'s detail is a [`ResourceCheck`] of those that are not.
    pub async fn check_ports(&self, ports: Vec<HostPort>) -> Result<(), ClientError> {
        let body = ResourceCheck { ports };
        self.http.post_json::<_, Ignored>("/host/resource-check", &body).await.map(drop)
    }

    pub async fn volumes(&self) -> Result<Vec<VolumeInfo>, ClientError> {
        self.http.get_json("/storage/volumes").await
    }

    pub async fn volume(&self, id: &str) -> Result<VolumeInfo, ClientError> {
        self.http.get_json(&format!("/storage/volumes/{id}")).await
    }

    /// Creates a volume; an empty id is filled in.
    pub async fn create_volume(
        &self,
        provider: &str,
        info: &VolumeInfo,
    ) -> Result<VolumeInfo, ClientError> {
        self.http.post_json(&format!("/storage/providers/{provider}/volumes"), info).await
    }

    pub async fn destroy_volume(&self, id: &str) -> Result<(), ClientError> {
        self.http.delete(&format!("/storage/volumes/{id}")).await
    }

    pub async fn storage_space(&self) -> Result<crate::StorageSpace, ClientError> {
        self.http.get_json("/storage/space").await
    }

    /// Grows a volume that has a size. The call can be repeated.
    pub async fn resize_volume(
        &self,
        id: &str,
        size: u64,
    ) -> Result<crate::VolumeResized, ClientError> {
        let request = Request::new(http::Method::PUT, &format!("/storage/volumes/{id}/size"));
        let request = request.json(&crate::VolumeResize { size })?.timeout(RESIZE_TIMEOUT);
        self.http.call(request).await
    }

    /// The status of the drains that had lines on this host.
    pub async fn drains(&self) -> Result<Vec<crate::DrainStatus>, ClientError> {
        self.http.get_json("/host/drains").await
    }

    /// Replaces all drains of the host.
    pub async fn set_drains(&self, set: &crate::DrainSet) -> Result<(), ClientError> {
        self.http.put_json::<_, Ignored>("/host/drains", set).await.map(drop)
    }

    /// Writes lines of the platform to the logs of apps.
    pub async fn append_logs(&self, lines: &[crate::PlatformLine]) -> Result<(), ClientError> {
        self.http.post_json::<_, Ignored>("/host/logs", &lines).await.map(drop)
    }

    /// A layer's squashfs file, if the host has it; the body is still to be read.
    pub async fn layer(&self, id: &str) -> Result<Response, ClientError> {
        self.http.send(Request::get(&format!("/host/layers/{id}"))).await
    }

    /// The artifacts of the images the host knows, by name.
    pub async fn images(&self) -> Result<BTreeMap<String, serde_json::Value>, ClientError> {
        self.http.get_json("/host/images").await
    }

    /// The owners of its running jobs outside partition `system`, by address.
    pub async fn owners(&self) -> Result<BTreeMap<IpAddr, JobOwner>, ClientError> {
        self.http.get_json("/host/owners").await
    }

    /// Makes the host request the [owners](Self::owners) of the host at `ip` now, and waits until its firewall has them.
    pub async fn refresh_owners(&self, ip: std::net::Ipv4Addr) -> Result<(), ClientError> {
        let request = Request::new(http::Method::POST, &format!("/host/owners/{ip}/refresh"));
        self.http.send(request).await.map(drop)
    }

    /// Which credential the host has.
    pub async fn credential(&self) -> Result<CredentialStatus, ClientError> {
        self.http.get_json("/host/credential").await
    }

    /// Gives the host a credential, which it takes if it has an older one.
    pub async fn put_credential(&self, credential: &Credential) -> Result<(), ClientError> {
        self.http.put_json::<_, Ignored>("/host/credential", credential).await.map(drop)
    }

    /// Changes the credential of all hosts. A `conflict` names those that are not ready for it.
    pub async fn change_credential(
        &self,
        order: CredentialOrder,
    ) -> Result<CredentialStatus, ClientError> {
        self.http.post_json("/host/credential", &order).await
    }

    /// Sends a Debian package of Flynn with `size` bytes. The host begins to install it; [`package`](Self::package) says
    /// how that ends. A `conflict` says that it is installing another one.
    pub async fn put_package(
        &self,
        size: u64,
        content: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        let request = Request::new(http::Method::PUT, "/host/package").timeout(PACKAGE_TIMEOUT);
        let request = request.header(http::header::CONTENT_LENGTH, &size.to_string())?;
        self.http.send(request.body_stream(content)).await.map(drop)
    }

    /// What became of the package that the host received last.
    pub async fn package(&self) -> Result<PackageStatus, ClientError> {
        self.http.get_json("/host/package").await
    }

    async fn put_empty(&self, path: &str) -> Result<(), ClientError> {
        self.http.send(Request::new(http::Method::PUT, path)).await.map(drop)
    }
}

/// Whether a client's server has a loopback address, so that it needs no credential.
fn is_this_machine(http: &Client) -> bool {
    let host = http.base().host().unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// Events of jobs, as they happen.
#[derive(Debug)]
pub struct JobEvents {
    stream: EventStream,
}

impl JobEvents {
    /// The next event; none when the host ended the stream.
    pub async fn next_event(&mut self) -> Option<Result<Event, SseError>> {
        self.stream.next_json().await
    }
}
