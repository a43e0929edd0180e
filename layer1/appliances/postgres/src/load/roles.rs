//! Gives a copy the privileges and policies of the dumped database.
//!
//! The dumped owner becomes the copy's owner, and its read-only login the copy's, if there is one. `PUBLIC` and the
//! roles that every server has stay as they are. Any other role gets no privileges, even if it exists: a fork must not
//! let it in, and a restore must not undo the rotation that locked it out.

use super::Report;
use super::script::{quote_identifier, split_identifier};
use crate::{logins, retired};

pub(super) const PUBLIC: &str = "PUBLIC";
const DEFAULTS: &str = "ALTER DEFAULT PRIVILEGES FOR ROLE ";
/// How `pg_dump` begins the statements that [`Roles::privilege`] rewrites.
pub(super) const PRIVILEGES: [&str; 3] = ["GRANT ", "REVOKE ", DEFAULTS];
/// What `ALL` meant for a table until PostgreSQL 17 added `MAINTAIN`, which was the owner's alone.
const ALL_BEFORE_17: &str = "SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER";

/// The roles of a copy, and those that they replace.
pub(super) struct Roles {
    owner: String,
    pub(super) reader: Option<String>,
    /// Unknown for a dump from elsewhere, whose privileges are ignored.
    dumped_owner: Option<String>,
}

impl Roles {
    pub(super) async fn new(
        client: &tokio_postgres::Client,
        owner: &str,
        dumped_owner: Option<&str>,
    ) -> Result<Self, tokio_postgres::Error> {
        let reader = logins::reader(owner);
        let exists = "SELECT FROM pg_catalog.pg_roles WHERE rolname = $1";
        let reader = client.query_opt(exists, &[&reader]).await?.map(|_| reader);
        Ok(Self { owner: owner.to_owned(), reader, dumped_owner: dumped_owner.map(str::to_owned) })
    }

    /// Recognizes the dump of an app's database by its `ALTER DATABASE … OWNER TO`.
    pub(super) fn detect_owner(&mut self, sql: &str) {
        let change = sql.strip_prefix("ALTER DATABASE ").and_then(split_identifier);
        let owner = change.and_then(|(_, rest)| split_identifier(rest.strip_prefix(" OWNER TO ")?));
        if let Some((owner, _)) = owner {
            self.dumped_owner = Some(owner).filter(|owner| is_app(owner));
        }
    }

    /// Rewrites a `GRANT` or `REVOKE` that was dumped from the major `version`, and returns it with its grantee.
    pub(super) fn privilege(
        &self,
        sql: &str,
        version: Option<u32>,
        report: &mut Report,
    ) -> Option<(String, String)> {
        let dumped_owner = self.dumped_owner.as_ref()?;
        let (action, rest) = split_unquoted(sql, " ON ")?;
        let granted = split_unquoted(rest, " TO ");
        let (object, rest) = granted.or_else(|| split_unquoted(rest, " FROM "))?;
        let (role, options) = split_identifier(rest)?;
        let (mut action, mut object) = (action.to_owned(), object.to_owned());
        if let Some((creator, rest)) = action.strip_prefix(DEFAULTS).and_then(split_identifier) {
            if creator != *dumped_owner {
                // The read-only login can set default privileges, but creates no objects that would get them.
                if creator != logins::reader(dumped_owner) {
                    report_skipped(&creator, report);
                }
                return None;
            }
            action = format!("{DEFAULTS}CURRENT_USER{rest}");
        }
        if object.starts_with("DATABASE ") {
            // It would let in every app of the server.
            if role == PUBLIC {
                return None;
            }
            object = format!("DATABASE {}", quote_identifier(&report.database));
        } else if object.starts_with("TABLE")
            && version.is_some_and(|major| major < 17)
            && let Some(verb) = action.strip_suffix(" ALL")
        {
            action = format!("{verb} {ALL_BEFORE_17}");
        }
        let grantee = if role == *dumped_owner {
            self.owner.clone()
        } else if role == logins::reader(dumped_owner) {
            self.reader.clone()?
        } else if role.starts_with("pg_") || [PUBLIC, "flynn", "postgres"].contains(&&*role) {
            role
        } else {
            if granted.is_some() {
                report_skipped(&role, report);
            }
            return None;
        };
        let name = if grantee == PUBLIC { grantee.clone() } else { quote_identifier(&grantee) };
        let direction = if granted.is_some() { "TO" } else { "FROM" };
        Some((format!("{action} ON {object} {direction} {name}{options}"), grantee))
    }

    /// Rewrites the roles of a `CREATE POLICY`, and returns `None` if none is left. Other statements are unchanged.
    pub(super) fn policy(&self, sql: String, report: &mut Report) -> Option<String> {
        let Some((head, listed, tail)) = split_policy(&sql) else { return Some(sql) };
        let (mut roles, mut missing) = (Vec::new(), Vec::new());
        for written in listed {
            let role = written.trim_matches('"');
            let app = role.split('_').next().unwrap_or_default();
            let is_own = self.dumped_owner.as_ref().is_none_or(|owner| owner == app);
            match &self.reader {
                _ if !is_app(app) => roles.push(written.to_owned()),
                _ if is_own && role == app => roles.push("CURRENT_USER".to_owned()),
                Some(reader) if is_own && role == logins::reader(app) => {
                    roles.push(quote_identifier(reader));
                }
                _ => missing.push(written),
            }
        }
        let outcome = if roles.is_empty() { "not restored" } else { "restored without this role" };
        for role in missing {
            report.warn(outcome, &format!("{head} TO {role}"), "this database has no such login");
        }
        (!roles.is_empty()).then(|| format!("{head} TO {}{tail}", roles.join(", ")))
    }
}

fn is_app(role: &str) -> bool {
    role.len() == 32 && role.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Warns once per role. Nobody can use the privileges of a retired one.
fn report_skipped(role: &str, report: &mut Report) {
    let text = format!("not restored: the privileges of the role {}", super::one_line(role));
    if !role.starts_with(retired::PREFIX) && !report.warnings.contains(&text) {
        report.note(&text);
    }
}

/// The text before a policy's `TO`, its roles, and the text after them.
fn split_policy(sql: &str) -> Option<(&str, Vec<&str>, &str)> {
    sql.strip_prefix("CREATE POLICY ")?;
    let (head, mut rest) = split_unquoted(sql, " TO ")?;
    if split_unquoted(head, "(").is_some() {
        return None;
    }
    let mut roles = Vec::new();
    loop {
        let end = find_unquoted(rest, |text| text.starts_with([',', ' ', '\n', ';']))?;
        let (role, tail) = rest.split_at(end);
        roles.push(role);
        let Some(more) = tail.strip_prefix(", ") else { return Some((head, roles, tail)) };
        rest = more;
    }
}

fn split_unquoted<'a>(sql: &'a str, separator: &str) -> Option<(&'a str, &'a str)> {
    let at = find_unquoted(sql, |text| text.starts_with(separator))?;
    Some((&sql[..at], &sql[at + separator.len()..]))
}

/// The first position outside of quoted identifiers from which the text matches.
fn find_unquoted(sql: &str, matches: impl Fn(&str) -> bool) -> Option<usize> {
    let mut is_quoted = false;
    sql.char_indices().find_map(|(at, character)| {
        is_quoted ^= character == '"';
        (!is_quoted && matches(&sql[at..])).then_some(at)
    })
}
