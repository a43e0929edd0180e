//! The stage that loads the images, and fills new databases and volumes. No app has those yet.

use std::collections::BTreeMap;

use appliance_api::provider::{Inventory, MoveStep, Setting, SettingScope};
use appliance_api::transfer::REASON_STATEMENT_FAILED;
use controller_api::{App, Provider, Resource, RestoreOrigin, SavedVolume, resource_variables};
use kit_http::{ClientError, ErrorCode};
use kit_ids::{AppId, HostId, VolumeId};
use placement::HostState;
use serde_json::json;

use super::origin::{self, Abortion, Dump};
use super::{Next, Run, Step, temporary, warning};
use crate::apps::resources::completeness::Completeness;
use crate::apps::resources::provisioning::ProviderError;
use crate::apps::resources::requests::{self, SCRATCH};
use crate::apps::resources::{dumps, logins, operations, provisioning, servers};
use crate::apps::volumes::files;
use crate::error::{Error, Result, optional};
use crate::state::hosts::Host;
use crate::store;
use crate::store::restores::Stage;
use crate::store::restores::plan::{Database, Volume};
use crate::worker::operation::call::{CallError, Effect};
use crate::worker::runner::Failure;

/// For an error that a restart of the database server causes, but that may also be permanent: about two minutes.
const SERVER_ERROR_RETRIES: u32 = 8;

