//! `flynn help`: the list of commands, or one command's help.

use super::Command;
use crate::context::Context;
use crate::error::Result;
use crate::target::TargetArgs;

/// Show usage for a specific command
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn help [--json] [<command>]")]
pub(crate) struct Args {
    /// Print the help of all commands as a JSON object
    #[arg(long)]
    json: bool,
    /// Command to show help for
    command: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if args.json {
        return context.print(&as_json());
    }
    let Some(name) = args.command else {
        return context.print(&format!("{}\n", overview()));
    };
    match Command::named(&name) {
        Some(command) => context.print(&command.help()),
        None => Err(Command::unknown(&name, &TargetArgs::default(), &[])),
    }
}

/// An object from name to help, indented with tabs.
fn as_json() -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let entries: Vec<String> = Command::ALL
        .iter()
        .filter(|command| command.is_listed())
        .map(|command| format!("\t{}: {}", quoted(command.name()), quoted(&command.help())))
        .collect();
    format!("{{\n{}\n}}\n", entries.join(",\n"))
}

/// The headings of the list, each with the names of its commands. The rest is listed under "Client".
const GROUPS: [(&str, &str); 7] = [
    ("Apps", "apps create info open rename group delete meta export import"),
    (
        "Deploying",
        "remote deploy redeploy build docker compose template forge deploy-hook preview release promote deployment",
    ),
    ("Processes", "ps scale restart kill log drain alert top metrics run exec cp"),
    ("Settings", "env file process limit check stop-timeout"),
    ("Routing", "route host-alias maintenance"),
    ("Data", "resource provider pg mysql mongodb redis volume backup"),
    ("Accounts", "login logout whoami user team access token trust sso key quota audit"),
];

/// Usage, options and all listed commands.
pub(crate) fn overview() -> String {
    let mut text = String::from(
        "usage: flynn [-a <app>] [-c <cluster>] <command> [<args>...]\n\n\
         Options:\n    -a, --app <app>          app name, or a git remote of the app; may also follow the command\n    \
         -c, --cluster <cluster>  cluster name in ~/.flynnrc\n    \
         -h, --help               show this help\n        --version            show the version\n\n\
         Commands:\n",
    );
    let mut rest: Vec<Command> = Command::ALL.iter().copied().filter(|it| it.is_listed()).collect();
    for (heading, names) in GROUPS {
        let commands: Vec<Command> = names.split(' ').filter_map(Command::named).collect();
        rest.retain(|command| !commands.contains(command));
        text += &group(heading, &commands);
    }
    text += &group("Client", &rest);
    text.push_str("\nSee 'flynn help <command>' for more information on a specific command.\n");
    text
}

fn group(heading: &str, commands: &[Command]) -> String {
    let line = |command: &Command| format!("    {:<13} {}\n", command.name(), command.summary());
    format!("  {heading}\n{}", commands.iter().map(line).collect::<String>())
}
