//! Makes the apps of a link's previews match their requests.

use std::time::Duration;

use chrono::Utc;
use controller_api::{App, PreviewState};
use kit_http::ApiError;

use super::Create;
use super::predestroy::{self, Script};
use crate::apps::routes::inheritance;
use crate::error::{Result, optional};
use crate::integrations::builds::Order;
use crate::integrations::forges;
use crate::integrations::forges::sync::{IDLE, RETRY};
use crate::state::Controller;
use crate::store::change::Change;
use crate::store::forges::Link;
use crate::store::previews::{self, PreviewApp, Stored, Watch};
use crate::{apps, store};

/// The time between checks of a script that delays a deletion.
pub(crate) const CLOSING: Duration = Duration::from_secs(2);

/// Returns the time until the next check.
pub(crate) async fn sync(
    controller: &Controller,
    link: &Link,
    parent: &App,
    create: Create,
) -> Result<Duration> {
    let mut all = previews::list(&controller.client().await?, &link.id).await?;
    if all.iter().any(|preview| is_over(link, preview) || is_renamed(preview)) {
        all = expire(controller, link).await?;
    }
    let mut errors = Vec::new();
    let mut closing = Vec::new();
    // Deletions come first, because they free places within the limit.
    for preview in &mut all {
        let (request, number) = (&preview.request, preview.number);
        let is_obsolete = |app: &mut PreviewApp| {
            request.wanted.is_none()
                || app.is_deleted
                || app.is_closing
                || app.is_fork != request.is_fork()
        };
        if let Some(app) = preview.app.take_if(is_obsolete) {
            preview.built_commit = None;
            match delete(controller, link, &app).await {
                Ok(true) => {}
                Ok(false) => closing.push(number),
                Err(error) => errors.push((number, error)),
            }
        }
    }
    for preview in all.iter().filter(|preview| !closing.contains(&preview.number)) {
        let is_due =
            preview.request.wanted.is_some() && preview.request.wanted != preview.built_commit;
        if is_due && errors.iter().all(|(number, _)| *number != preview.number) {
            let built = build(controller, link, parent, preview, create).await;
            errors.extend(built.err().map(|error| (preview.number, error)));
        }
    }
    for (number, error) in &errors {
        previews::set_error(&controller.client().await?, &link.id, *number, error.message())
            .await?;
    }
    if !closing.is_empty() {
        return Ok(CLOSING);
    }
    Ok(if errors.is_empty() { IDLE } else { RETRY })
}

/// Returns false while one of them still runs its script.
pub(crate) async fn delete_all(controller: &Controller, link: &Link) -> Result<bool> {
    let all = previews::list(&controller.client().await?, &link.id).await?;
    let mut is_done = true;
    for app in all.iter().filter_map(|preview| preview.app.as_ref()) {
        is_done &= delete(controller, link, app).await?;
    }
    Ok(is_done)
}

/// Whether the preview has expired, previews were turned off, or somebody has deleted its app.
fn is_over(link: &Link, preview: &Stored) -> bool {
    preview.request.is_active()
        && (preview.request.expires_at() <= Utc::now()
            || link.settings.preview_limit == 0
            || preview.state() == Some(PreviewState::Removed))
}

fn is_renamed(preview: &Stored) -> bool {
    preview.app.as_ref().is_some_and(|app| app.is_renamed)
}

async fn expire(controller: &Controller, link: &Link) -> Result<Vec<Stored>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let link = store::forges::lock(&change, &link.id).await?;
    let mut all = previews::list(change.tx(), &link.id).await?;
    for preview in all.iter_mut().filter(|preview| is_over(&link, preview) || is_renamed(preview)) {
        preview.request.remove();
        previews::put(&change, &link.id, preview.number, &preview.request).await?;
    }
    change.commit().await?;
    Ok(all)
}

