//! What every template gets as `page`: the visitor, the navigation, and the result of the form that was posted.

use std::collections::HashMap;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use askama::Template;
use axum::extract::{FromRequestParts, Path};
use axum::response::Html;
use controller_api::{AnyOperation, App, Client, Grant, Role, Whoami};
use http::request::Parts;

use crate::action::{Fields, Secret};
use crate::error::{Error, Result};
use crate::navigation::{self, Navigation};
use crate::ui::{Command, Confirmation, ConsentForm, Form};
use crate::visitor::Api;
use crate::{Site, cookies, dispatch, security};

pub(crate) type View = Result<Html<String>>;

pub(crate) fn render(template: &impl Template) -> View {
    Ok(Html(template.render()?))
}

/// The result of a POST, as an extension of the request that renders its page again.
#[derive(Clone)]
pub(crate) enum Posted {
    Failure(Failure),
    Secret(Secret),
    Draft(String),
    /// A notice that is too long for a cookie.
    Notice(String),
}

#[derive(Clone)]
pub(crate) struct Failure {
    /// The path that the form was posted to.
    pub(crate) action: String,
    pub(crate) fields: Fields,
    pub(crate) error: Error,
}

/// A page that needs no login.
pub(crate) struct PublicPage {
    pub(crate) site: Arc<Site>,
    /// The path with its query.
    pub(crate) url: String,
    pub(crate) form_token: String,
    pub(crate) notice: Option<String>,
    posted: Option<Posted>,
    is_failure_shown: AtomicBool,
}

impl PublicPage {
    pub(crate) fn path(&self) -> &str {
        self.url.split('?').next().unwrap_or_default()
    }

    /// The form that posts to this path. No two forms of a page may share a path.
    pub(crate) fn form(&self, action: impl Display) -> Form<'_> {
        let action = action.to_string();
        let failure = self.failure().filter(|failure| failure.action == action);
        self.is_failure_shown.fetch_or(failure.is_some(), Ordering::Relaxed);
        Form::new(self, action, failure)
    }

    /// A button that posts to this path after a confirmation.
    pub(crate) fn action(&self, action: impl Display, label: impl Display) -> Confirmation<'_> {
        Confirmation::new(self.form(action), label.to_string())
    }

    pub(crate) fn command(&self, words: impl Display) -> Command {
        Command::new("flynn").words(words)
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        if let Some(Posted::Failure(failure)) = &self.posted { Some(failure) } else { None }
    }

    /// The message of a failure whose form is no longer on the page. Call it after all forms.
    pub(crate) fn unshown_failure(&self) -> Option<String> {
        let failure = self.failure().filter(|_| !self.is_failure_shown.load(Ordering::Relaxed));
        failure.map(|failure| failure.error.message())
    }

    /// The dialog that offers to accept the risk for which the posted form was refused.
    pub(crate) fn consent_dialog(&self) -> Option<ConsentForm<'_>> {
        let error = &self.failure()?.error;
        Some(ConsentForm::new(self, error.required_consent()?, Some(error.message())))
    }

    /// The form that accepts the risk for which an operation has failed.
    pub(crate) fn consent_form(&self, operation: &AnyOperation) -> Option<ConsentForm<'_>> {
        Some(ConsentForm::new(self, operation.consent.clone()?, None))
    }

    pub(crate) fn draft(&self) -> Option<&str> {
        if let Some(Posted::Draft(draft)) = &self.posted { Some(draft) } else { None }
    }

    pub(crate) fn secret(&self) -> Option<&Secret> {
        if let Some(Posted::Secret(secret)) = &self.posted { Some(secret) } else { None }
    }
}

impl FromRequestParts<Arc<Site>> for PublicPage {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self> {
        let posted = request.extensions.get::<Posted>().cloned();
        let notice = match &posted {
            Some(Posted::Notice(notice)) => Some(notice.clone()),
            Some(_) => None,
            None => cookies::NOTICE
                .get(&request.headers)
                .filter(|_| dispatch::is_navigation(&request.headers)),
        };
        Ok(Self {
            site: site.clone(),
            url: request.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned(),
            form_token: security::form_token(&request.headers),
            notice,
            posted,
            is_failure_shown: AtomicBool::new(false),
        })
    }
}

