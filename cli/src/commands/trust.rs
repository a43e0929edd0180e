//! `flynn trust`: which CI jobs may deploy an app with their own OpenID Connect token.

use controller_api::NewTrustRule;

use crate::account::default_audience;
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::rc::Cluster;
use crate::target::Target;
use crate::variables::key_value;

const GITHUB_ISSUER: &str = "https://token.actions.githubusercontent.com";

pub(crate) type Args = Listing<Action>;

/// Manage which CI jobs may deploy the app without a stored token
///
/// A job that matches a rule logs in with flynn login --oidc-app.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Let the jobs with these claims deploy the app
    Add(Rule),
    /// Remove a rule, and revoke the tokens that it has issued
    Remove {
        /// Name of the rule
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Rule {
    /// Name of the rule, for lists and the audit log
    name: String,
    /// The URL in the claim iss of the jobs' tokens
    #[arg(long, value_name = "url")]
    issuer: String,
    /// The claim sub of the jobs' tokens. It may end with * after the repository
    #[arg(long, value_name = "subject")]
    subject: String,
    /// The claim aud (default: the controller's URL)
    #[arg(long, value_name = "audience")]
    audience: Option<String>,
    /// Another claim that must have this value; can be repeated
    #[arg(long, value_name = "name=value", value_parser = parse_claim)]
    claim: Vec<(String, String)>,
    /// File with the PEM certificate of the issuer's private CA
    #[arg(long, value_name = "file")]
    ca_file: Option<String>,
}

fn parse_claim(text: &str) -> Result<(String, String), &'static str> {
    key_value(text).ok_or("expected NAME=VALUE")
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Target { cluster, app } = context.target()?;
    let (controller, app) = (context.connect(&cluster)?, app?);
    match args.action {
        None => list(args.json, &controller, &app, context).await,
        Some(Action::Add(rule)) => add(rule, &cluster, &app, context).await,
        Some(Action::Remove { name }) => match controller.delete_trust_rule(&app, &name).await {
            Ok(()) => context.stderr(format!("Removed the trust rule {name} of {app}.")),
            Err(error) => Err(error.into()),
        },
    }
}

async fn add(rule: Rule, cluster: &Cluster, app: &str, context: &mut Context<'_>) -> Result<()> {
    let Rule { name, issuer, subject, audience, claim, ca_file } = rule;
    let audience = audience.unwrap_or_else(|| default_audience(cluster));
    let ca = ca_file.map(|file| context.read_text(&file)).transpose()?;
    let mut rule = NewTrustRule { name, issuer, audience, subject, ca, ..NewTrustRule::default() };
    for (name, value) in claim {
        if rule.claims.insert(name.clone(), value).is_some() {
            return Err(Error::msg(format!("the claim {name} is given twice"))
                .hint("add one rule for each value"));
        }
    }
    let rule = context.connect(cluster)?.create_trust_rule(app, &rule).await?;
    context.stderr(format!(
        "Added the trust rule {} for the audience {}.",
        rule.name, rule.audience
    ))?;
    let repository = rule.subject.strip_prefix("repo:").and_then(|rest| rest.split(':').next());
    if rule.issuer.starts_with(GITHUB_ISSUER) && repository.is_some_and(|name| !name.contains('@'))
    {
        context.stderr(
            "warning: this subject does not match a repository that was created or renamed since 15 July 2026\n\
             hint: for those, use repo:OWNER@OWNER_ID/NAME@ID:…; a refused login prints the job's subject",
        )?;
    }
    context.stderr(format!("In the job, run: flynn login --oidc-app {app} DOMAIN"))
}

async fn list(
    json: bool,
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let rules = controller.trust_rules(app).await?;
    let header = ["NAME", "ISSUER", "SUBJECT", "AUDIENCE", "OWNER", "CLAIMS"];
    context.list(json, rules, header, |rule| {
        let claims: Vec<_> =
            rule.claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let owner = rule.user.unwrap_or_else(|| "-".to_owned());
        [rule.name, rule.issuer, rule.subject, rule.audience, owner, claims.join(" ")]
    })
}
