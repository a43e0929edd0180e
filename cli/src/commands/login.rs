//! `flynn login`: gets a session or a CI job's deploy token, and stores it as the cluster's key in the config file.
//! Git's credential helper therefore uses it too.

mod browser;
mod ci;
mod entry;

use controller_api::{InvitationAcceptance, Login, REASON_SSO_REQUIRED, Role};

use self::entry::Entry;
use crate::account::credentials::Credentials;
use crate::account::link::Link;
use crate::account::{self, role_on};
use crate::connection::{Controller, connect_to_any_version};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::git::setup::configure_git;
use crate::rc::{Cluster, TOKEN_PREFIX};

/// The name of the git remote that `flynn create` adds too.
const REMOTE: &str = "flynn";

/// Log in to a cluster, or accept an invitation
///
/// Adds the cluster to ~/.flynnrc and configures git for it. If the cluster requires single sign-on, you approve the
/// login in a browser.
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn login [--email <email>] [--password-stdin] [--totp <code>] \
[-p <tlspin>] [<domain>]\n\
    flynn login [--password-stdin] [--totp <code>] <link>\n\
    flynn login --browser [-p <tlspin>] [<domain>|<link>]\n\
    flynn login --token-stdin [-p <tlspin>] [<domain>]\n\
    flynn login --oidc-app <app> [--oidc-token-file <file>] [-p <tlspin>] [<domain>]")]
pub(crate) struct Args {
    /// Your email address, instead of prompting
    #[arg(long, value_name = "email")]
    email: Option<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// Read a token of flynn token create from stdin, and use it instead of a password
    #[arg(long, conflicts_with_all = ["email", "password_stdin", "totp"])]
    token_stdin: bool,
    /// Approve the login in the dashboard, for example with single sign-on
    #[arg(long, conflicts_with_all = ["email", "password_stdin", "totp", "token_stdin"])]
    browser: bool,
    #[command(flatten)]
    ci: ci::Options,
    #[command(flatten)]
    options: entry::Options,
    /// Cluster domain or invitation link (default: the selected cluster)
    #[arg(value_name = "domain|link")]
    place: Option<String>,
}

/// How the user is identified.
enum Method {
    Password { email: String },
    Invitation(Link),
    Token,
    Browser,
    CiJob { app: String },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let link = args.place.as_deref().map(Link::parse).transpose()?.flatten();
    if link.is_some() && (args.token_stdin || args.email.is_some()) {
        return Err(Error::msg(
            "an invitation link cannot be combined with --email or --token-stdin",
        ));
    }
    if link.is_some() && args.ci.oidc_app.is_some() {
        return Err(Error::msg("an invitation link cannot be combined with --oidc-app"));
    }
    let place = link.as_ref().map(|link| link.controller_url.as_str()).or(args.place.as_deref());
    let mut entry = Entry::find(place, &args.options, context)?;
    let method = match link {
        Some(link) => Method::Invitation(link),
        None => choose_method(&args, &entry, context).await?,
    };
    if let Method::Invitation(Link { pin: Some(pin), .. }) = &method {
        entry.offer_pin(pin);
    }
    entry.default_pin(context.environment);
    let anonymous = Cluster { key: String::new(), ..entry.cluster.clone() };
    let key = authenticate(&method, &args, &anonymous, context).await;
    let (key, name) = key.map_err(|error| explain(error, &method, &anonymous))?;

    // The invitation is used up, so the session is stored before anything else can fail.
    let (cluster, previous) = entry.save(key, context)?;
    if previous.has_token() && previous.key != cluster.key {
        // The previous session may have expired, or be a token that others use too.
        drop(connect_to_any_version(&previous)?.logout().await);
    }
    context.stderr(format!("Logged in to cluster {:?} as {name}.", cluster.name))?;
    if context.environment.token.is_some() {
        context.stderr("warning: FLYNN_TOKEN is set, and is used instead of this login")?;
    }
    if context.rc()?.choose(None)?.name != cluster.name {
        context.stderr(format!("To use it by default: flynn cluster default {}", cluster.name))?;
    }
    if args.options.no_git || cluster.git_url.is_empty() {
        return Ok(());
    }
    let configured = configure_git(&cluster, context).await;
    configured.map_err(|error| error.hint("git is not configured: run `flynn login` again"))?;
    if matches!(method, Method::Invitation(_) | Method::CiJob { .. }) {
        add_remote(&cluster, context).await?;
    }
    Ok(())
}

