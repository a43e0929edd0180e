//! The end of a push: the manifest comes, the image becomes an artifact and, in an app's own repository, a deployment.
//! The tag is set last, so that it always leads to an image that ran.

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::response::Response;
use controller_api::Artifact;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderName, Request, StatusCode};
use kit_auth::Holder;
use kit_diagnostics::with_causes;
use kit_ids::ArtifactId;
use kit_oci::{Digest, Document, MAX_DOCUMENT};
use registry_api::{META_DIGEST, META_IMAGE};
use tokio::sync::oneshot;

use crate::deploy::{DeployError, deploy};
use crate::refusal::{Code, Refusal};
use crate::request::Reference;
use crate::server::{Registry, Target};
use crate::store::Text;
use crate::transfer::with;

/// The artifact that a pushed image became.
const ARTIFACT: HeaderName = HeaderName::from_static("flynn-artifact");
const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

/// A manifest that was read and is what it was named.
struct Pushed {
    target: Target,
    reference: Reference,
    document: Document,
    digest: Digest,
    text: Text,
    holder: Holder,
}

impl Registry {
    /// Takes a manifest. Its work goes on when the client goes away: a deployment that began ends, and its tag is set.
    pub(crate) async fn push(
        &self,
        target: Target,
        reference: Reference,
        holder: Holder,
        request: Request<Body>,
    ) -> Result<Response, Refusal> {
        let announced = request.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let announced = announced.unwrap_or_default().to_owned();
        let bytes = to_bytes(request.into_body(), MAX_DOCUMENT).await;
        let bytes = bytes.map_err(|_| {
            Refusal::new(
                Code::SizeInvalid,
                "the manifest is larger than 4 MiB, or did not come whole",
            )
        })?;
        let document = Document::parse(&bytes, &announced);
        let document =
            document.map_err(|error| Refusal::new(Code::ManifestInvalid, with_causes(&error)))?;
        let digest = match &reference {
            Reference::Tag(_) => Digest::of(&bytes),
            Reference::Digest(digest) if digest.names(&bytes) => digest.clone(),
            Reference::Digest(digest) => {
                let text = format!("the manifest is not the one that {digest} names");
                return Err(Refusal::new(Code::DigestInvalid, text));
            }
        };
        let text = Text { media_type: document.media_type().to_owned(), bytes };
        let pushed = Pushed { target, reference, document, digest, text, holder };
        let (registry, (done, outcome)) = (self.clone(), oneshot::channel());
        self.tasks.spawn("push", async move {
            let finished = registry.finish(pushed).await;
            if done.send(finished).is_err() {
                tracing::info!("a push ended after its client had gone");
            }
        });
        let ended =
            |_| Refusal::new(Code::Unavailable, "the registry is being stopped: push again");
        outcome.await.map_err(ended)?
    }

    async fn finish(&self, pushed: Pushed) -> Result<Response, Refusal> {
        let Pushed { target, reference, document, digest, text, holder } = pushed;
        let _one_at_a_time = self.pushes.lock(&target.id).await;
        let storing = self.in_use.enter().await;
        self.manifests.put(&target.folder, &digest, &document, text, &self.ownership).await?;
        drop(storing);
        let mut artifact = None;
        if let Reference::Tag(tag) = &reference {
            let meta = [
                (META_IMAGE.to_owned(), format!("{}:{tag}", target.name)),
                (META_DIGEST.to_owned(), digest.to_string()),
            ];
            artifact = self.image(&target, document, &holder, meta.into()).await?;
            self.manifests.set_tag(&target.folder, tag, &digest).await?;
        }
        let location = format!("/v2/{}/manifests/{digest}", target.name);
        let id = artifact.and_then(|artifact| artifact.id).map(|id| id.to_string());
        let mut response = with(
            StatusCode::CREATED,
            [(LOCATION, location), (DIGEST, digest.to_string())],
            Body::empty(),
        );
        if let Some(id) = id.and_then(|id| id.parse().ok()) {
            response.headers_mut().insert(ARTIFACT, id);
        }
        Ok(response)
    }

    /// Makes an artifact of what was pushed and deploys it where that is asked for.
    async fn image(
        &self,
        target: &Target,
        document: Document,
        holder: &Holder,
        meta: BTreeMap<String, String>,
    ) -> Result<Option<Artifact>, Refusal> {
        let Some(image) = self.images.runnable(&target.folder, document).await? else {
            return Ok(None);
        };
        let build: Option<&ArtifactId> = match holder {
            Holder::Build(scope) => Some(&scope.artifact),
            Holder::Key => None,
        };
        let artifact = self.images.create(&target.folder, &image, build, meta).await?;
        if build.is_none() && target.rest.is_empty() {
            let others = self.config.limits.others;
            deploy(&self.controller, &target.app, &artifact, others).await.map_err(not_deployed)?;
        }
        Ok(Some(artifact))
    }
}

fn not_deployed(error: DeployError) -> Refusal {
    match error {
        DeployError::Controller(error) => error.into(),
        DeployError::Failed(_) | DeployError::Others => {
            Refusal::new(Code::Denied, error.to_string())
        }
    }
}
