//! Tests of `arguments::app_option`.

use cli::internals::arguments_app_option::Scan;
use cli::internals::commands::Command;

/// `APPS | REST | FORWARDED`.
fn scan(line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let command = Command::named(&words[0]).unwrap();
    let Scan { apps, rest, forwarded, .. } = Scan::new(command.definition(), &words[1..]);
    let forwarded = forwarded.map(|it| it.words).unwrap_or_default();
    [apps, rest, forwarded].map(|words| words.join(" ")).join("|")
}

#[test]
fn the_app_option_is_taken_only_where_it_is_unambiguous() {
    for (line, want) in [
        ("env -a x", "x||"),
        ("env -a=x set --app y A=1 --app=z", "x y z|set A=1|"),
        ("env set -t web A=1 -a x", "x|set -t web A=1|"),
        ("env set -t -a x", "|set -t -a x|"),
        ("env unset -- -a x", "|unset -- -a x|"),
        ("log -fn -a x", "|-fn -a x|"),
        ("log -fn5 -a x", "x|-fn5|"),
        ("log --number -a x", "|--number -a x|"),
        ("log --number=5 -a x", "x|--number=5|"),
        ("ps -a x", "|-a x|"),
        ("ps -a --app x", "x|-a|"),
        ("scale web=1 -a x", "|web=1 -a x|"),
        ("run -a x -d ls -a y", "x|-d ls -a y|ls -a y"),
        ("run -u root --app x ls", "x|-u root ls|ls"),
        ("run -a x -- ls -a y", "x|-- ls -a y|"),
        ("run -e ls -a y /tmp", "|-e ls -a y /tmp|-a y /tmp"),
        ("pg -a x psql -a y", "x|psql -a y|-a y"),
        ("pg psql --db z --app y", "|psql --db z --app y|--app y"),
        ("pg psql -- -a y", "|psql -- -a y|"),
        ("pg dump -f file -a x", "x|dump -f file|"),
        ("redis redis-cli get key -a y", "|redis-cli get key -a y|get key -a y"),
    ] {
        assert_eq!(scan(line), want, "{line}");
    }
}
