//! The actions that change which databases an app uses, and with which credentials. Each deploys its variables.

use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::routing::post;
use chrono::{NaiveDateTime, Utc};
use controller_api::resource_variables as variables;
use controller_api::{
    DatabaseEngine, DatabaseRestoreRequest, Resource, ResourceReq, Role, Timestamp,
};

use super::database::Attached;
use super::steps::{self, leaving};
use super::title;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::AppPage;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many polls of a restore may fail in a row, as while the controller restarts.
const MAX_FAILED_POLLS: u32 = 60;
const UNUSED: &str =
    "The database exists, but the app does not use it yet. To try again, open it on the Data page.";

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/data/providers/{provider}", post(add))
        .route("/apps/{app}/data/providers/{provider}/removed/{id}", post(restore_removed))
        .route("/apps/{app}/data/databases/{id}/use", post(start_using))
        .route("/apps/{app}/data/databases/{id}/rotate", post(rotate))
        .route("/apps/{app}/data/databases/{id}/recover", post(recover))
        .route("/apps/{app}/data/databases/{id}/remove", post(remove))
}

async fn add(
    page: AppPage,
    Path((_, provider)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let name = free_name(&page, &fields).await?;
    steps::run(page, |page| async move {
        let resource = provision(&page, &provider).await?;
        let set = attach(&page, &provider, &resource, name).await.map_err(leaving(UNUSED))?;
        Ok(Done::notice(format!("{} was added. {set}", title(&provider))))
    })
    .await
}

async fn restore_removed(
    page: AppPage,
    Path((_, provider, id)): Path<(String, String, String)>,
) -> Result<Done> {
    steps::run(page, |page| async move {
        let resource = page.api.restore_resource(&provider, &id, &[&page.app.name]).await?;
        let set = attach(&page, &provider, &resource, None).await.map_err(leaving(UNUSED))?;
        Ok(Done::notice(format!("The database was restored. {set}")))
    })
    .await
}

async fn start_using(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let (database, name) = tokio::try_join!(Attached::find(&page, &id), free_name(&page, &fields))?;
    steps::run(page, |page| async move {
        Ok(Done::notice(attach(&page, &database.provider, &database.resource, name).await?))
    })
    .await
}

/// The field `name`, unless the app has its variable already.
async fn free_name(page: &AppPage, fields: &Fields) -> Result<Option<String>> {
    let Some(name) = fields.optional("name") else { return Ok(None) };
    let invalid =
        |_| Error::field("name", "Enter a letter followed by letters, digits or underscores.");
    let name = variables::parse_name(name).map_err(invalid)?;
    let variable = variables::url_variable(&name);
    match steps::current_release(&page.api, &page.app.name).await?.env.contains_key(&variable) {
        true => Err(Error::field(
            "name",
            format!("The app already has {variable}. Choose another name."),
        )),
        false => Ok(Some(name)),
    }
}

/// The controller starts the engine if this is its first use.
async fn provision(page: &AppPage, provider: &str) -> Result<Resource> {
    let request = ResourceReq { apps: vec![page.app.name.clone()], ..ResourceReq::default() };
    Ok(page.api.provision_resource(provider, &request).await?)
}

/// Deploys the resource's variables without displacing the app's other resources. Returns a sentence about them.
async fn attach(
    page: &AppPage,
    provider: &str,
    resource: &Resource,
    name: Option<String>,
) -> Result<String> {
    let others = page.api.app_resources(&page.app.name).await?;
    let mut sentence = String::new();
    steps::deploy(&page.api, &page.app.name, |release| {
        let (_, added) =
            variables::for_app(&release.env, provider, resource, name.clone(), &others);
        let is_replaced =
            |key: &&String| release.env.get(*key).is_some_and(|old| added.get(*key) != Some(old));
        let replaced: Vec<_> = added.keys().filter(is_replaced).cloned().collect();
        sentence = match variables::url_variables(&added, resource).as_slice() {
            [] => "Its variables are set.".to_owned(),
            urls => format!("Its URL is in {}.", urls.join(" and ")),
        };
        if !replaced.is_empty() {
            sentence += &format!(" This replaced {}; a rollback undoes that.", replaced.join(", "));
        }
        release.env.extend(added);
        Ok(())
    })
    .await?;
    Ok(sentence)
}

async fn remove(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let Attached { id, provider, resource, others } = Attached::find(&page, &id).await?;
    steps::run(page, |page| async move {
        let (api, app) = (&page.api, &page.app.name);
        // If the app cannot run without it, it keeps running with its data.
        let deployed = steps::deploy(api, app, |release| {
            variables::remove(&mut release.env, &resource, &others);
            Ok(())
        });
        deployed.await.map_err(leaving(
            "The database was kept. If the app cannot run without it, scale the app to 0 first.",
        ))?;
        let deleted = api.delete_app_resource(&provider, &id, app).await;
        deleted
            .map_err(Error::from)
            .map_err(leaving("The database was kept, but the app no longer uses it."))?;
        Ok(Done::notice("The database was removed.").go_to(page.link("/data")))
    })
    .await
}

async fn rotate(page: AppPage, Path((_, id)): Path<(String, String)>) -> Result<Done> {
    let Attached { id, provider, resource: old, .. } = Attached::find(&page, &id).await?;
    let engine = DatabaseEngine::find(&provider).ok_or(Error::NotFound)?;
    steps::run(page, |page| async move {
        let api = &page.api;
        // Apps with a copy of the URL are found by the old password.
        let mut users = api.resource_info(&page.app.name, &id).await?.shared_with;
        users.insert(0, page.app.name.clone());
        let new = api.rotate_credentials(&provider, &id).await?;
        let mut failures = Vec::new();
        for app in &users {
            let deployed = async {
                // A viewer reads empty values, in which there would be nothing to replace.
                if api.role_on_app(app).await? < Role::Deployer {
                    return Err(Error::invalid("You cannot deploy it."));
                }
                steps::deploy(api, app, |release| {
                    release.env = engine.with_password(&release.env, &old.env, &new.env);
                    Ok(())
                })
                .await
            };
            if let Err(error) = deployed.await {
                failures.push(format!(
                    "{app} still has the old password and cannot use the database. {}",
                    error.message()
                ));
            }
        }
        if !failures.is_empty() {
            return Err(Error::invalid(format!(
                "{}\nFix the cause, then rotate the password again.",
                failures.join("\n")
            )));
        }
        let limit = if page.who.cluster_admin {
            ""
        } else {
            " Apps that you cannot see were not checked for copies of the old one."
        };
        Ok(Done::notice(format!("The new password was deployed to {}.{limit}", users.join(", "))))
    })
    .await
}

/// A point-in-time restore into a new database, which takes the place of this one in the app's variables.
async fn recover(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let Attached { provider, resource: old, mut others, .. } = Attached::find(&page, &id).await?;
    let text = fields.required("time")?;
    let time = ["%Y-%m-%dT%H:%M:%S", "%Y-%m-%dT%H:%M"]
        .into_iter()
        .find_map(|form| NaiveDateTime::parse_from_str(text, form).ok());
    let at =
        Timestamp(time.ok_or_else(|| Error::field("time", "Enter a date and a time."))?.and_utc());
    if at.0 > Utc::now() {
        return Err(Error::field("time", "This time is in the future. Enter it in UTC."));
    }
    if old.created_at.is_some_and(|created| at < created) {
        return Err(Error::field(
            "time",
            "This database did not exist yet. Restore the one that the app used then.",
        ));
    }
    let database = old.env.get("PGDATABASE").cloned().ok_or(Error::NotFound)?;
    steps::run(page, |page| async move {
        let new = provision(&page, &provider).await?;
        let id = new.id.clone().ok_or(Error::Internal)?;
        let request = DatabaseRestoreRequest { database, at, into: new.env.clone(), untrusted: false };
        let warnings = match copy_from_backup(&page, &provider, &request).await {
            Ok(warnings) => warnings,
            Err(error) => {
                return Err(match page.api.destroy_resource(&provider, &id).await {
                    Ok(_) => leaving("Nothing was restored, and the app is unchanged.")(error),
                    Err(_) => leaving("The app is unchanged. Remove the unused database that was created for the restore.")(error),
                });
            }
        };
        others.push(old.clone());
        let deployed = steps::deploy(&page.api, &page.app.name, |release| {
            variables::replace_copies(&mut release.env, &old.env, &new.env);
            if variables::url_variables(&release.env, &new).is_empty() {
                let (_, added) = variables::for_app(&release.env, &provider, &new, None, &others);
                release.env.extend(added);
            }
            Ok(())
        });
        deployed.await.map_err(leaving(UNUSED))?;
        let notice = super::contents::with_warnings("The app now uses the restored copy. The previous database is kept.", &warnings);
        Ok(Done::notice(notice).go_to(page.link("/data")))
    })
    .await
}

/// Returns the restore's warnings.
async fn copy_from_backup(
    page: &AppPage,
    service: &str,
    request: &DatabaseRestoreRequest,
) -> Result<Vec<String>> {
    let mut restore = page.api.start_database_restore(service, request).await?;
    let mut failed_polls = 0;
    while !restore.is_finished {
        tokio::time::sleep(POLL_INTERVAL).await;
        match page.api.database_restore(service, &restore.id).await.map_err(Error::from) {
            Ok(current) => (restore, failed_polls) = (current, 0),
            Err(error) if error.status().is_server_error() && failed_polls < MAX_FAILED_POLLS => {
                failed_polls += 1
            }
            Err(error) => return Err(error),
        }
    }
    restore.error.map_or(Ok(restore.warnings), |error| Err(Error::invalid(crate::ui::plain(error))))
}
