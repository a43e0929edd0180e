//! `flynn help`: the first screen, the list of all commands, or one command's help.

use super::{Command, exit_early};
use crate::arguments::{self, USAGE};
use crate::context::Context;
use crate::error::Result;
use crate::target::TargetArgs;

/// What a newcomer needs.
const FIRST_SCREEN: &str = "\
Deploy
    git push flynn main      build and deploy this repository, after 'flynn create'
    create NAME              create an app and its git remote
    deploy --image IMAGE     deploy a container image
    compose up | template    deploy a compose file, or choose a ready-made app
Inspect
    apps | info | ps         show the state of all apps, of one app, or of its jobs
    log -f                   follow the app's log
    open | dashboard         open the app or the dashboard in a browser
    run COMMAND | exec web   run a command in a new job, or a shell in a running one
Change
    env set NAME=VALUE       set environment variables
    scale web=3 | restart    change the number of jobs, or replace them
    route add DOMAIN         add a domain, with a certificate
    resource add postgres    add a database; also mysql, mongodb and redis
    pg console               open its console
    release rollback         return to the previous release
    delete                   delete the app
Cluster
    login DOMAIN | install   log in to a cluster, or install one
    user invite EMAIL        give somebody access: add --role deployer --app APP
    cluster doctor           diagnose problems
    cluster backup -f FILE   back up everything; 'backup restore' restores one app

See 'flynn help --all' for all commands, and 'flynn help <command>' for one.
";

const OPTIONS: &str = "\
Options:
    -a, --app <app>          app name, or a git remote of the app; may also follow the command
    -c, --cluster <cluster>  cluster name in ~/.flynnrc
    -h, --help               show the most common commands
        --version            show the version
";

/// Show the most common commands, all commands, or the help of one
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// List all commands
    #[arg(long, conflicts_with = "command")]
    all: bool,
    /// Print the help of all commands as a JSON object
    #[arg(long)]
    json: bool,
    /// A command with its subcommands, such as compose up
    command: Vec<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if args.json {
        return context.print(&as_json());
    }
    let Some((name, rest)) = args.command.split_first() else {
        return context.stdout(if args.all { all() } else { overview() });
    };
    let found = Command::resolve(name, rest);
    let (command, mut words) =
        found.ok_or_else(|| Command::unknown(name, &TargetArgs::default(), &[]))?;
    words.push("--help".to_owned());
    // The arguments of `run` and of consoles include `--help`.
    match arguments::parse_with(command.definition(), &words, |_| Ok(())) {
        Ok(()) => context.print(&command.definition().render_help().to_string()),
        Err(exit) => exit_early(context, exit),
    }
}

pub(crate) fn overview() -> String {
    format!("{USAGE}\n\n{FIRST_SCREEN}")
}

fn all() -> String {
    let (mut text, mut heading) = (format!("{USAGE}\n\n{OPTIONS}\nCommands:\n"), "");
    for command in Command::listed() {
        if std::mem::replace(&mut heading, command.group()) != command.group() {
            text += &format!("  {heading}\n");
        }
        text += &format!("    {:<13} {}\n", command.name(), command.summary());
    }
    text + "\nSee 'flynn help <command>' for more information on a specific command.\n"
}

/// An object from name to help, indented with tabs.
fn as_json() -> String {
    let entry = |command: Command| {
        let help = serde_json::Value::from(command.definition().render_help().to_string());
        format!("\t\"{}\": {help}", command.name())
    };
    format!("{{\n{}\n}}\n", Vec::from_iter(Command::listed().map(entry)).join(",\n"))
}