async fn choose_method(args: &Args, entry: &Entry, context: &mut Context<'_>) -> Result<Method> {
    if args.token_stdin {
        return Ok(Method::Token);
    }
    if let Some(app) = &args.ci.oidc_app {
        return Ok(Method::CiJob { app: app.clone() });
    }
    let would_prompt = args.email.is_none() && context.environment.reads_from_terminal;
    if args.browser || (would_prompt && requires_sso(entry.clone(), context).await?) {
        return Ok(Method::Browser);
    }
    let cluster = &entry.cluster;
    let email = match &args.email {
        Some(email) => email.clone(),
        None => context.prompt("email address or invitation link", "--email")?,
    };
    match Link::parse(&email)? {
        Some(link) if link.controller_url == cluster.controller_url => Ok(Method::Invitation(link)),
        Some(link) => Err(Error::msg(format!(
            "the invitation is for {}, not for {}",
            link.controller_url, cluster.controller_url
        ))
        .hint("run `flynn login 'LINK'`")),
        None => Ok(Method::Password { email }),
    }
}

/// Takes a copy of the entry, because the pin of a link that is entered later comes before the default pin.
async fn requires_sso(mut entry: Entry, context: &Context<'_>) -> Result<bool> {
    entry.default_pin(context.environment);
    let anonymous = Cluster { key: String::new(), ..entry.cluster };
    Ok(browser::is_required(&connect_to_any_version(&anonymous)?).await)
}

/// Whether an invitation is accepted with a session instead of a password. A reset link never is.
async fn is_claimed(link: &Link, args: &Args, controller: &Controller) -> Result<bool> {
    if !args.browser && !browser::is_required(controller).await {
        return Ok(false);
    }
    let details = controller.inspect_invitation(&link.code).await?;
    let is_reset = details.invitation.role.is_none();
    if is_reset && args.browser {
        return Err(Error::msg("a reset link cannot be combined with --browser"));
    }
    // The link of `flynn-host restore-access` must work without the provider. The controller refuses other such links.
    let may_restore = details.sets_password && details.invitation.role == Some(Role::ClusterAdmin);
    Ok(args.browser || !(is_reset || may_restore))
}

/// Returns the key to store, and the name of its holder.
async fn authenticate(
    method: &Method,
    args: &Args,
    cluster: &Cluster,
    context: &mut Context<'_>,
) -> Result<(String, String)> {
    let (controller, credentials) = (connect_to_any_version(cluster)?, &args.credentials);
    let issued = match method {
        Method::Browser => browser::log_in(&controller, context).await?,
        Method::CiJob { app } => {
            let issued = ci::log_in(app, &args.ci, cluster, context).await?;
            return Ok((issued.secret, account::rights(&issued.token)));
        }
        Method::Invitation(link) if is_claimed(link, args, &controller).await? => {
            let issued = browser::log_in(&controller, context).await?;
            let session =
                connect_to_any_version(&Cluster { key: issued.secret.clone(), ..cluster.clone() })?;
            if let Err(error) = session.claim_invitation(&link.code).await {
                drop(session.logout().await);
                return Err(error.into());
            }
            issued
        }
        Method::Token => {
            let key = context.read_line("token")?.trim().to_owned();
            let cluster = Cluster { key, ..cluster.clone() };
            if !cluster.has_token() {
                return Err(Error::msg(format!(
                    "invalid token: expected the prefix {TOKEN_PREFIX}"
                ))
                .hint("for the cluster key, use `flynn cluster add`"));
            }
            let caller = connect_to_any_version(&cluster)?.whoami().await?;
            return Ok((cluster.key, caller.name));
        }
        Method::Password { email } => {
            let password = credentials.password("password", context)?;
            let login = Login { email: email.clone(), password, totp: None, name: session_name() };
            let request = async |totp| controller.login(&Login { totp, ..login.clone() }).await;
            credentials.with_totp(request, context).await?
        }
        Method::Invitation(link) => {
            let password = invitation_password(&controller, link, credentials, context).await?;
            let (code, name) = (link.code.clone(), session_name());
            let body = InvitationAcceptance { code, password, totp: None, name };
            let request = async |totp| {
                controller.accept_invitation(&InvitationAcceptance { totp, ..body.clone() }).await
            };
            credentials.with_totp(request, context).await?
        }
    };
    Ok((issued.secret, issued.token.user.unwrap_or_default()))
}

