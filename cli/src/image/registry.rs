//! A repository of a registry: images are read from it, or pushed to the cluster's own. Public registries are
//! asked over HTTPS, those on this machine over HTTP.

mod challenge;

use std::io::Write as _;
use std::net::IpAddr;
use std::path::Path as FilePath;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use http::{HeaderName, Method, StatusCode};
use kit_http::{Client, Request, Response};
use kit_ids::ArtifactId;
use kit_oci::{
    DOCKER_INDEX, DOCKER_MANIFEST, Digest, Hasher, ImageConfig, MAX_DOCUMENT, Manifest, OCI_INDEX,
    OCI_MANIFEST, Platform, Reference,
};
use serde::Deserialize;

use super::login::{self, Login};
use super::{Blob, Image, LayerFile, MAX_INDEXES, Step, default_platform, follow};
use crate::connection::{Path, client_of, public_trust};
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::rc::Cluster;
use challenge::Challenge;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a layer may take: it is stored before the answer comes.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a registry may send nothing within a layer.
const SILENCE: Duration = Duration::from_secs(60);
/// How often a layer is sent: connections over the Internet break.
const ATTEMPTS: u32 = 3;
/// The tag of images that are pushed here; releases know theirs by digest.
const TAG: &str = "latest";
/// The controller's name for a stored image.
const ARTIFACT: HeaderName = HeaderName::from_static("flynn-artifact");

#[derive(Debug)]
pub(crate) struct Registry {
    http: Client,
    /// What people call it.
    host: String,
    repository: String,
    login: Option<Login>,
    /// What the registry wants to see since it asked for a login.
    authorization: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenAnswer {
    token: String,
    access_token: String,
}

#[derive(Deserialize)]
struct ErrorAnswer {
    errors: Vec<RegistryError>,
}

#[derive(Deserialize)]
struct RegistryError {
    #[serde(default)]
    message: String,
}

impl Registry {
    /// The repository of a public registry, with the login that docker has for it.
    pub(super) fn of(reference: &Reference, environment: &Environment) -> Result<Self> {
        let host = reference.api_host();
        let (scheme, trust) =
            if is_this_machine(host) { ("http", None) } else { ("https", Some(public_trust()?)) };
        let builder = Client::builder(&format!("{scheme}://{host}"))
            .connect_timeout(CONNECT_TIMEOUT)
            .max_body(MAX_DOCUMENT);
        let http = trust.into_iter().fold(builder, |builder, trust| builder.tls(trust)).build()?;
        Ok(Self {
            http,
            host: reference.registry.clone(),
            repository: reference.repository.to_string(),
            login: login::find(&reference.registry, environment)?,
            authorization: None,
        })
    }

    /// A repository of the cluster's own registry.
    pub(crate) fn of_cluster(cluster: &Cluster, repository: String) -> Result<Self> {
        if cluster.image_url.is_empty() {
            return Err(Error::msg("cluster: missing ImageURL .flynnrc config"));
        }
        Ok(Self {
            http: client_of(cluster, &cluster.image_url)?,
            host: cluster.image_url.clone(),
            repository,
            login: None,
            authorization: None,
        })
    }

    /// The manifest of an image for `platform`, with its bytes.
    pub(crate) async fn manifest(
        &mut self,
        name: &str,
        platform: &Platform,
    ) -> Result<(Vec<u8>, Manifest)> {
        let types = [OCI_INDEX, DOCKER_INDEX, OCI_MANIFEST, DOCKER_MANIFEST].join(", ");
        let mut name = name.to_owned();
        for _ in 0..MAX_INDEXES {
            let response = self.get(&["manifests", &name], &types).await?;
            let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
            let kind = kind.unwrap_or_default().to_owned();
            let document = response.bytes().await?.to_vec();
            self.check(&name, &document)?;
            match follow(&document, &kind, platform)? {
                Step::Image(manifest) => return Ok((document, *manifest)),
                Step::Next(digest) => name = digest.to_string(),
            }
        }
        Err(Error::msg(format!("{} holds no image: its indexes lead nowhere", self.name())))
    }

    /// A small blob, such as a configuration.
    pub(crate) async fn document(&mut self, digest: &Digest) -> Result<Vec<u8>> {
        let name = digest.to_string();
        let document = self.get(&["blobs", &name], "*/*").await?.bytes().await?.to_vec();
        self.check(&name, &document)?;
        Ok(document)
    }

