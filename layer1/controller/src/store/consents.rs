//! The risks that were accepted for apps. A consent covers exactly its subject.

use controller_api::{Consent, Risk};
use kit_ids::AppId;

use super::change::Change;
use super::{Db, all, execute, exists, rows};
use crate::error::Result;

/// Sorted by risk and subject. Risks that only a later version knows are left out.
pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Consent>> {
    let query = "SELECT risk, subject, author, created_at FROM consents \
         WHERE app_id = $1::text::uuid AND (expires_at IS NULL OR expires_at > now()) ORDER BY risk, subject";
    let consents = all(db, query, &[&app.as_str()], |row| {
        let Ok(risk) = rows::text(row, "risk")?.parse() else { return Ok(None) };
        Ok(Some(Consent {
            risk,
            subject: rows::text(row, "subject")?,
            author: rows::text(row, "author")?,
            created_at: Some(rows::time(row, "created_at")?),
        }))
    })
    .await?;
    Ok(consents.into_iter().flatten().collect())
}

/// Those that a copy of the app gets.
pub(crate) async fn lasting(db: &impl Db, app: &AppId) -> Result<Vec<Consent>> {
    let mut consents = of_app(db, app).await?;
    consents.retain(|consent| !consent.risk.is_single_use());
    Ok(consents)
}

pub(crate) async fn has(db: &impl Db, app: &AppId, risk: Risk, subject: &str) -> Result<bool> {
    let query = "SELECT 1 FROM consents WHERE app_id = $1::text::uuid AND risk = $2 AND subject = $3 \
         AND (expires_at IS NULL OR expires_at > now())";
    exists(db, query, params! { app.as_str(), risk.as_str(), subject }).await
}

/// The app of a team that has a consent, or else the first that could be given it. Previews come and go, so they are last.
pub(crate) async fn holder_in_team(
    db: &impl Db,
    team: &str,
    risk: Risk,
    subject: &str,
) -> Result<Option<AppId>> {
    let query = format!(
        "SELECT id::text AS id FROM apps WHERE team = $1 AND deleted_at IS NULL \
           AND meta ->> '{}' IS DISTINCT FROM 'true' \
         ORDER BY NOT EXISTS (SELECT 1 FROM consents WHERE app_id = apps.id AND risk = $2 AND subject = $3 \
           AND (expires_at IS NULL OR expires_at > now())), meta ->> '{}' IS NOT NULL, name LIMIT 1",
        controller_api::META_SYSTEM_APP,
        controller_api::META_PREVIEW_OF
    );
    super::first(db, &query, params! { team, risk.as_str(), subject }, |row| {
        rows::parsed(row, "id")
    })
    .await
}

/// Returns whether the app has the consent, and uses it up if it is single-use.
pub(crate) async fn take(
    change: &Change<'_>,
    app: &AppId,
    risk: Risk,
    subject: &str,
) -> Result<bool> {
    if !risk.is_single_use() {
        return has(change.tx(), app, risk, subject).await;
    }
    let query = "DELETE FROM consents WHERE app_id = $1::text::uuid AND risk = $2 AND subject = $3 \
         AND expires_at > now() RETURNING 1";
    exists(change.tx(), query, params! { app.as_str(), risk.as_str(), subject }).await
}

/// Adds a consent, or renews it.
pub(crate) async fn add(
    change: &Change<'_>,
    app: &AppId,
    risk: Risk,
    subject: &str,
    author: &str,
) -> Result<()> {
    let query = "INSERT INTO consents (app_id, risk, subject, author, expires_at) \
         VALUES ($1::text::uuid, $2, $3, $4, CASE WHEN $5::boolean THEN now() + interval '1 day' END) \
         ON CONFLICT (app_id, risk, subject) DO UPDATE \
         SET author = excluded.author, created_at = excluded.created_at, expires_at = excluded.expires_at";
    let values = params! { app.as_str(), risk.as_str(), subject, author, risk.is_single_use() };
    execute(change.tx(), query, values).await
}

pub(crate) async fn remove(change: &Change<'_>, app: &AppId, risk: Risk) -> Result<()> {
    let query = "DELETE FROM consents WHERE app_id = $1::text::uuid AND risk = $2";
    execute(change.tx(), query, params! { app.as_str(), risk.as_str() }).await
}

pub(super) async fn remove_single_use(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query = "DELETE FROM consents WHERE app_id = $1::text::uuid AND expires_at IS NOT NULL";
    execute(change.tx(), query, &[&app.as_str()]).await
}
