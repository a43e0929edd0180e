//! Queries of users and of their passwords and second factors.

use controller_api::Timestamp;
use kit_pg::Row;

use super::change::Change;
use super::encryption::columns::{TOTP_PENDING, TOTP_SECRET};
use super::grants::Filter;
use super::{Db, execute, exists, first, one, rows, scalar, uncached};
use crate::error::Result;

/// How many addresses of successful logins are kept per user.
const LOGIN_ADDRESSES: i32 = 10;

const COLUMNS: &str = "id::text AS id, email, password_hash, is_verified, invited_by, \
     inviter_id::text AS inviter_id, totp_secret, totp_pending, login_addresses, created_at, \
     cardinality(recovery_codes) AS recovery_codes, \
     EXISTS (SELECT 1 FROM sso_identities i WHERE i.user_id = users.id) AS has_sso";

/// A user's row. It has no `Debug`, because it contains secrets.
pub(crate) struct Account {
    pub(crate) id: String,
    pub(crate) email: String,
    pub(crate) password_hash: Option<String>,
    pub(crate) origin: Origin,
    pub(crate) totp_secret: Option<Vec<u8>>,
    pub(crate) totp_pending: Option<Vec<u8>>,
    /// The number of unused recovery codes.
    pub(crate) recovery_codes: u32,
    /// Whether an identity for single sign-on is linked.
    pub(crate) has_sso: bool,
    pub(crate) login_addresses: Vec<String>,
    pub(crate) created_at: Timestamp,
}

/// Who issued the link that set an account's password.
pub(crate) struct Origin {
    /// Whether that was a cluster admin.
    pub(crate) is_verified: bool,
    pub(crate) invited_by: String,
    pub(crate) inviter_id: Option<String>,
}

/// The filter's user, and the users with a grant that it selects.
pub(crate) async fn list(db: &impl Db, filter: &Filter) -> Result<Vec<Account>> {
    let query = format!("{} ORDER BY email", select_filtered());
    uncached::all(
        db,
        &query,
        params! { filter.all, filter.teams, filter.apps, filter.user },
        from_row,
    )
    .await
}

/// The one of [`list`] with this email address or ID.
pub(crate) async fn find(db: &impl Db, filter: &Filter, user: &str) -> Result<Option<Account>> {
    if user.contains('\0') {
        return Ok(None);
    }
    let query = format!("{} AND (email = $5 OR id = $6::text::uuid)", select_filtered());
    let (email, id) = (user.to_ascii_lowercase(), rows::uuid_form(user));
    let values = params! { filter.all, filter.teams, filter.apps, filter.user, email, id };
    uncached::first(db, &query, values, from_row).await
}

fn select_filtered() -> String {
    let condition = Filter::condition("grants", "user_id");
    format!(
        "SELECT {COLUMNS} FROM users WHERE ($1 OR id = $4::text::uuid \
         OR id IN (SELECT user_id FROM grants WHERE {condition}))"
    )
}

pub(crate) async fn with_email(db: &impl Db, email: &str) -> Result<Option<Account>> {
    first(db, &format!("SELECT {COLUMNS} FROM users WHERE email = $1"), &[&email], from_row).await
}

pub(crate) async fn count_unverified(db: &impl Db) -> Result<i64> {
    scalar(db, "SELECT count(*) FROM users WHERE NOT is_verified", &[]).await
}

/// Creates an account, or replaces all credentials in the row of an existing one.
pub(crate) async fn create_or_reset(
    change: &Change<'_>,
    email: &str,
    password_hash: &str,
    origin: &Origin,
) -> Result<Account> {
    let query = format!(
        "INSERT INTO users (email, password_hash, is_verified, invited_by, inviter_id) \
         VALUES ($1, $2, $3, $4, $5::text::uuid) ON CONFLICT (email) DO UPDATE SET password_hash = $2, \
         is_verified = $3, invited_by = $4, inviter_id = $5::text::uuid, totp_secret = NULL, \
         totp_pending = NULL, login_addresses = '{{}}' RETURNING {COLUMNS}"
    );
    let Origin { is_verified, invited_by, inviter_id } = origin;
    let values = params! { email, password_hash, is_verified, invited_by, inviter_id };
    one(change.tx(), &query, values, from_row).await
}

/// Creates an account for single sign-on. `None` if one has the address.
pub(crate) async fn create_without_password(
    change: &Change<'_>,
    email: &str,
    is_verified: bool,
) -> Result<Option<Account>> {
    let query = "INSERT INTO users (email, is_verified, invited_by) VALUES ($1, $2, 'single sign-on') \
         ON CONFLICT DO NOTHING RETURNING 1";
    if !exists(change.tx(), query, params! { email, is_verified }).await? {
        return Ok(None);
    }
    with_email(change.tx(), email).await
}