    /// Begins to read a blob of any size. Whoever takes it compares it with its digest.
    pub(crate) async fn open_blob(&mut self, digest: &Digest) -> Result<Blob> {
        let response = self.get(&["blobs", &digest.to_string()], "*/*").await?;
        Ok(response.into_stream(Some(SILENCE)).map_err(std::io::Error::other).boxed())
    }

    /// Writes the layers of an image for the cluster's hosts into `folder`; answers its configuration, too.
    pub(crate) async fn download(
        &mut self,
        name: &str,
        folder: &FilePath,
    ) -> Result<(ImageConfig, Vec<LayerFile>)> {
        let (_, manifest) = self.manifest(name, &default_platform()).await?;
        let config = self.document(&manifest.config.digest).await?;
        let config = ImageConfig::parse(&config);
        let config = config.map_err(Error::about("the image cannot be used"))?;
        let mut layers = Vec::new();
        for (descriptor, diff_id) in manifest.layers.into_iter().zip(&config.rootfs.diff_ids) {
            let file = folder.join(descriptor.digest.hex());
            let blob = self.open_blob(&descriptor.digest).await?;
            save(blob, &descriptor.digest, &file).await?;
            layers.push(LayerFile { file, descriptor, diff_id: diff_id.clone() });
        }
        Ok((config, layers))
    }

    /// What was asked for by digest must have it.
    fn check(&self, name: &str, document: &[u8]) -> Result<()> {
        match name.parse::<Digest>() {
            Ok(digest) if !digest.names(document) => {
                Err(Error::msg(format!("{} sent another content for {name}", self.host)))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn name(&self) -> String {
        format!("{}/{}", self.host, self.repository)
    }

    fn path(&self, rest: &[&str]) -> String {
        format!("/v2/{}/{}", self.repository, rest.join("/"))
    }

    /// GET, again with a login once the registry has asked for one.
    async fn get(&mut self, rest: &[&str], accept: &str) -> Result<Response> {
        let path = self.path(rest);
        let mut response = self.ask(&path, accept).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && let Some(authorization) = self.authorize(&response).await?
        {
            self.authorization = Some(authorization);
            response = self.ask(&path, accept).await?;
        }
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(self.refusal(response).await)
        }
    }

    async fn ask(&self, path: &str, accept: &str) -> Result<Response> {
        let mut request = Request::get(path).header(ACCEPT, accept)?;
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization)?;
        }
        Ok(self.http.send_raw(request).await?)
    }

    /// The header that the registry asks for. None when there is no login that it would take.
    async fn authorize(&self, response: &Response) -> Result<Option<String>> {
        let mut asked = response.headers().get_all(WWW_AUTHENTICATE).into_iter();
        let challenge = asked.find_map(|text| Challenge::parse(text.to_str().ok()?));
        match (challenge, &self.login) {
            (Some(Challenge::Bearer { realm, service }), _) => {
                self.token(&realm, &service).await.map(|token| Some(format!("Bearer {token}")))
            }
            (Some(Challenge::Basic), Some(Login::Password(password))) => {
                Ok(Some(format!("Basic {password}")))
            }
            (Some(Challenge::Basic), Some(Login::Token(_)) | None) | (None, _) => Ok(None),
        }
    }

    /// Gets a token to read the repository, for the login if there is one.
    async fn token(&self, realm: &str, service: &str) -> Result<String> {
        if !realm.starts_with("https://") && self.http.base().scheme_str() == Some("https") {
            return Err(Error::msg(format!("{} wants a login sent unencrypted", self.host)));
        }
        let scope = format!("repository:{}:pull", self.repository);
        let query = |path: Path| path.with("service", service).with("scope", &scope);
        let request = match &self.login {
            Some(Login::Token(token)) => {
                let form = query(Path::named("?"))
                    .with("grant_type", "refresh_token")
                    .with("client_id", "flynn")
                    .with("refresh_token", token);
                let form = form.as_str().trim_start_matches(['?', '&']).to_owned();
                Request::new(Method::POST, realm)
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded")?
                    .body(form)
            }
            Some(Login::Password(password)) => Request::get(query(Path::named(realm)).as_str())
                .header(AUTHORIZATION, &format!("Basic {password}"))?,
            None => Request::get(query(Path::named(realm)).as_str()),
        };
        let response = self.http.send_raw(request).await?;
        if !response.status().is_success() {
            return Err(self.refusal(response).await);
        }
        let answer: TokenAnswer = response.json().await?;
        let token = if answer.token.is_empty() { answer.access_token } else { answer.token };
        Ok(token)
    }

