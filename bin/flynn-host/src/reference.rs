//! Generates the command reference from the help texts, and tests that the committed page is current.

use clap::{Command, CommandFactory as _};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/flynn-host.md");
const INTRO: &str = "# flynn-host command reference\n\n\
    Generated from the help texts by `UPDATE_DOCS=1 cargo test -p flynn-host reference`.\n";

/// Appends the help of a command and of its visible subcommands.
fn render(command: &Command, name: &str, page: &mut String) {
    // Variables are shown without their current value, which depends on the machine.
    let mut shown = command.clone().term_width(100).mut_args(|arg| {
        let takes_value = arg.get_action().takes_values();
        arg.hide_env_values(takes_value)
    });
    let help = shown.render_help().to_string();
    let lines: Vec<_> = help.lines().map(str::trim_end).collect();
    page.push_str(&format!("\n## {name}\n\n```text\n{}\n```\n", lines.join("\n")));
    for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
        let name = format!("{name} {}", sub.get_name());
        render(&sub.clone().bin_name(&name), &name, page);
    }
}

#[test]
fn command_reference_is_current() {
    let mut page = INTRO.to_owned();
    render(&crate::Cli::command(), "flynn-host", &mut page);
    assert!(page.contains("Usage: flynn-host volume create"), "{page}");
    if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).unwrap() == page,
        "docs/reference/flynn-host.md is stale: run `UPDATE_DOCS=1 cargo test -p flynn-host reference`"
    );
}

#[test]
fn the_arguments_are_consistent() {
    crate::Cli::command().debug_assert();
}

#[test]
fn all_durations_have_the_same_grammar() {
    let mut command = crate::Cli::command();
    command.build();
    let all = crate::duration_grammar::durations(&command, "flynn-host");
    assert!(all.len() >= 5 && all.iter().all(|(_, conforms)| *conforms), "{all:#?}");
}

#[test]
fn the_completion_scripts_know_the_commands() {
    use clap_complete::Shell;
    let complete = "COMP_WORDS=(flynn-host volume cre) COMP_CWORD=2; _flynn-host flynn-host cre volume; echo $COMPREPLY";
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, crate::completion(Shell::Bash) + complete).unwrap();
    let done = std::process::Command::new("bash").arg(script.path()).output().unwrap();
    assert_eq!(done.stdout, b"create\n", "{done:?}");
    for shell in [Shell::Zsh, Shell::Fish] {
        assert!(crate::completion(shell).contains("doctor"), "{shell}");
    }
}
