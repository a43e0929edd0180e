//! What can be done with the credentials of an app's connection to a repository.

use controller_api::{App, BuildInput, ForgeAccess, GitCredential, GitSource, Role};
use kit_http::ApiError;
use kit_pg::GenericClient;
use serde_json::json;

use super::api::{Api, Failure, Registered, RepositoryApi};
use super::github::{AppApi, Tokens};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::forges::{Link, Settings};

impl Link {
    /// The requester, who must still be allowed to deploy the connected app.
    pub(crate) async fn caller(&self, db: &impl GenericClient, app: &App) -> Result<Caller> {
        let caller = self.requester.caller(db).await?;
        caller.filter(|caller| caller.can(app, Role::Deployer)).ok_or_else(|| {
            let text = format!(
                "{} connected the repository, and can no longer deploy or has revoked the connection: an admin must run `flynn -a {} forge update`",
                self.requester.name, app.name
            );
            ApiError::conflict(text).into()
        })
    }

    /// `None` for a connection without a credential.
    pub(super) async fn api(&self, controller: &Controller) -> Result<Option<RepositoryApi>> {
        if !self.progress.paused_for.is_zero() {
            return Err(Failure::rate_limited(self.progress.paused_for).into());
        }
        let token = match (self.settings.access, &self.settings.token) {
            (ForgeAccess::GitHubApp, _) => self.app_token(controller).await?,
            (_, Some(token)) => token.clone(),
            (_, None) => return Ok(None),
        };
        Ok(Some(RepositoryApi::new(
            self.anonymous_api(controller).await?.with_token(token),
            &self.settings,
        )))
    }

    /// What a build fetches. An access token can change the repository, so no build gets it.
    pub(crate) async fn build_input(
        &self,
        controller: &Controller,
        reference: String,
        commit: Option<String>,
    ) -> Result<BuildInput> {
        let git = GitSource { url: self.settings.repository.fetch_url.clone(), reference };
        Ok(BuildInput::Git { git, commit, credential: self.credential(controller).await? })
    }

    /// A GitHub App's token that reads the repository for an hour.
    pub(super) async fn credential(
        &self,
        controller: &Controller,
    ) -> Result<Option<GitCredential>> {
        if self.settings.access != ForgeAccess::GitHubApp {
            return Ok(None);
        }
        let api = self.app_api(controller).await?;
        let password = api.repository_token(&self.settings, json!({"contents": "read"})).await?;
        Ok(Some(GitCredential { username: "x-access-token".to_owned(), password }))
    }

    /// Removes the webhook and the deploy key from the repository. Returns what is left to do.
    pub(super) async fn unregister(&self, controller: &Controller) -> Vec<String> {
        let Settings { access, webhook_id, deploy_key_id, repository, .. } = &self.settings;
        let by_hand = format!(
            "remove the webhook and any deploy key in the settings of {}",
            repository.web_url()
        );
        let removed = async {
            let Some(api) = self.api(controller).await? else { return Ok(()) };
            let key = deploy_key_id.map(Registered::DeployKey);
            for registered in key.into_iter().chain(webhook_id.map(Registered::Webhook)) {
                api.remove(registered).await?;
            }
            Ok::<_, Error>(())
        };
        match access {
            ForgeAccess::GitHubApp => Vec::new(),
            ForgeAccess::Manual => vec![by_hand],
            ForgeAccess::Token => match removed.await {
                Ok(()) => Vec::new(),
                Err(error) => vec![error.message().to_owned(), by_hand],
            },
        }
    }

    pub(super) async fn anonymous_api(&self, controller: &Controller) -> Result<Api> {
        let Settings { repository, ca, .. } = &self.settings;
        Ok(Api::new(
            super::egress(controller).await?,
            repository.kind,
            &repository.server,
            ca.clone(),
        )
        .for_link(controller, &self.id))
    }

    async fn app_token(&self, controller: &Controller) -> Result<String> {
        // This comes first, because it checks that the app's team still has the GitHub App.
        let (api, tokens) = (self.app_api(controller).await?, controller.shared::<Tokens>());
        if let Some(token) = tokens.get(&self.id) {
            return Ok(token);
        }
        let permissions = json!({"contents": "read", "statuses": "write"});
        let token = api.repository_token(&self.settings, permissions).await?;
        tokens.put(&self.id, &token);
        Ok(token)
    }

    async fn app_api(&self, controller: &Controller) -> Result<AppApi> {
        let client = controller.client().await?;
        let app = store::apps::find(&client, self.app.as_str()).await?;
        let stored = match &self.github_app {
            Some(id) => store::github_apps::find(&client, id).await?,
            None => None,
        };
        drop(client);
        // In stored data, a connected app may have moved to another team.
        let Some(stored) = stored.filter(|stored| stored.team == app.team_name()) else {
            let text = "the app's team does not have the GitHub App any more: disconnect, and connect again";
            return Err(ApiError::conflict(text).into());
        };
        Ok(AppApi::new(&self.anonymous_api(controller).await?, &stored.registration)?)
    }
}
