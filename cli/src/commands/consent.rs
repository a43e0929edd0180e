//! `flynn consent`: lists, adds and removes the risks that were accepted for an app.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use controller_api::Risk;

use crate::context::Context;
use crate::error::Result;
use crate::render::age;

/// Accept a risk for which Flynn has refused a command or a push
#[derive(Debug, clap::Parser)]
#[command(after_help = risks())]
pub(crate) struct Args {
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Accept a risk. The refusal shows the arguments
    #[command(after_help = risks())]
    Add {
        #[command(flatten)]
        name: RiskName,
        /// What exactly is accepted, if the refusal names it
        subject: Option<String>,
    },
    /// Remove the consents to a risk. What is running is not changed
    Remove {
        #[command(flatten)]
        name: RiskName,
    },
}

#[derive(Debug, clap::Args)]
struct RiskName {
    /// The name of the risk
    #[arg(value_parser = risk_parser(), hide_possible_values = true)]
    risk: Risk,
}

fn risk_parser() -> impl TypedValueParser<Value = Risk> {
    let names = Risk::ALL.iter().map(|risk| risk.as_str());
    PossibleValuesParser::new(names).try_map(|name| name.parse::<Risk>())
}

fn risks() -> String {
    let section = |title: &str, is_single_use: bool| {
        let risks = Risk::ALL.iter().filter(|risk| risk.is_single_use() == is_single_use);
        let lines = risks.map(|risk| format!("  {:<24}{}", risk.as_str(), risk.description()));
        format!("{title}:\n{}", Vec::from_iter(lines).join("\n"))
    };
    let lasting = section("Risks that stay accepted", false);
    let single_use = section("Risks that are accepted for one use within a day", true);
    format!("{lasting}\n\n{single_use}")
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    match args.action {
        None => {
            let consents = controller.consents(&app).await?;
            context.list(args.json, consents, ["RISK", "SUBJECT", "AUTHOR", "CREATED"], |consent| {
                [consent.risk.to_string(), consent.subject, consent.author, age(consent.created_at)]
            })
        }
        Some(Action::Add { name: RiskName { risk }, subject }) => {
            let consent = controller.add_consent(&app, risk, &subject.unwrap_or_default()).await?;
            let limit = if risk.is_single_use() { ", for one use within a day" } else { "" };
            let text = format!("Accepted for {app}{limit}: {consent}. {}.", risk.description());
            context.report(args.json, &consent, &text)
        }
        Some(Action::Remove { name: RiskName { risk } }) => {
            let removed = controller.remove_consent(&app, risk).await?;
            context.report(args.json, &removed, &format!("Removed the consent to {risk}."))
        }
    }
}
