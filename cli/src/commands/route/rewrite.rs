//! The options `--redirect-to`, `--strip-prefix`, `--rate-limit` and `--compress`.

use controller_api::{RateLimit, Route};

use crate::error::Result;

#[derive(Debug, clap::Args)]
#[group(id = "Rewrite")]
pub(super) struct Flags {
    /// Redirect all requests to this domain, with their path and query
    #[arg(long, value_name = "domain", conflicts_with = "no_redirect_to",
        value_parser = clap::builder::NonEmptyStringValueParser::new())]
    redirect_to: Option<String>,
    /// Do not redirect to another domain
    #[arg(long)]
    no_redirect_to: bool,
    /// Remove the route's path from requests; the app gets it in X-Forwarded-Prefix
    #[arg(long, conflicts_with = "no_strip_prefix")]
    strip_prefix: bool,
    /// Send the whole path to the app
    #[arg(long)]
    no_strip_prefix: bool,
    /// Requests per client address and s, m or h, for example 100/m; 0 for no limit
    #[arg(long, value_name = "rate", value_parser = parse_rate_limit)]
    rate_limit: Option<String>,
    /// Compress text responses with zstd, Brotli or gzip; the default for new routes
    #[arg(long, conflicts_with = "no_compress")]
    compress: bool,
    /// Send responses as the app returns them
    #[arg(long)]
    no_compress: bool,
}

/// The value for the API, in which an empty one removes the limit.
fn parse_rate_limit(text: &str) -> Result<String, String> {
    match text.parse::<RateLimit>() {
        Ok(limit) => Ok(limit.to_string()),
        Err(_) if text == "0" => Ok(String::new()),
        Err(refusal) => Err(format!("{}, or 0 for no limit", refusal.reason().unwrap_or_default())),
    }
}

impl Flags {
    pub(super) fn apply(&self, route: &mut Route) {
        if self.redirect_to.is_some() || self.no_redirect_to {
            route.redirect_to = Some(self.redirect_to.clone().unwrap_or_default());
        }
        if self.strip_prefix || self.no_strip_prefix {
            route.strip_prefix = Some(self.strip_prefix);
        }
        if self.compress || self.no_compress {
            route.compress = Some(self.compress);
        }
        if self.rate_limit.is_some() {
            route.rate_limit.clone_from(&self.rate_limit);
        }
    }
}

/// The value of the OPTIONS column.
pub(super) fn shown(route: &Route) -> String {
    let redirect = route.redirect_to.as_ref().map(|domain| format!("redirect-to={domain}"));
    let strip = route.strips_prefix().then(|| "strip-prefix".to_owned());
    let limit = route.rate_limit.as_ref().map(|limit| format!("rate-limit={limit}"));
    let settings = route.settings.as_ref();
    let password = settings.filter(|it| !it.users.is_empty()).map(|_| "password".to_owned());
    let allow = settings.filter(|it| !it.allow.is_empty()).map(|_| "allow-list".to_owned());
    let public = route.is_public().then(|| "public".to_owned());
    [redirect, strip, password, allow, public, limit]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(",")
}
