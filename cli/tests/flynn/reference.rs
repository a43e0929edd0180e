//! Generates the command reference from the help texts, and fails when the committed page is stale.

use crate::invocation::TestUser;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/flynn.md");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p cli --test flynn reference";

/// The names in a help text's `Commands:` section.
fn subcommands(help: &str) -> Vec<&str> {
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    // Wrapped descriptions are indented further than names.
    let entries =
        section.take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("     "));
    let words = entries.filter_map(|line| line.split_whitespace().next());
    // Capitalized words are headings, not commands.
    words.filter(|word| !word.starts_with(char::is_uppercase)).collect()
}

/// Every command and subcommand with its help. Each name starts with a space; the first is empty.
async fn all_commands() -> Vec<(String, String)> {
    let user = TestUser::new();
    let (mut commands, mut pending) = (Vec::new(), vec![String::new()]);
    while let Some(command) = pending.pop() {
        let words =
            if command.is_empty() { "help --all".to_owned() } else { format!("{command} --help") };
        let output = user.flynn(&words).await;
        assert_eq!(output.status, 0, "flynn{command} --help: {output:?}");
        let names = subcommands(&output.out);
        pending.extend(names.iter().rev().map(|name| format!("{command} {name}")));
        commands.push((command, output.out));
    }
    commands
}

async fn render() -> String {
    let mut page = format!(
        "# flynn command reference\n\nGenerated from the help texts. To update it, run `{UPDATE}`.\n"
    );
    for (command, help) in all_commands().await {
        let level = if command.matches(' ').count() > 1 { "###" } else { "##" };
        let lines: Vec<&str> = help.trim_end().lines().map(str::trim_end).collect();
        page += &format!("\n{level} flynn{command}\n\n```text\n{}\n```\n", lines.join("\n"));
    }
    page
}

#[tokio::test]
async fn command_reference_is_up_to_date() {
    let page = render().await;
    assert!(page.contains("\n### flynn route add http\n"), "nested subcommands are missing");
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert!(std::fs::read_to_string(PAGE).unwrap() == page, "{PAGE} is stale: run `{UPDATE}`");
}
