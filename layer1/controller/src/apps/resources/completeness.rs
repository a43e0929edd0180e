//! A restore, fork, clone or import creates every object of its dump, or fails and changes nothing. The consent
//! `incomplete-restore` lets one of them leave out what cannot be created.

use appliance_api::provider::ProviderClient;
use appliance_api::transfer::{DETAIL_FIX, REASON_INCOMPLETE};
use controller_api::{App, ConsentRequired, Risk, Role};
use kit_http::{ApiError, ClientError};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::{Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::resources::Owned;

const RISK: Risk = Risk::IncompleteRestore;
/// The name that is suggested for an app that only holds a consent.
const PLACEHOLDER: &str = "restore-consent";

/// Whether one load may be incomplete.
#[derive(Clone, Debug)]
pub(crate) struct Completeness {
    /// The consent that a refusal names.
    required: ConsentRequired,
    /// The app that has it.
    given_by: Option<AppId>,
    /// What has to be done before the consent can be given.
    preparation: String,
}

impl Completeness {
    pub(crate) async fn of_app(db: &impl GenericClient, app: &App) -> Result<Self> {
        Self::read(db, app, "").await
    }

    /// The consent is that of the first app with the resource that the caller can deploy.
    pub(crate) async fn of_resource(
        db: &impl GenericClient,
        caller: &Caller,
        owned: &Owned,
    ) -> Result<Self> {
        for id in owned.owner.iter().chain(&owned.resource.apps) {
            let app = optional(store::apps::find(db, id.as_str()).await)?;
            if let Some(app) = app.filter(|app| caller.role_on(app) >= Some(Role::Deployer)) {
                return Self::of_app(db, &app).await;
            }
        }
        let preparation = ". No app has this database, so first attach it to one".to_owned();
        Ok(Self { preparation, ..Self::missing("APP", "") })
    }

    /// An app or project that does not exist yet has no consents. Any app of its team gives this one, with the new name as
    /// its subject.
    pub(crate) async fn of_new_app(
        db: &impl GenericClient,
        team: &str,
        name: &str,
    ) -> Result<Self> {
        match store::consents::holder_in_team(db, team, RISK, name).await? {
            Some(holder) => {
                Self::read(db, &store::apps::find(db, holder.as_str()).await?, name).await
            }
            None => {
                let preparation = format!(
                    ". A consent belongs to an app of the team, so first run `flynn create --team {team} {PLACEHOLDER}`"
                );
                Ok(Self { preparation, ..Self::missing(PLACEHOLDER, name) })
            }
        }
    }

    async fn read(db: &impl GenericClient, app: &App, subject: &str) -> Result<Self> {
        let id = store::apps::id(app)?;
        let is_given = store::consents::has(db, &id, RISK, subject).await?;
        Ok(Self { given_by: is_given.then_some(id), ..Self::missing(&app.name, subject) })
    }

    fn missing(app: &str, subject: &str) -> Self {
        let required =
            ConsentRequired { app: app.to_owned(), risk: RISK, subject: subject.to_owned() };
        Self { required, given_by: None, preparation: String::new() }
    }

    pub(crate) fn is_required(&self) -> bool {
        self.given_by.is_none()
    }

    /// The consent that a refusal asks for, if it can be given without preparation.
    pub(crate) fn consent(&self) -> Option<ConsentRequired> {
        self.preparation.is_empty().then(|| self.required.clone())
    }

    /// The same, if `error` is the provider's refusal.
    pub(crate) fn consent_for(&self, error: &ClientError) -> Option<ConsentRequired> {
        self.consent().filter(|_| error.api().and_then(ApiError::reason) == Some(REASON_INCOMPLETE))
    }

    /// The client for the load.
    pub(crate) fn apply(&self, client: ProviderClient) -> ProviderClient {
        if self.is_required() { client.requiring_complete_restores() } else { client }
    }

    /// Adds the fix and the consent to the provider's refusal. Other errors are unchanged.
    pub(crate) fn explain(&self, error: ClientError) -> ClientError {
        let Some(incomplete) = error.api().filter(|api| api.reason() == Some(REASON_INCOMPLETE))
        else {
            return error;
        };
        ClientError::Api { status: incomplete.status(), error: Box::new(self.refusal(incomplete)) }
    }

    /// It keeps the code of `incomplete`, because a worker would take a conflict for a busy provider.
    pub(crate) fn refusal(&self, incomplete: &ApiError) -> ApiError {
        let fix = incomplete.detail.as_ref().and_then(|detail| detail.get(DETAIL_FIX)?.as_str());
        let fix = fix.unwrap_or("Repair or drop these objects in the source");
        let text = format!("{}. {fix}{}", incomplete.message, self.preparation);
        ApiError { code: incomplete.code, ..self.required.error(&text) }
    }

    /// Uses up the consent after a load has succeeded.
    pub(crate) async fn use_up(&self, change: &Change<'_>) -> Result<()> {
        if let Some(app) = &self.given_by {
            store::consents::take(change, app, RISK, &self.required.subject).await?;
        }
        Ok(())
    }
}