impl Run<'_> {
    pub(super) async fn load_next(&mut self) -> Step {
        self.authorize(&self.worker.client().await?).await?;
        let plan = &self.operation.progress.plan;
        let database = plan.databases.iter().position(|it| it.entry.is_some() && !it.is_loaded);
        let volume = plan.volumes.iter().position(|it| it.loaded_on.is_none());
        if !plan.images.is_empty() {
            self.store_images().await?;
            self.operation.progress.plan.images.clear();
        } else if self.operation.progress.needs_repository {
            self.load_repository(self.open().await?).await?;
            self.operation.progress.needs_repository = false;
        } else if let Some(index) = database {
            Box::pin(self.load_database(index)).await?;
        } else if let Some(index) = volume {
            Box::pin(self.load_volume(index)).await?;
        } else {
            let mut client = self.worker.client().await?;
            let change = self.begin(&mut client).await?;
            for database in &self.operation.progress.plan.databases {
                if database.entry.as_deref().is_some_and(|entry| entry != Database::EMPTY) {
                    self.completeness(change.tx(), database).await?.use_up(&change).await?;
                }
            }
            self.release_input(&change).await?;
            return Ok(self.commit(change, Next::Stage(Stage::Switch)).await?);
        }
        Ok(self.save(Next::Continue).await?)
    }

    /// The consent is that of the app that is restored or copied, if the team still has it.
    async fn completeness(
        &self,
        db: &impl kit_pg::GenericClient,
        database: &Database,
    ) -> Result<Completeness> {
        let report = &self.operation.report;
        if let Some(owner) = &database.owner
            && let Some(app) = optional(store::apps::find(db, owner.as_str()).await)?
            && app.team_name() == report.team
        {
            return Completeness::of_app(db, &app).await;
        }
        Completeness::of_new_app(db, &report.team, &report.target).await
    }

    fn database(&mut self, index: usize) -> &mut Database {
        &mut self.operation.progress.plan.databases[index]
    }

    fn volume(&mut self, index: usize) -> &mut Volume {
        &mut self.operation.progress.plan.volumes[index]
    }

    /// A repeated load replaces what an earlier one has loaded.
    async fn load_database(&mut self, index: usize) -> Step<()> {
        let name = self.database(index).provider.clone();
        let provider = operations::find_provider(&self.worker.client().await?, &name).await?;
        let id = match self.database(index).new.clone() {
            Some(id) => id,
            None => {
                Box::pin(self.create_database(&provider, index)).await?.id.ok_or(Error::NotFound)?
            }
        };
        let resource = store::resources::find(&self.worker.client().await?, &id).await?.resource;
        let provider = servers::provider_of(self.worker, &provider, &resource.external_id).await?;
        if self.database(index).entry.as_deref() != Some(Database::EMPTY) {
            Box::pin(self.load_dump(&provider, &resource, index)).await?;
        }
        let is_clone = self.operation.report.origin == RestoreOrigin::Clone;
        let original = is_clone.then(|| self.database(index).resource.clone());
        if let Some(old) = self.replaced(index).await?.or(original) {
            self.database(index).readers = self.inherit_reader(&provider, &old, &resource).await;
        }
        self.database(index).is_loaded = true;
        Ok(())
    }

    async fn load_dump(
        &mut self,
        provider: &Provider,
        resource: &Resource,
        index: usize,
    ) -> Step<()> {
        let new = resource.provisioned();
        let database = &self.operation.progress.plan.databases[index];
        let completeness = self.completeness(&self.worker.client().await?, database).await?;
        let client = completeness.apply(dumps::client(self.worker, provider).await?);
        let Dump { content, bytes, size, role_settings } = self.open_dump(index).await?;
        let settings = settings_step(role_settings);
        match bytes {
            Some(bytes) => {
                servers::growth::ensure_for_data(self.controller(), resource, bytes).await?
            }
            None => servers::growth::prepare_for_dump(self.controller(), resource, size).await?,
        }
        let abortion = Abortion::default();
        let dump = abortion.body(content);
        // As in `flynn pg restore`, a statement of a client's dump that fails is an error.
        let is_strict = self.operation.report.origin == RestoreOrigin::Export
            && self.database(index).provider == controller_api::DatabaseEngine::POSTGRES.provider;
        let load = async {
            client.check_space(bytes.unwrap_or(0)).await?;
            let restore = match is_strict {
                true => client.load(&new, true, |it| it.body_stream(dump)).await?,
                false => client.restore(&new, |it| it.body_stream(dump)).await?,
            };
            let mut warnings = restore.finish(|_| {}).await?;
            let Some(step) = settings else { return Ok(warnings) };
            match client.move_step(&new, &step).await {
                Ok(_) => {}
                Err(error) if error.api_code() == Some(ErrorCode::Validation) => {
                    let cause = provisioning::reason(&error);
                    warnings.push(format!("not all settings of its role were restored: {cause}"));
                }
                Err(error) => return Err(error),
            }
            Ok(warnings)
        };
        let warnings = load.await;
        abortion.check()?;
        let reason = warnings.as_ref().err().and_then(|error| error.api()?.reason());
        if reason == Some(REASON_STATEMENT_FAILED) {
            self.operation.report.reason = Some(REASON_STATEMENT_FAILED.to_owned());
            self.save(Next::Continue).await?;
        }
        let warnings = warnings.map_err(|error: ClientError| {
            self.consent = completeness.consent_for(&error);
            let is_server_error = error.api().is_some_and(|it| it.status().is_server_error());
            provider_failure(
                CallError::new(provider, &completeness.explain(error)),
                is_server_error,
            )
        })?;
        let name = self.database(index).provider.clone();
        self.warn_of_transfer(&name, warnings);
        Ok(())
    }

    /// Adds the warnings of a transfer's source, and then those of its target.
    fn warn_of_transfer(&mut self, subject: &str, of_target: Vec<String>) {
        let of_source = std::mem::take(&mut *self.input.warnings.lock());
        let all = of_source.into_iter().chain(of_target);
        self.add_all(all.map(|text| warning(format!("warning: {subject}: {text}"))));
    }

    /// The resource that a database of the plan will replace.
    async fn replaced(&self, index: usize) -> Result<Option<Resource>> {
        let Some(id) = &self.operation.progress.plan.databases[index].replaces else {
            return Ok(None);
        };
        let found = optional(store::resources::find(&self.worker.client().await?, id).await)?;
        Ok(found.map(|it| it.resource))
    }

    /// Gives `new` a read-only login if `old` has one, and returns their passwords. A failure is only a warning,
    /// because a broken server may be the reason for the restore.
    pub(super) async fn inherit_reader(
        &mut self,
        provider: &Provider,
        old: &Resource,
        new: &Resource,
    ) -> [Option<String>; 2] {
        let inherit = async {
            let password = logins::reader_password(self.controller(), old).await?;
            if password.is_some() {
                logins::add_reader(self.controller(), new).await?;
            }
            Ok::<_, Error>([password, logins::reader_password(self.controller(), new).await?])
        };
        let inherited = inherit.await;
        inherited.unwrap_or_else(|error| {
            self.warn(format!(
                "warning: if the original {} database has a read-only login, add it again with `read-only add`: {}",
                provider.name,
                error.message()
            ));
            [None, None]
        })
    }

    /// The provider responds to a repeated request with the same resource.
    async fn create_database(&mut self, provider: &Provider, index: usize) -> Step<Resource> {
        let mut config = json!({ SCRATCH: true });
        // The app that gets the database may not exist yet, so only its team is known.
        let owner = App { team: self.operation.report.team.clone(), ..App::default() };
        let Database { resource, key, config: sent, .. } =
            &self.operation.progress.plan.databases[index];
        let like = self.replaced(index).await?.unwrap_or_else(|| resource.clone());
        let client = self.worker.client().await?;
        // The variables of other origins are a client's, and may name any server.
        let has_original =
            matches!(self.operation.report.origin, RestoreOrigin::Backup | RestoreOrigin::Clone);
        let mut options = match has_original {
            true => servers::options_like(&client, provider, &like).await?,
            false => controller_api::ServerOptions::default(),
        };
        // The order of text belongs to the data.
        options.locale = match has_original {
            true => store::resources::locale(resource).map(str::to_owned),
            false => resource.env.get(controller_api::LOCALE_VARIABLE).cloned(),
        };
        let earlier = match sent {
            Some(sent) => servers::of_request(&client, sent).await?,
            None => None,
        };
        drop(client);
        let placement = match earlier {
            Some(placement) => placement,
            None if !has_original => {
                servers::select(self.worker, provider, &owner, &options, key.as_str()).await?
            }
            None => {
                servers::select_for_copy(
                    self.worker,
                    provider,
                    &owner,
                    &options,
                    key.as_str(),
                    &like,
                )
                .await?
            }
        };
        let count =
            servers::start(self.worker, provider, &placement).await.map_err(|it| starting(&it))?;
        servers::configure(&mut config, (provider, &placement), Some(&owner), &options, count);
        // The dump of a Redis database may not fit into the default limits.
        let original = like.external_id;
        let is_stored =
            store::resources::is_stored(&self.worker.client().await?, provider, &original).await?;
        if is_stored
            || has_original
                && provisioning::removed(self.worker, provider)
                    .await
                    .map_err(|it| starting(&it))?
                    .iter()
                    .any(|it| it.id == original)
        {
            config["limits_of"] = original.into();
        }
        self.database(index).config = Some(config.clone());
        let is_empty = self.database(index).entry.as_deref() == Some(Database::EMPTY);
        let action = if is_empty { "Creating" } else { "Loading the data into" };
        self.note(format!("{action} a new {} database...", provider.name));
        self.save(Next::Continue).await?;
        let key = self.database(index).key.clone();
        let located = placement.provider(provider);
        let created =
            provisioning::create(&self.worker.0.http, located, &config, key.as_str()).await;
        let created = created.map_err(creation_failure)?;
        let expected = servers::expected_id(&config, key.as_str());
        let created = placement.adopt(created, &expected).map_err(Error::from)?;
        let resource = Resource {
            provider: provider.id.clone(),
            external_id: created.id,
            env: created.env,
            ..Resource::default()
        };
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let resource = store::resources::insert(&mut change, resource).await?;
        let database = self.database(index);
        (database.new, database.config) = (resource.id.clone(), None);
        self.commit(change, Next::Continue).await?;
        drop(client);
        requests::publish(self.worker, &resource).await;
        Ok(resource)
    }

    /// Each attempt gets a new ID, because an earlier one may still be running on its host.
    async fn load_volume(&mut self, index: usize) -> Step<()> {
        let (saved, id) = (self.volume(index).saved.clone(), VolumeId::random());
        let host = self.choose_host(&saved).await?;
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        if let Some(earlier) = self.volume(index).new.replace(id.clone()) {
            store::volumes::staged::abandon(&change, &earlier).await?;
        }
        store::volumes::staged::insert(&change, &id, &host.id).await?;
        self.note(format!("Loading {saved} into a new volume..."));
        self.commit(change, Next::Continue).await?;
        drop(client);
        let size = saved.volume.size.try_into().unwrap_or_default();
        let content = self.open_files(&saved).await?;
        let (content, search) = origin::search(content, self.original_passwords());
        let abortion = Abortion::default();
        let created = host.client.import_volume(id.as_str(), size, abortion.body(content)).await;
        abortion.check()?;
        let created = created.map_err(|error| {
            let cause =
                format!("cannot restore {saved}: {}", files::host_error(&host, &error).message());
            if error.api().is_some() { Failure::Final(cause) } else { temporary(cause) }
        })?;
        self.warn_of_transfer(&saved.to_string(), Vec::new());
        match search.await.map_err(|error| Error::internal(&error))? {
            Ok(paths) => {
                self.volume(index).has_password = !paths.is_empty();
                self.add_all(
                    paths.iter().map(|it| {
                        warning(format!("warning: {}", saved.describe_password_file(it)))
                    }),
                );
            }
            Err(error) => {
                let cause = error.kind();
                self.add_all([warning(format!(
                    "warning: cannot search {saved} for database passwords: {cause}"
                ))]);
            }
        }
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        // The host enlarges a volume whose files do not fit.
        store::volumes::grow(&change, &id, created.size.try_into().unwrap_or(i64::MAX)).await?;
        self.volume(index).loaded_on = Some(host.id);
        self.commit(change, Next::Continue).await?;
        Ok(())
    }

    /// The passwords that the restored files must not use: a copy has none of the original's databases, and a replaced
    /// database gets a new password.
    fn original_passwords(&self) -> Vec<String> {
        let databases = self.operation.progress.plan.databases.iter();
        let changed = databases.filter(|it| !self.operation.request.replace || it.entry.is_some());
        let mut passwords =
            resource_variables::passwords(changed.clone().map(|it| &it.resource.env));
        passwords.extend(changed.filter_map(|it| it.readers[0].clone()));
        passwords
    }

    /// A job needs all its volumes on one host. Otherwise the former host is preferred, because it had the job's tags.
    async fn choose_host(&self, saved: &SavedVolume) -> Result<Host> {
        let (controller, volumes) = (self.controller(), &self.operation.progress.plan.volumes);
        let mut group = volumes.iter().filter(|it| it.saved.group() == saved.group());
        if let Some(host) = group.find_map(|it| it.loaded_on.as_ref()) {
            return files::find_host(controller, host).await;
        }
        if self.is_recovery() {
            return self.choose_new_host(saved).await;
        }
        let current = self.current_hosts(saved).await?;
        let former = saved.volume.host_id.as_ref();
        let wanted = former.filter(|it| current.contains(it)).or(current.first()).or(former);
        let mut hosts = controller.hosts().candidates().await?;
        match wanted.and_then(|id| hosts.remove(id)) {
            Some((host, it)) if it.host.state == HostState::Serving || !current.is_empty() => {
                Ok(host)
            }
            Some(_) | None => files::choose_host(controller, &[], &saved.volume.job_type).await,
        }
    }

    /// The hosts of the volumes that the target's jobs will mount together with this one.
    async fn current_hosts(&self, saved: &SavedVolume) -> Result<Vec<HostId>> {
        let db = self.worker.client().await?;
        let targets = self.existing(&db).await?;
        let own: Option<&AppId> = saved.volume.app.as_ref().and_then(|app| targets.get(app));
        let mut volumes = Vec::new();
        if let Some(app) = own.or(targets.values().next()).filter(|_| !saved.shared_in.is_empty()) {
            volumes =
                store::volumes::shared_of(&db, &store::volumes::shared::peers(&db, app).await?)
                    .await?;
        }
        if let Some(app) = own.filter(|_| volumes.is_empty()) {
            volumes = store::volumes::persistent(&db, Some(app)).await?;
            volumes.retain(|it| it.job_type == saved.volume.job_type);
        }
        Ok(volumes.into_iter().filter_map(|it| it.host_id).collect())
    }
}

