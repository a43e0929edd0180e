//! The login of a CI job, which exchanges its own OpenID Connect token for a deploy token.

use std::time::Duration;

use controller_api::{IssuedToken, TokenExchange};
use http::header::AUTHORIZATION;
use kit_http::{Client, Proxy, Request, encode_component};
use serde::Deserialize;

use crate::account::default_audience;
use crate::connection::{connect_to_any_version, public_trust};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::rc::Cluster;

const TOKEN_VARIABLE: &str = "FLYNN_OIDC_TOKEN";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[group(id = "ci")]
pub(super) struct Options {
    /// In a CI job: exchange the job's OpenID Connect token for a deploy token of this app. See flynn trust
    #[arg(long, value_name = "app", conflicts_with_all = ["email", "password_stdin", "totp", "token_stdin", "browser"])]
    pub(super) oidc_app: Option<String>,
    /// Read the job's token from this file, or from stdin for - (default: $FLYNN_OIDC_TOKEN, or request it from GitHub Actions)
    #[arg(long, value_name = "file", requires = "oidc_app")]
    oidc_token_file: Option<String>,
    /// The audience to request from GitHub Actions (default: the controller's URL)
    #[arg(
        long,
        value_name = "audience",
        requires = "oidc_app",
        conflicts_with = "oidc_token_file"
    )]
    oidc_audience: Option<String>,
}

pub(super) async fn log_in(
    app: &str,
    options: &Options,
    cluster: &Cluster,
    context: &mut Context<'_>,
) -> Result<IssuedToken> {
    let token = job_token(options, cluster, context).await?.trim().to_owned();
    if token.is_empty() {
        return Err(Error::msg("the job's OpenID Connect token is empty"));
    }
    let controller = connect_to_any_version(cluster)?;
    Ok(controller.exchange_token(&TokenExchange { app: app.to_owned(), token }).await?)
}

async fn job_token(
    options: &Options,
    cluster: &Cluster,
    context: &mut Context<'_>,
) -> Result<String> {
    if let Some(file) = &options.oidc_token_file {
        return context.read_secret_file(file, "--oidc-token-file");
    }
    let variables = &context.environment.variables;
    if let Some(token) = variables.get(TOKEN_VARIABLE) {
        if options.oidc_audience.is_some() {
            return Err(Error::msg(format!(
                "--oidc-audience cannot change the token in {TOKEN_VARIABLE}"
            ))
            .hint("set the audience where the token is issued"));
        }
        return Ok(token.clone());
    }
    let url = variables.get("ACTIONS_ID_TOKEN_REQUEST_URL");
    let Some((url, bearer)) = url.zip(variables.get("ACTIONS_ID_TOKEN_REQUEST_TOKEN")) else {
        return Err(Error::msg("this job has no OpenID Connect token")
            .hint("in GitHub Actions, give the job the permission `id-token: write`")
            .hint(format!("elsewhere, set {TOKEN_VARIABLE} or use --oidc-token-file")));
    };
    let audience = options.oidc_audience.clone().unwrap_or_else(|| default_audience(cluster));
    let mut builder =
        Client::builder(url).proxy(Proxy::from_env()).connect_timeout(CONNECT_TIMEOUT);
    if url.starts_with("https://") {
        builder = builder.tls(public_trust()?);
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    let request =
        Request::get(&format!("{url}{separator}audience={}", encode_component(&audience)));
    let response = async {
        let request = request.header(AUTHORIZATION, &format!("Bearer {bearer}"))?;
        builder.build()?.call::<ActionsToken>(request).await
    };
    Ok(response.await.map_err(Error::about("could not get a token from GitHub Actions"))?.value)
}

#[derive(Deserialize)]
struct ActionsToken {
    value: String,
}
