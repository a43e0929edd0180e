//! The last step of a push: receives the manifest, creates the artifact and, in an app's main repository, deploys it.
//! The tag is set last, so it always points to an image that was deployed successfully.

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::response::Response;
use controller_api::Artifact;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderName, Request, StatusCode};
use kit_diagnostics::with_causes;
use kit_oci::{Digest, Document, MAX_DOCUMENT};
use registry_api::{META_DIGEST, META_IMAGE};
use tokio::sync::OwnedMutexGuard;

use crate::background::waits;
use crate::caller::refused;
use crate::deploy::{DeployError, deploy};
use crate::error::{Code, Error};
use crate::request::Reference;
use crate::server::{Registry, Target};
use crate::store::Text;
use crate::transfer::{DIGEST, with};

/// The ID of the artifact created from the image.
const ARTIFACT: HeaderName = HeaderName::from_static("flynn-artifact");

/// A parsed manifest with a verified digest.
struct Pushed {
    target: Target,
    reference: Reference,
    document: Document,
    digest: Digest,
    text: Text,
    /// Tells an index that follows to wait for this manifest.
    storing: OwnedMutexGuard<()>,
}

impl Registry {
    /// Handles a manifest upload. The deployment continues and the tag is set even after the response.
    pub(crate) async fn push(
        &self,
        target: Target,
        reference: Reference,
        request: Request<Body>,
    ) -> Result<Response, Error> {
        let announced = request.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let announced = announced.unwrap_or_default().to_owned();
        let is_waiting = waits(&target, request.headers());
        let bytes = to_bytes(request.into_body(), MAX_DOCUMENT).await;
        let bytes = bytes.map_err(|_| {
            Error::new(Code::SizeInvalid, "the manifest is larger than 4 MiB or incomplete")
        })?;
        let document = Document::parse(&bytes, &announced);
        let document =
            document.map_err(|error| Error::new(Code::ManifestInvalid, with_causes(&error)))?;
        let digest = match &reference {
            Reference::Tag(_) => Digest::sha256(&bytes),
            Reference::Digest(digest) if digest.matches(&bytes) => digest.clone(),
            Reference::Digest(digest) => {
                let text = format!("digest mismatch: the manifest does not match {digest}");
                return Err(Error::new(Code::DigestInvalid, text));
            }
        };
        let text = Text { media_type: document.media_type().to_owned(), bytes };
        let early = (!is_waiting).then(|| created(&target, &digest));
        let storing = self.storing.lock(&(target.id.clone(), digest.clone())).await;
        let pushed = Pushed { target: target.clone(), reference, document, digest, text, storing };
        let registry = self.clone();
        self.in_background(&target, early, async move { registry.finish(pushed).await }).await
    }

    async fn finish(&self, pushed: Pushed) -> Result<Response, Error> {
        let Pushed { target, reference, document, digest, text, storing } = pushed;
        let store = async {
            let _storing = storing;
            for part in parts(&document) {
                drop(self.storing.lock(&(target.id.clone(), part)).await);
            }
            let (ownership, in_use) = (&self.ownership, &self.in_use);
            self.manifests.put(&target.dir, &digest, &document, text, ownership, in_use).await
        };
        // Tags are deployed in the order of their requests, but an invalid manifest is rejected at once.
        let turn = async {
            let is_tag = matches!(reference, Reference::Tag(_));
            Ok(if is_tag { Some(self.pushes.lock(&target.id).await) } else { None })
        };
        let (_one_at_a_time, ()) = tokio::try_join!(turn, store)?;
        let mut artifact = None;
        if let Reference::Tag(tag) = &reference {
            let meta = [
                (META_IMAGE.to_owned(), format!("{}:{tag}", target.name)),
                (META_DIGEST.to_owned(), digest.to_string()),
            ];
            artifact = self.image(&target, document, meta.into()).await?;
            self.manifests.set_tag(&target.dir, tag, &digest).await?;
        }
        let id = artifact.and_then(|artifact| artifact.id).map(|id| id.to_string());
        let mut response = created(&target, &digest);
        if let Some(id) = id.and_then(|id| id.parse().ok()) {
            response.headers_mut().insert(ARTIFACT, id);
        }
        Ok(response)
    }

    /// Creates the image's artifact, and deploys it with the client's credential if it was pushed to the app's main
    /// repository.
    async fn image(
        &self,
        target: &Target,
        document: Document,
        meta: BTreeMap<String, String>,
    ) -> Result<Option<Artifact>, Error> {
        let Some(image) = self.images.runnable(&target.dir, document).await? else {
            return Ok(None);
        };
        let artifact = self.images.create(target, &image, meta).await?;
        if let Some(controller) = target.controller.as_ref().filter(|_| target.rest.is_empty()) {
            let others = self.config.limits.deploy_wait;
            deploy(controller, &target.app, &artifact, others).await.map_err(not_deployed)?;
        }
        Ok(Some(artifact))
    }
}

/// The blobs or manifests that a document references.
fn parts(document: &Document) -> Vec<Digest> {
    let (config, others) = match document {
        Document::Manifest(manifest) => (Some(&manifest.config), &manifest.layers),
        Document::Index(index) => (None, &index.manifests),
    };
    config.into_iter().chain(others).map(|part| part.digest.clone()).collect()
}

fn created(target: &Target, digest: &Digest) -> Response {
    let location = format!("/v2/{}/manifests/{digest}", target.name);
    with(StatusCode::CREATED, [(LOCATION, location), (DIGEST, digest.to_string())], Body::empty())
}

fn not_deployed(error: DeployError) -> Error {
    match error {
        DeployError::Controller(error) => refused(error),
        DeployError::Failed(_) | DeployError::Others => Error::new(Code::Denied, error.to_string()),
    }
}