/// A page for a visitor who is logged in.
pub(crate) struct Page {
    public: PublicPage,
    pub(crate) api: Client,
    pub(crate) who: Whoami,
}

impl Page {
    pub(crate) fn navigation(&self) -> Navigation {
        let role = match (self.who.cluster_admin, self.is_team_admin()) {
            (true, _) => Role::ClusterAdmin,
            (false, true) => Role::Admin,
            (false, false) => Role::Viewer,
        };
        navigation::global(self.path(), role)
    }

    /// Whether the visitor is an admin of at least one team.
    pub(crate) fn is_team_admin(&self) -> bool {
        self.has_admin_grant(|grant| grant.team.is_some())
    }

    pub(crate) fn is_admin_of_team(&self, team: &str) -> bool {
        self.has_admin_grant(|grant| grant.team.as_deref() == Some(team))
    }

    pub(crate) fn is_admin_of_app(&self, app: &App) -> bool {
        self.is_admin_of_team(app.team_name())
            || self.has_admin_grant(|grant| grant.app.as_ref() == Some(&app.name))
    }

    fn has_admin_grant(&self, applies: impl Fn(&Grant) -> bool) -> bool {
        let mut grants = self.who.user.iter().flat_map(|user| &user.grants);
        self.who.cluster_admin || grants.any(|grant| grant.role >= Role::Admin && applies(grant))
    }

    /// Whether this is the visitor's email address.
    pub(crate) fn is_user(&self, email: &str) -> bool {
        self.who.user.as_ref().is_some_and(|user| user.email == email)
    }

    pub(crate) fn require_cluster_admin(&self) -> Result<()> {
        let refusal = || Error::Refused("This page requires the role cluster-admin.".to_owned());
        self.who.cluster_admin.then_some(()).ok_or_else(refusal)
    }
}

impl Deref for Page {
    type Target = PublicPage;

    fn deref(&self) -> &PublicPage {
        &self.public
    }
}

impl FromRequestParts<Arc<Site>> for Page {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self> {
        let Api(api) = Api::from_request_parts(request, site).await?;
        let who = whoami(&api, request.extensions.remove()).await?;
        Ok(Self { public: PublicPage::from_request_parts(request, site).await?, api, who })
    }
}

/// `known` is the result that `dispatch` has got for the same request.
async fn whoami(api: &Client, known: Option<Result<Whoami>>) -> Result<Whoami> {
    match known {
        Some(who) => who,
        None => Ok(api.whoami().await?),
    }
}

/// A page below `/apps/{app}`. The role only selects what is shown: the controller checks each action.
pub(crate) struct AppPage {
    page: Page,
    pub(crate) app: App,
    pub(crate) role: Role,
}

impl AppPage {
    pub(crate) fn can_deploy(&self) -> bool {
        self.role >= Role::Deployer
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.role >= Role::Admin
    }

    pub(crate) fn require(&self, role: Role) -> Result<()> {
        let refusal = || Error::Refused(format!("This page requires the role {role} on the app."));
        (self.role >= role).then_some(()).ok_or_else(refusal)
    }

    /// A path below the app's, for example `link("/logs")`.
    pub(crate) fn link(&self, rest: impl Display) -> String {
        format!("/apps/{}{rest}", kit_http::encode_component(&self.app.name))
    }

    pub(crate) fn command(&self, words: impl Display) -> Command {
        Command::new("flynn -a").arg(&self.app.name).words(words)
    }

    pub(crate) fn navigation(&self) -> Navigation {
        navigation::app(&self.link(""), self.path(), self.role)
    }
}

impl Deref for AppPage {
    type Target = Page;

    fn deref(&self) -> &Page {
        &self.page
    }
}

impl FromRequestParts<Arc<Site>> for AppPage {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self> {
        let Api(api) = Api::from_request_parts(request, site).await?;
        let path = Path::<HashMap<String, String>>::from_request_parts(request, site).await;
        let name = path.ok().and_then(|mut path| path.0.remove("app")).ok_or(Error::NotFound)?;
        let known = request.extensions.remove();
        let rest = async { Ok(tokio::try_join!(api.app(&name), api.role_on_app(&name))?) };
        let (who, (app, role)) = tokio::try_join!(whoami(&api, known), rest)?;
        let public = PublicPage::from_request_parts(request, site).await?;
        Ok(Self { page: Page { public, api, who }, app, role })
    }
}
