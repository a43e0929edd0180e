//! Gives all definitions the same verbs and options, and writes their usage. CONTRIBUTING.md has the rules.

use clap::{Arg, ArgAction, Command};

use super::options;

/// The commands that list without a subcommand and declare no `list`. Theirs is removed before the words are parsed.
const LISTINGS: &str = "access,apps,backup,backup restores,build,check,cluster,cluster egress,cluster log-sink,consent,deployment,drain,env,\
    env shared,file,group,host-alias,limit,meta,mysql settings,operation,pg backups,pg settings,port,preview env,process,provider,quota,release,\
    resource,resource operations,resource servers,route,stop-timeout,team,token,trust,user,user invitations,volume";

/// The hidden aliases of each verb.
const SYNONYMS: [(&str, &[&str]); 5] = [
    ("add", &["create"]),
    ("create", &["add"]),
    ("list", &["ls"]),
    ("remove", &["delete", "rm"]),
    ("unset", &["remove", "delete", "rm"]),
];

/// A usage line with more options than this summarizes them.
const MAX_OPTIONS: usize = 3;

/// Whether `list` is the same as no subcommand for the command at `path`, such as `env shared`.
pub(super) fn has_implicit_list(path: &str) -> bool {
    LISTINGS.split(',').any(|listing| listing == path)
}

pub(super) fn apply(command: Command, path: &str) -> Command {
    let mut command = command.mut_args(options::complete).disable_help_subcommand(true);
    if has_implicit_list(path) {
        let own = command.get_arguments().filter(|it| !it.is_positional() && !it.is_global_set());
        let about = format!("List them, as `flynn {path}` does");
        let list = Command::new("list").about(about).display_order(0).args(own.cloned());
        command = command.subcommand(list);
    }
    let mut taken = Vec::new();
    for subcommand in command.get_subcommands() {
        taken
            .extend(subcommand.get_all_aliases().chain([subcommand.get_name()]).map(str::to_owned));
    }
    command.mut_subcommands(|subcommand| {
        let name = subcommand.get_name().to_owned();
        let synonyms = SYNONYMS.iter().filter(|(verb, _)| *verb == name).flat_map(|it| it.1);
        let free =
            Vec::from_iter(synonyms.copied().filter(|word| !taken.iter().any(|it| it == word)));
        taken.extend(free.iter().map(ToString::to_string));
        apply(subcommand.aliases(free), &format!("{path} {name}"))
    })
}

/// One line for each way to call the command.
pub(super) fn usage(command: &Command, name: &str) -> Vec<String> {
    if let Some(usage) = command.get_overridden_usage() {
        return usage.to_string().lines().map(|line| line.trim().to_owned()).collect();
    }
    let (mut lines, runs_alone) = (Vec::new(), !command.is_subcommand_required_set());
    let lists = runs_alone && command.find_subcommand("list").is_some();
    if runs_alone {
        let list = if lists { " [list]" } else { "" };
        lines.push(format!("flynn {name}{list}{}", arguments(command)));
    }
    for subcommand in visible(command).filter(|it| !lists || it.get_name() != "list") {
        let below = Vec::from_iter(visible(subcommand).map(Command::get_name)).join(" | ");
        let below = match below.as_str() {
            "" => below,
            _ if subcommand.is_subcommand_required_set() => format!(" ({below})"),
            _ => format!(" [{below}]"),
        };
        lines.push(format!(
            "flynn {name} {}{}{below}",
            subcommand.get_name(),
            arguments(subcommand)
        ));
    }
    lines
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set())
}

/// The options and then the positional arguments, each after a space.
fn arguments(command: &Command) -> String {
    let shown = command.get_arguments().filter(|argument| !argument.is_hide_set());
    let (positionals, mut options): (Vec<_>, Vec<_>) = shown.partition(|it| it.is_positional());
    let is_long = options.len() > MAX_OPTIONS;
    options.retain(|option| !is_long || option.is_required_set());
    let summary = is_long.then(|| " [options]".to_owned());
    options
        .into_iter()
        .map(describe)
        .chain(summary)
        .chain(positionals.into_iter().map(describe))
        .collect()
}

fn describe(argument: &Arg) -> String {
    let long = argument.get_long().map(|long| format!("--{long}"));
    let flag = argument.get_short().map(|short| format!("-{short}")).or(long);
    let value = argument.get_value_names().and_then(|names| names.first());
    let value = value.filter(|_| argument.get_action().takes_values());
    let value = value.map(|name| format!("<{}>", name.to_lowercase()));
    let text = Vec::from_iter(flag.into_iter().chain(value)).join(" ");
    let more = if matches!(argument.get_action(), ArgAction::Append) { "..." } else { "" };
    if argument.is_required_set() { format!(" {text}{more}") } else { format!(" [{text}]{more}") }
}
