//! `flynn sso`: the identity provider, the roles of its groups, and whether passwords are still accepted.

use controller_api::{GroupMapping, SsoEmail, SsoSettings};
use kit_terminal::Table;

use crate::account;
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Manage single sign-on with an OpenID Connect provider
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Configure the provider, or change some of its settings
    ///
    /// The first call needs --issuer, --client-id, --client-secret-file, and --map or --domains. An empty value clears an optional setting.
    Set(Box<Changes>),
    /// Give the members of a group a role, and let them log in
    Map {
        /// GROUP=TEAM:ROLE, or GROUP=cluster-admin
        #[arg(required = true, value_name = "mapping")]
        mappings: Vec<GroupMapping>,
    },
    /// Remove the mappings of a group
    Unmap {
        /// Name of the group at the provider
        group: String,
        /// Remove only the mapping to this team
        #[arg(long, value_name = "team")]
        team: Option<String>,
    },
    /// Refuse passwords and end the sessions that began with one, or accept them again
    Require {
        /// Whether single sign-on is required
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
    /// Unlink the identity of an account, or unblock that of a removed user
    Unlink {
        /// Email address of the account
        email: String,
    },
    /// Turn single sign-on off, and delete its settings
    #[command(name = "remove", alias = "disable")]
    Disable {
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Changes {
    /// The provider's issuer URL
    #[arg(long, value_name = "url")]
    issuer: Option<String>,
    /// The ID of the client that you have registered at the provider
    #[arg(long, value_name = "id")]
    client_id: Option<String>,
    /// Read the client's secret from this file, or from stdin for -. An empty name is for a public client
    #[arg(long, value_name = "file")]
    client_secret_file: Option<String>,
    /// Add a mapping, GROUP=TEAM:ROLE or GROUP=cluster-admin; can be repeated
    #[arg(long, value_name = "mapping")]
    map: Vec<GroupMapping>,
    /// Also admit everybody with a verified address in these comma-separated domains
    #[arg(long, value_name = "domains")]
    domains: Option<String>,
    /// The claim that lists a user's groups; dots select a nested claim (default: groups)
    #[arg(long, value_name = "claim")]
    groups_claim: Option<String>,
    /// The claim with a user's email address (default: email)
    #[arg(long, value_name = "claim")]
    email_claim: Option<String>,
    /// Treat the provider's addresses as verified. Only if its users cannot choose their address
    #[arg(long, value_name = "on|off", value_parser = ["on", "off"], hide_possible_values = true)]
    trust_email: Option<String>,
    /// Comma-separated scopes to request besides openid, email and profile
    #[arg(long, value_name = "scopes")]
    scopes: Option<String>,
    /// File with the PEM certificate of the provider's private CA
    #[arg(long, value_name = "file")]
    ca_file: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    account::refuse_app("sso", context)?;
    let controller = context.controller()?;
    match args.action {
        None => show(args.json, &controller, context).await,
        Some(action) => change(action, &controller, context).await,
    }
}

async fn change(action: Action, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    let status = controller.sso().await?;
    let stored = status.settings;
    let configured = || {
        stored.clone().ok_or_else(|| {
            Error::msg("single sign-on is not configured").hint("run `flynn sso set` first")
        })
    };
    let settings = match action {
        Action::Set(changes) => {
            if stored.is_none() && (changes.issuer.is_none() || changes.client_id.is_none()) {
                return Err(Error::msg(
                    "the first configuration requires --issuer and --client-id",
                ));
            }
            let stored = stored.unwrap_or_default();
            let email = changed_email(&changes, &stored.issuer, status.email);
            SsoSettings { email, ..apply(*changes, stored, context)? }
        }
        Action::Map { mappings } => {
            apply(Changes { map: mappings, ..Changes::default() }, configured()?, context)?
        }
        Action::Unmap { group, team } => {
            let mut settings = configured()?;
            let count = settings.mappings.len();
            settings.mappings.retain(|it| it.group != group || (team.is_some() && it.team != team));
            if settings.mappings.len() == count {
                return Err(Error::msg(format!("the group {group:?} has no such mapping"))
                    .hint("`flynn sso` lists the mappings"));
            }
            settings
        }
        Action::Require { state } => SsoSettings { required: state == "on", ..configured()? },
        Action::Unlink { email } => {
            controller.unlink_sso_identity(&email).await?;
            return context.stderr(format!("Unlinked the identity of {email}."));
        }
        Action::Disable { yes } => {
            let question =
                "Users without a password will need a reset link. Turn single sign-on off?";
            if !yes && !context.confirm(question)? {
                return Err(Error::msg("cancelled: nothing was changed"));
            }
            controller.disable_sso().await?;
            return context.stderr("Single sign-on is off.");
        }
    };
    controller.set_sso(&settings).await?;
    let state = if settings.required { "required" } else { "optional" };
    context.stderr(format!("Saved the settings. Single sign-on is {state}."))
}

/// `None` if no option changes it. Another issuer inherits nothing.
fn changed_email(changes: &Changes, issuer: &str, stored: SsoEmail) -> Option<SsoEmail> {
    let is_same = |new: &String| new.trim_end_matches('/') == issuer.trim_end_matches('/');
    let stored =
        if changes.issuer.as_ref().is_none_or(is_same) { stored } else { SsoEmail::default() };
    (changes.email_claim.is_some() || changes.trust_email.is_some()).then(|| SsoEmail {
        claim: changes.email_claim.clone().or(stored.claim).filter(|it| !it.is_empty()),
        trusted: changes.trust_email.as_ref().map_or(stored.trusted, |state| state == "on"),
    })
}

fn apply(changes: Changes, stored: SsoSettings, context: &mut Context<'_>) -> Result<SsoSettings> {
    let list = |text: String| -> Vec<String> {
        text.replace(',', " ").split_whitespace().map(str::to_owned).collect()
    };
    let mut read = |file: Option<String>, option: &str| match file.as_deref() {
        None | Some("") => Ok(file),
        Some(file) => context.read_secret_file(file, option).map(Some),
    };
    let mut mappings = stored.mappings;
    for new in changes.map {
        mappings.retain(|old| old.group != new.group || old.team != new.team);
        mappings.push(new);
    }
    Ok(SsoSettings {
        issuer: changes.issuer.unwrap_or(stored.issuer),
        client_id: changes.client_id.unwrap_or(stored.client_id),
        client_secret: read(changes.client_secret_file, "--client-secret-file")?,
        ca: read(changes.ca_file, "--ca-file")?.or(stored.ca).filter(|ca| !ca.is_empty()),
        scopes: changes.scopes.map_or(stored.scopes, list),
        groups_claim: changes.groups_claim.or(stored.groups_claim).filter(|it| !it.is_empty()),
        email: None,
        domains: changes.domains.map_or(stored.domains, list),
        mappings,
        required: stored.required,
    })
}

async fn show(json: bool, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    let status = controller.sso().await?;
    if json {
        return context.json(&status);
    }
    let mut table = Table::new();
    let state = |it: &SsoSettings| if it.required { "required" } else { "optional" };
    table.row(["Single sign-on:", status.settings.as_ref().map_or("off", state)]);
    table.row([
        "Redirect URI:",
        status.redirect_uri.as_deref().unwrap_or("none: the cluster has no dashboard"),
    ]);
    if let Some(settings) = &status.settings {
        table.row(["Issuer:", settings.issuer.as_str()]);
        table.row(["Client ID:", settings.client_id.as_str()]);
        table.row(["Groups claim:", settings.groups_claim.as_deref().unwrap_or("groups")]);
        if let Some(claim) = &status.email.claim {
            table.row(["Email claim:", claim.as_str()]);
        }
        if status.email.trusted {
            table.row(["Trust email:", "on"]);
        }
        for (label, values) in [("Scopes:", &settings.scopes), ("Domains:", &settings.domains)] {
            if !values.is_empty() {
                table.row([label.to_owned(), values.join(", ")]);
            }
        }
        for mapping in &settings.mappings {
            table.row(["Mapping:".to_owned(), mapping.to_string()]);
        }
    }
    for identity in &status.identities {
        let label = if identity.blocked { "Blocked:" } else { "Linked:" };
        table.row([label.to_owned(), format!("{} (subject {})", identity.email, identity.subject)]);
    }
    context.table(&table)
}
