//! The endpoints of an app's consents, and the refusal that asks for one.
//!
//! A consent gives no right. It only lifts a refusal, and what was refused still needs its own role.

use axum::extract::Path;
use controller_api::{App, Consent, ConsentRequired, NewConsent, Risk};
use kit_http::{ApiError, Json};

use crate::apps::author::Author;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

pub(crate) const MAX_CONSENTS: usize = 100;
/// The length limit of a subject, in bytes.
const MAX_SUBJECT: usize = 300;

/// The error for what needs a consent that the app lacks. It ends with the command that gives the consent.
pub(crate) fn refusal(app: &App, risk: Risk, subject: &str, problem_and_fix: &str) -> Error {
    let required = ConsentRequired { app: app.name.clone(), risk, subject: subject.to_owned() };
    required.error(problem_and_fix).into()
}

pub(crate) fn check_subject(subject: &str) -> Result<()> {
    if subject.len() > MAX_SUBJECT || subject.contains(char::is_control) {
        let problem = format!("must be one line of at most {MAX_SUBJECT} bytes");
        return Err(Error::field("subject", problem));
    }
    Ok(())
}

/// Refuses a consent that no refusal asks for, because it would allow nothing.
fn check_scope(risk: Risk, subject: &str) -> Result<()> {
    let problem = match risk {
        Risk::TemporarySqlite
        | Risk::PublicSite
        | Risk::RepositoryKey
        | Risk::InternetAccess
        | Risk::SharedDatabaseServer
        | Risk::NewBuildDefaults
        | Risk::DetachData => (!subject.is_empty()).then_some("has no subject: leave it out"),
        Risk::UnverifiedServer => {
            subject.is_empty().then_some("needs a subject: add the one that the refusal names")
        }
        // It has a subject only if the restore creates the app.
        Risk::IncompleteRestore => None,
    };
    problem.map_or(Ok(()), |problem| Err(Error::invalid(format!("the risk {risk} {problem}"))))
}

/// `GET /apps/A/consents`
pub(crate) async fn list(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Consent>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    store::consents::of_app(&client, &app).await.map(Json)
}

/// `POST /apps/A/consents`
pub(crate) async fn add(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(app): Path<String>,
    JsonBody(new): JsonBody<NewConsent>,
) -> Result<Json<Consent>> {
    let NewConsent { risk, subject } = new;
    check_subject(&subject)?;
    check_scope(risk, &subject)?;
    let author = Some(author.name()).filter(|name| !name.is_empty());
    let author = author.unwrap_or_else(|| caller.name());

    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    caller.require(&store::apps::lock(&change, &app).await?, risk.role())?;
    store::consents::add(&change, &app, risk, &subject, &author).await?;
    let consents = store::consents::of_app(change.tx(), &app).await?;
    if consents.len() > MAX_CONSENTS {
        return Err(Error::invalid(format!("an app can have at most {MAX_CONSENTS} consents")));
    }

    audit::note("risk", risk);
    audit::note("subject", Some(&subject).filter(|subject| !subject.is_empty()));
    change.commit().await?;
    let is_added = |consent: &Consent| consent.risk == risk && consent.subject == subject;
    consents.into_iter().find(is_added).map(Json).ok_or(Error::NotFound)
}

/// `DELETE /apps/A/consents/RISK`
pub(crate) async fn remove(
    controller: Controller,
    Path((app, risk)): Path<(String, String)>,
) -> Result<Json<Vec<Consent>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    let mut removed = store::consents::of_app(change.tx(), &app).await?;
    removed.retain(|consent| consent.risk.as_str() == risk);
    let Some(risk) = removed.first().map(|consent| consent.risk) else {
        let text = format!("the app has no consent to {risk:?}");
        return Err(ApiError::object_not_found(text).into());
    };

    store::consents::remove(&change, &app, risk).await?;
    let mut subjects = Vec::from_iter(removed.iter().map(|consent| consent.subject.as_str()));
    subjects.retain(|subject| !subject.is_empty());
    audit::note("risk", risk);
    audit::note("subject", Some(subjects.join(", ")).filter(|text| !text.is_empty()));
    change.commit().await?;
    Ok(Json(removed))
}