pub(crate) async fn delete(change: &Change<'_>, id: &str) -> Result<()> {
    execute(change.tx(), "DELETE FROM users WHERE id = $1::text::uuid", &[&id]).await
}

/// Whether the account still has the password and the second factor that were read.
pub(crate) async fn is_unchanged(db: &impl Db, account: &Account) -> Result<bool> {
    let query = "SELECT totp_secret FROM users WHERE id = $1::text::uuid AND password_hash = $2";
    let values = params! { account.id, account.password_hash };
    let stored = first(db, query, values, |row| TOTP_SECRET.maybe_bytes(row)).await?;
    Ok(stored.as_ref() == Some(&account.totp_secret))
}

/// Also discards an unconfirmed TOTP secret, which only the former password has authorized.
pub(crate) async fn set_password(change: &Change<'_>, id: &str, hash: &str) -> Result<()> {
    let query =
        "UPDATE users SET password_hash = $2, totp_pending = NULL WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id, &hash]).await
}

pub(crate) async fn set_pending_totp(change: &Change<'_>, id: &str, secret: &[u8]) -> Result<()> {
    let query = "UPDATE users SET totp_pending = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id, &TOTP_PENDING.encrypt_bytes(change, secret)?]).await
}

/// Replaces the second factor. The codes up to `step` count as used. A trigger deletes the recovery codes.
pub(crate) async fn set_totp(
    change: &Change<'_>,
    id: &str,
    secret: Option<&[u8]>,
    step: i64,
) -> Result<()> {
    let query = "UPDATE users SET totp_secret = $2, totp_pending = NULL, totp_step = $3 \
         WHERE id = $1::text::uuid";
    let secret = secret.map(|secret| TOTP_SECRET.encrypt_bytes(change, secret)).transpose()?;
    execute(change.tx(), query, params! { id, secret, step }).await
}

/// Marks the codes up to `step` as used. Returns false if they were already.
pub(crate) async fn use_totp_step(db: &impl Db, id: &str, step: i64) -> Result<bool> {
    let query = "UPDATE users SET totp_step = $2 WHERE id = $1::text::uuid AND totp_step < $2";
    Ok(db.execute(query, params! { id, step }).await? == 1)
}

pub(crate) async fn set_recovery_codes(
    change: &Change<'_>,
    id: &str,
    digests: &[Vec<u8>],
) -> Result<()> {
    let query = "UPDATE users SET recovery_codes = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, digests }).await
}

/// Removes a recovery code, and returns how many are left. `None` if the account does not have it.
pub(crate) async fn use_recovery_code(
    db: &impl Db,
    id: &str,
    digest: &[u8],
) -> Result<Option<i32>> {
    let query = "UPDATE users SET recovery_codes = array_remove(recovery_codes, $2::bytea) \
         WHERE id = $1::text::uuid AND $2::bytea = ANY(recovery_codes) RETURNING cardinality(recovery_codes)";
    first(db, query, params! { id, digest }, |row| Ok(row.try_get(0)?)).await
}

pub(crate) async fn add_login_address(change: &Change<'_>, id: &str, address: &str) -> Result<()> {
    let query = "UPDATE users SET login_addresses = \
         (array_prepend($2::text, array_remove(login_addresses, $2::text)))[1:$3] \
         WHERE id = $1::text::uuid AND login_addresses[1] IS DISTINCT FROM $2::text";
    execute(change.tx(), query, params! { id, address, LOGIN_ADDRESSES }).await
}

fn from_row(row: &Row) -> Result<Account> {
    Ok(Account {
        id: rows::text(row, "id")?,
        email: rows::text(row, "email")?,
        password_hash: row.try_get("password_hash")?,
        origin: Origin {
            is_verified: row.try_get("is_verified")?,
            invited_by: rows::text(row, "invited_by")?,
            inviter_id: row.try_get("inviter_id")?,
        },
        totp_secret: TOTP_SECRET.maybe_bytes(row)?,
        totp_pending: TOTP_PENDING.maybe_bytes(row)?,
        recovery_codes: row.try_get::<_, i32>("recovery_codes")?.unsigned_abs(),
        has_sso: row.try_get("has_sso")?,
        login_addresses: row.try_get("login_addresses")?,
        created_at: rows::time(row, "created_at")?,
    })
}