    /// What an answer other than success means to people.
    async fn refusal(&self, response: Response) -> Error {
        let (name, host, status) = (self.name(), &self.host, response.status());
        let said = response.bytes().await.unwrap_or_default();
        let said = serde_json::from_slice::<ErrorAnswer>(&said).ok();
        let said = said.and_then(|answer| answer.errors.into_iter().next());
        let said = said.map(|error| error.message).filter(|message| !message.is_empty());
        let said = said.map(|message| format!(" ({message})")).unwrap_or_default();
        Error::msg(match status {
            StatusCode::NOT_FOUND => format!("{name} is not there, or not under this tag{said}"),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => format!(
                "{name} is not there, or needs a login: docker login {host}, then try again{said}"
            ),
            StatusCode::TOO_MANY_REQUESTS => {
                format!("{host} gives no more images for now: log in to it, or try later{said}")
            }
            _ => format!("{host} answered {status}{said}"),
        })
    }

    /// Whether the repository has a blob.
    pub(crate) async fn has(&self, digest: &Digest) -> Result<bool> {
        let path = self.path(&["blobs", &digest.to_string()]);
        let response = self.http.send_raw(Request::new(Method::HEAD, &path)).await?;
        match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(self.refusal(response).await),
        }
    }

    /// Sends a layer of an image. A broken connection is no failure yet.
    pub(crate) async fn push_layer(&self, image: &mut Image, at: usize) -> Result<()> {
        let layer = image.manifest.layers[at].clone();
        let mut attempt = 1;
        loop {
            let blob = image.open(&layer).await?;
            match self.push_blob(&layer.digest, blob).await {
                Err(Error::Controller(error)) if attempt < ATTEMPTS && error.api().is_none() => {
                    tracing::debug!(%error, "layer not sent, trying again");
                    attempt += 1;
                }
                done => return done,
            }
        }
    }

    /// Sends a blob that the repository lacks.
    pub(crate) async fn push_blob(&self, digest: &Digest, blob: Blob) -> Result<()> {
        let begun = self.http.send(Request::new(Method::POST, &self.path(&["blobs", "uploads/"])));
        let begun = begun.await?;
        let location = begun.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        let location = location.ok_or_else(|| {
            Error::msg(format!("{} did not say where to send a layer", self.host))
        })?;
        let path = Path::named(location).with("digest", &digest.to_string());
        let put = Request::new(Method::PUT, path.as_str())
            .header(CONTENT_TYPE, "application/octet-stream")?
            .timeout(UPLOAD_TIMEOUT)
            .body_stream(blob);
        let response = self.http.send_raw(put).await?;
        if response.status().is_success() { Ok(()) } else { Err(self.refusal(response).await) }
    }

    /// Sends the manifest, whose blobs are all there, and answers the artifact that it has become.
    pub(crate) async fn push_manifest(&self, image: &Image) -> Result<ArtifactId> {
        let put = Request::new(Method::PUT, &self.path(&["manifests", TAG]))
            .header(CONTENT_TYPE, image.media_type())?
            .timeout(UPLOAD_TIMEOUT)
            .body(Bytes::from(image.document.clone()));
        let response = self.http.send_raw(put).await?;
        if !response.status().is_success() {
            return Err(self.refusal(response).await);
        }
        let artifact = response.headers().get(ARTIFACT).and_then(|id| id.to_str().ok());
        artifact.and_then(|id| id.parse().ok()).ok_or_else(|| {
            Error::msg(format!("{} stored the image but did not name it", self.host))
        })
    }
}

async fn save(mut blob: Blob, digest: &Digest, file: &FilePath) -> Result<()> {
    let failed = || Error::io(format!("could not save the layer {digest}"));
    let mut hasher = Hasher::new(digest.algorithm());
    let mut output = std::fs::File::create(file).map_err(failed())?;
    while let Some(piece) = blob.next().await {
        let piece = piece.map_err(failed())?;
        hasher.update(&piece);
        output.write_all(&piece).map_err(failed())?;
    }
    if hasher.finish() == *digest {
        return Ok(());
    }
    Err(Error::msg(format!("the registry sent another content for {digest}")))
}

/// Whether a registry is on this machine, where there is no certificate.
fn is_this_machine(host: &str) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let name = name.trim_start_matches('[').trim_end_matches(']');
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