/// The step that applies the settings of a database's role, if it had any. Its dump lacks them.
fn settings_step(role_settings: BTreeMap<String, String>) -> Option<MoveStep> {
    let settings = role_settings.into_iter();
    let settings = settings.map(|(name, value)| Setting { scope: SettingScope::Role, name, value });
    let inventory = Inventory { settings: settings.collect(), ..Inventory::default() };
    (!inventory.settings.is_empty()).then_some(MoveStep::Finish(inventory))
}

pub(super) fn starting(error: &Error) -> Failure {
    Failure::Temporary(error.message().to_owned(), SERVER_ERROR_RETRIES)
}

pub(super) fn creation_failure(error: ProviderError) -> Failure {
    let is_server_error =
        matches!(&error, ProviderError::Status { status, .. } if status.is_server_error());
    provider_failure(error.into(), is_server_error)
}

/// The provider may be starting, or still be loading the dump for a worker that has exited.
fn provider_failure(CallError { effect, cause }: CallError, is_server_error: bool) -> Failure {
    match effect {
        Effect::Refused if is_server_error => Failure::Temporary(cause, SERVER_ERROR_RETRIES),
        Effect::Refused => Failure::Final(cause),
        Effect::Busy | Effect::Unavailable | Effect::Unknown => temporary(cause),
    }
}