/// Deletes the app, or detaches it if it was renamed. Returns false while it runs its script `pr-predestroy`.
async fn delete(controller: &Controller, link: &Link, preview: &PreviewApp) -> Result<bool> {
    let app = optional(store::apps::find(&controller.client().await?, preview.id.as_str()).await)?;
    match app {
        Some(app) if app.former_names.is_empty() => {
            let script = predestroy::run(controller, &preview.id).await?;
            if matches!(script, Script::Running) {
                return Ok(false);
            }
            apps::deletion::delete_all(controller, &app, &preview.id).await?;
            if let Script::Failed(reason) = script {
                let text =
                    format!("Deleted {}, whose pr-predestroy script failed: {reason}", app.name);
                let mut client = controller.client().await?;
                let mut change = Change::begin(&mut client).await?;
                // The parent may have been deleted too.
                optional(store::activity::notice(&mut change, &link.app, &text).await)?;
                change.commit().await?;
            }
        }
        // Earlier versions renamed a preview without this.
        Some(_) => previews::unmark(&controller.client().await?, &preview.id).await?,
        None => {}
    }
    previews::clear_app(&controller.client().await?, &preview.id).await?;
    Ok(true)
}

/// Queues the build of the wanted commit, and creates the app if necessary.
async fn build(
    controller: &Controller,
    link: &Link,
    parent: &App,
    preview: &Stored,
    create: Create,
) -> Result<()> {
    let (number, request) = (preview.number, &preview.request);
    // An existing app follows every commit, and a fork's commit was approved by somebody who wants it.
    let is_optional =
        preview.app.is_none() && request.watch == Watch::Applies && !request.is_fork();
    if is_optional && forges::is_request_unwatched(controller, link, &request.commit).await {
        return skip(controller, link, preview).await;
    }
    let client = controller.client().await?;
    let caller = link.caller(&client, parent).await?;
    if preview.app.is_none() {
        check_limit(link, &previews::list(&client, &link.id).await?)?;
    }
    drop(client);
    // A branch's present head is right whatever the order of webhooks. A fork's must be the approved one.
    let (reference, commit) = match &request.own_branch {
        Some(branch) => (format!("refs/heads/{branch}"), None),
        None => (link.settings.repository.request_ref(number), request.wanted.clone()),
    };
    let input = link.build_input(controller, reference, commit).await?;

    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let link = store::forges::lock(&change, &link.id).await?;
    let all = previews::list(change.tx(), &link.id).await?;
    // Whoever has changed the request meanwhile has made the link due again.
    let is_same =
        |now: &&Stored| now.number == number && now.request == *request && !is_renamed(now);
    let Some(now) = all.iter().find(is_same).filter(|now| now.built_commit != request.wanted)
    else {
        return Ok(());
    };
    let app = match &now.app {
        Some(app) => store::apps::find(change.tx(), app.id.as_str()).await?,
        None => {
            check_limit(&link, &all)?;
            // The parent may have changed since this round began.
            let parent = store::apps::find(change.tx(), link.app.as_str()).await?;
            super::app::create(controller, &mut change, caller, &parent, preview, create).await?
        }
    };
    let id = store::apps::id(&app)?;
    inheritance::previews::restrict(controller, &mut change, &link.app, &id).await?;
    let order = Order { input, requester: link.requester.clone(), key_of: Some(link.app.clone()) };
    let wanted = request.wanted.as_deref();
    forges::queue(&change, &link, &app, order, wanted.unwrap_or_default()).await?;
    previews::set_app(change.tx(), &link.id, number, app.id.as_ref(), wanted).await?;
    Ok(change.commit().await?)
}

async fn skip(controller: &Controller, link: &Link, preview: &Stored) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::forges::lock(&change, &link.id).await?;
    let now = previews::find(change.tx(), &link.id, preview.number).await?;
    if let Some(mut now) = now.filter(|now| now.request == preview.request) {
        now.request.skip();
        previews::put(&change, &link.id, now.number, &now.request).await?;
    }
    Ok(change.commit().await?)
}

fn check_limit(link: &Link, all: &[Stored]) -> Result<()> {
    let limit = link.settings.preview_limit;
    if all.iter().filter(|preview| preview.app.is_some()).count() < limit.into() {
        return Ok(());
    }
    let text = format!(
        "the limit of {limit} previews is reached: remove one, or run `flynn forge update --previews N`"
    );
    Err(ApiError::conflict(text).into())
}
