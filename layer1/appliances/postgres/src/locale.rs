//! The locale of a database, which decides how it sorts text and changes case.

use appliance_api::provider::UNNAMED_LOCALE;
use appliance_provider::{ApiError, Result};
use tokio_postgres::Client;

use crate::databases::rows;

const MAX_LENGTH: usize = 40;

/// The name of one of the C library's locales.
#[derive(Debug)]
pub(crate) struct Locale(String);

impl Locale {
    /// The locale of a new database on a team's server.
    pub(crate) const TEAM_DEFAULT: &str = "en_US.UTF-8";

    /// Accepts names such as `de_DE.UTF-8`, `de_DE`, `sr_RS@latin` and `C`. Only the server knows whether one exists.
    pub(crate) fn parse(name: Option<&str>) -> Result<Self> {
        let name = name.unwrap_or(UNNAMED_LOCALE);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-@".contains(&byte);
        if name.is_empty() || name.len() > MAX_LENGTH || !name.bytes().all(is_allowed) {
            return Err(ApiError::validation(
                "locale",
                "is invalid: expected a name such as de_DE.UTF-8",
            ));
        }
        // Without an encoding, the C library would choose an old one such as ISO 8859-1.
        let needs_encoding = name.contains('_') && !name.contains(['.', '@']);
        Ok(Self(if needs_encoding { format!("{name}.UTF-8") } else { name.to_owned() }))
    }

    /// The locale of an existing database.
    pub(crate) async fn read(client: &Client, database: &str) -> Result<Self> {
        let query = "SELECT datcollate::text FROM pg_database WHERE datname = $1";
        let found = rows(client, query, &[&database]).await?;
        let row = found.first().ok_or_else(|| ApiError::not_found("database not found"))?;
        Ok(Self(row.get(0)))
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    /// The value of the resource's variable, if it needs one.
    pub(crate) fn variable(&self) -> Option<&str> {
        Some(self.name()).filter(|name| *name != UNNAMED_LOCALE)
    }

    /// The error for a locale that the server has refused.
    pub(crate) fn unavailable(&self) -> ApiError {
        let problem = format!(
            "{:?} does not exist or is not for UTF-8: expected a name such as de_DE.UTF-8",
            self.0
        );
        ApiError::validation("locale", problem)
    }
}
