//! The declarations that commands share. CONTRIBUTING.md has the rules for options.

use clap::{Arg, Subcommand};

/// Common options by their long name, with their hidden aliases and their help text. A command declares only the field,
/// and a help text if it has more to say.
const COMMON: [(&str, &[&str], &str); 7] = [
    ("ca-file", &["ca", "ca-cert"], "Trust the CA certificates in this PEM file"),
    ("detach", &["detached"], "Do not wait for the result"),
    ("dry-run", &[], "Only show what would change"),
    ("json", &[], "Print JSON"),
    ("process-type", &["type", "process"], "Show only this process type"),
    ("quiet", &[], "Do not show progress"),
    ("yes", &[], "Skip the confirmation"),
];

/// Completes the declaration of a common option.
pub(super) fn complete(option: Arg) -> Arg {
    if option.is_positional() && option.get_id() == "process_type" {
        return option.value_name("TYPE").help("Process type");
    }
    let Some((_, aliases, help)) = COMMON.iter().find(|it| option.get_long() == Some(it.0)) else {
        return option;
    };
    let option = option.aliases(aliases.iter().copied());
    if option.get_help().is_some() { option } else { option.help(*help) }
}

// The arguments of a command that lists or shows something unless it has a subcommand. The doc comment of `A` describes
// the command, so these types have none.
#[derive(Debug, clap::Parser)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Listing<A: Subcommand> {
    #[arg(long)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) action: Option<A>,
}

// The same where the subcommands accept `--json` too.
#[derive(Debug, clap::Parser)]
pub(crate) struct WithJson<A: Subcommand> {
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) action: Option<A>,
}

// The arguments of a command that has no other option.
#[derive(Debug, clap::Args)]
pub(crate) struct Json {
    #[arg(long)]
    pub(crate) json: bool,
}
