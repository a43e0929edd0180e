//! Builds an app again from the source of its latest build.

use axum::extract::Path;
use controller_api::{AppSource, Build, BuildInput, GitSource, SourceKind};
use kit_http::Json;

use crate::apps::releases::redeploy;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::integrations::forges;
use crate::state::Controller;
use crate::store;

/// `POST /apps/A/rebuild`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Build>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &name).await?;
    let refused = |reason: &str| Error::invalid(format!("cannot rebuild {}: {reason}", app.name));
    if app.is_system() {
        return Err(refused("it is part of the platform"));
    }
    // The head of a pull request may be a commit that nobody has approved.
    if app.is_preview() {
        return Err(refused("it is a preview. Push to its pull request"));
    }
    let id = store::apps::id(&app)?;
    let link = store::forges::of_app(&client, &id).await?;
    if app.is_project_app() {
        drop(client);
        if link.is_some() {
            return forges::deploy(controller, caller, Path(name)).await;
        }
        return Err(refused(
            "it deploys a compose project. Push a commit, or run `flynn deploy --git URL`",
        ));
    }
    let source = redeploy::source(&client, &app).await?.ok_or_else(|| redeploy::no_build(&app))?;
    drop(client);
    let AppSource { kind, location, commit, .. } = source;
    let input = match kind {
        SourceKind::Push => BuildInput::Push { commit },
        SourceKind::Image => BuildInput::Image { image: location, port: None },
        SourceKind::Git => {
            let git = GitSource::parse(&location);
            // Metadata is not trusted, so the link's credential fetches only the link's own branch.
            if link.is_some_and(|link| {
                git.url == link.settings.repository.fetch_url
                    && git.reference == format!("refs/heads/{}", link.settings.branch)
            }) {
                return forges::deploy(controller, caller, Path(name)).await;
            }
            BuildInput::Git { git, commit: None, credential: None }
        }
        SourceKind::Upload => {
            return Err(refused(
                "its latest build was uploaded, or its source was not recorded. Deploy it again with `git push` or \
                 `flynn deploy`",
            ));
        }
    };
    super::add(&controller, &caller, &name, input).await
}
