//! Sets and removes the schedule of cluster backups, and starts its runs.

use askama::Template;
use axum::Router;
use controller_api::{BackupSchedule, BackupScheduleUpdate, BackupSettings, Client};
use kit_http::routing::{get, post};

use super::{ENDPOINT, PATH, REGION};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::pages::operations;
use crate::ui::{Command, Field, Form};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/cluster/backups/schedule", get(show).merge(post(save)))
        .route("/cluster/backups/schedule/remove", post(remove))
        .route("/cluster/backups/run", post(run))
        .route("/cluster/backups/drill", post(drill))
        .route("/cluster/backups/check", post(check))
        .route("/cluster/backups/convert", post(convert))
}

pub(super) async fn find(api: &Client) -> Result<Option<BackupSchedule>> {
    match api.backup_schedule().await {
        Err(error) if error.is_not_found() => Ok(None),
        result => Ok(Some(result?)),
    }
}

#[derive(Template)]
#[template(path = "cluster/backup_schedule.html")]
struct SchedulePage {
    page: Page,
    /// The defaults, unless `exists`.
    schedule: BackupSchedule,
    exists: bool,
}

impl SchedulePage {
    fn stored(&self, name: &str) -> &str {
        self.schedule.storage.get(name).map_or("", String::as_str)
    }

    fn placeholder(&self) -> &'static str {
        if self.exists { "Unchanged" } else { "" }
    }

    /// A private key that was pasted by mistake is not sent back. Public keys are, or a retry would not encrypt.
    fn recipients(&self, form: &Form<'_>) -> Field {
        let field = form.field("encrypt_to", "Encrypt to (optional)");
        let field = field.value(self.schedule.settings.encrypt_to.join(" "));
        match form.failure.is_some_and(|failure| has_other_key(&failure.fields)) {
            true => field.cleared_on_failure().required(),
            false => field,
        }
    }

    /// The zone field's only option, until `assets/schedules.js` adds the others.
    fn zone(&self) -> &str {
        let zone = self.page.failure().and_then(|failure| failure.fields.optional("timezone"));
        zone.unwrap_or(&self.schedule.settings.timezone)
    }

    fn command(&self) -> Command {
        let command = self.page.command("cluster backup schedule");
        command
            .field("--to ", "location", "s3://BUCKET/PREFIX")
            .field("--cron ", "schedule", "")
            .field("--timezone ", "timezone", "")
            .field("--keep ", "keep", "")
            .field("--encrypt-to ", "encrypt_to", "")
            .field("--no-volumes", "no_volumes", "")
            .field("--no-drill", "no_drill", "")
    }
}

/// Whether the field has anything but public keys.
fn has_other_key(fields: &Fields) -> bool {
    fields.raw("encrypt_to").split_whitespace().any(|key| !key.starts_with("age1"))
}

async fn show(page: Page) -> View {
    page.require_cluster_admin()?;
    let schedule = find(&page.api).await?;
    render(&SchedulePage {
        page,
        exists: schedule.is_some(),
        schedule: schedule.unwrap_or_default(),
    })
}

async fn save(Api(api): Api, fields: Fields) -> Result<Done> {
    if has_other_key(&fields) {
        let message = "Enter public keys, which begin with age1. Keep the private key to yourself.";
        return Err(Error::field("encrypt_to", message));
    }
    let mut settings = BackupSettings {
        location: fields.required("location")?.to_owned(),
        keep: fields.parse("keep", "a number from 1 to 65535")?,
        schedule: fields.required("schedule")?.to_owned(),
        timezone: fields.required("timezone")?.to_owned(),
        encrypt_to: fields.raw("encrypt_to").split_whitespace().map(str::to_owned).collect(),
        volumes: !fields.has("no_volumes"),
        incremental: false,
        drill: !fields.has("no_drill"),
    };
    let stored = find(&api).await?;
    let mut variables = super::bucket_variables(&fields);
    if settings.host().is_some() {
        variables.clear();
    } else {
        super::bucket_location(&fields)?;
        // The controller keeps the stored credentials only together with their region and endpoint.
        let bucket = stored.as_ref().filter(|stored| stored.settings.host().is_none());
        match bucket.is_some_and(|stored| stored.storage == variables) {
            true => variables.clear(),
            false => super::require_credentials(&fields)?,
        }
    }
    let pair = fields.has("generate_key").then(super::generate_key);
    settings.encrypt_to.extend(pair.iter().map(|(_, public)| public.clone()));
    settings.incremental = settings.host().is_some()
        || (!settings.is_write_only() && stored.is_none_or(|it| it.settings.incremental));
    let identity = fields.optional("identity").map(str::to_owned);
    api.set_backup_schedule(&BackupScheduleUpdate { settings, variables, identity }).await?;
    Ok(match pair {
        Some((private, _)) => Done::secret(
            "The schedule is saved. Keep this private key outside the cluster, for example in a password manager: a restore needs it, and it is not shown again.",
            private,
        ),
        None => Done::notice("The destination works, and the schedule is saved.").go_to(PATH),
    })
}

async fn remove(Api(api): Api) -> Result<Done> {
    let location = api.delete_backup_schedule().await?.settings.location;
    Ok(Done::notice(format!("The schedule was removed. The backups in {location} stay.")))
}

async fn run(Api(api): Api) -> Result<Done> {
    api.run_scheduled_backup().await?;
    Ok(Done::notice("The backup has started."))
}

async fn check(Api(api): Api) -> Result<Done> {
    let started = api.start_backup_check().await?;
    Ok(Done::notice("The check has started.").go_to(operations::path(&started.id)))
}

async fn convert(Api(api): Api) -> Result<Done> {
    api.convert_backup_schedule().await?;
    Ok(Done::notice("Backups are incremental now. The stored archives stay until you delete them."))
}

async fn drill(Api(api): Api) -> Result<Done> {
    api.run_backup_drill().await?;
    Ok(Done::notice("The drill has started."))
}