/// Describes the invitation, then reads a new password or that of the existing account.
async fn invitation_password(
    controller: &Controller,
    link: &Link,
    credentials: &Credentials,
    context: &mut Context<'_>,
) -> Result<String> {
    let details = controller.inspect_invitation(&link.code).await?;
    let (invitation, url) = (&details.invitation, &link.controller_url);
    let (email, inviter) = (&invitation.email, &invitation.invited_by);
    context.stderr(match invitation.role {
        Some(role) => {
            let role = role_on(role, invitation.team.as_deref(), invitation.app.as_deref());
            format!("Invitation to {url} for {email} as {role}, from {inviter}.")
        }
        None => format!("Password reset at {url} for {email}, from {inviter}."),
    })?;
    if details.sets_password {
        return credentials.new_password(context);
    }
    credentials.password("password of your existing account", context)
}

/// The name by which `flynn token` lists the session.
fn session_name() -> Option<String> {
    #[cfg(unix)]
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(windows)]
    let host = std::env::var("COMPUTERNAME").ok()?;
    let name = host.chars().filter(|c| c.is_alphanumeric() || "._-".contains(*c));
    Some(name.collect::<String>()).filter(|name| !name.is_empty())
}

fn explain(error: Error, method: &Method, cluster: &Cluster) -> Error {
    let Error::Controller(cause) = &error else { return error };
    if cause.api().and_then(|it| it.reason()) == Some(REASON_SSO_REQUIRED) {
        let link = if matches!(method, Method::Invitation(_)) { " 'LINK'" } else { "" };
        return error.hint(format!("run `flynn login --browser{link}`"));
    }
    if cause.is_connect() && cluster.tls_pin.is_empty() {
        return error.hint(match method {
            Method::Invitation(Link { pin: None, .. }) => {
                "if the cluster has a self-signed certificate, the link is incomplete: it ends with &pin=PIN, so copy all of it, in quotes"
            }
            Method::Invitation(_) => "the link's pin is not used for a cluster that is already configured: add --tls-pin",
            Method::Password { .. } | Method::Token | Method::Browser | Method::CiJob { .. } => {
                "for a cluster with a self-signed certificate, use an invitation link or --tls-pin"
            }
        });
    }
    error
}

/// Lets a new user push at once, if the app is unambiguous.
async fn add_remote(cluster: &Cluster, context: &mut Context<'_>) -> Result<()> {
    let git = context.environment.git();
    if git.remote_url(REMOTE).is_some() {
        return Ok(());
    }
    match connect_to_any_version(cluster)?.apps().await?.as_slice() {
        [] => Ok(()),
        [app] if git.in_repository() => {
            git.set_remote(REMOTE, &format!("{}/{}.git", cluster.git_url, app.name))?;
            context.stderr(format!("Added the git remote {REMOTE} for the app {}.", app.name))
        }
        _ => context.stderr("To push to an app, run in its repository: flynn -a APP remote add"),
    }
}
