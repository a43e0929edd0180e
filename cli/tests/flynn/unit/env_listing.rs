//! Tests of `commands::env::listing`.

use cli::internals::env_listing::line;

#[test]
fn simple_values_have_no_quotes() {
    for value in [
        "",
        "1",
        "postgres://u:p@leader.postgres.discoverd:5432/db?sslmode=disable",
        "a,b=c",
        "*.x",
    ] {
        assert_eq!(line("A", value), format!("A={value}\n"));
    }
    assert_eq!(line("A", "x y"), "A='x y'\n");
    assert_eq!(line("A", "it's"), "A='it'\\''s'\n");
}

#[test]
fn listing_round_trips() {
    let values = [
        "",
        "1",
        "a b",
        "it's",
        "\"",
        "$HOME `x` \\",
        "two\nlines\n",
        "#x",
        "~/x",
        "ü",
        "a#b",
        " x ",
    ];
    let vars: Vec<_> = values
        .iter()
        .enumerate()
        .map(|(at, value)| (format!("V{at}"), (*value).to_owned()))
        .collect();
    let text: String = vars.iter().map(|(name, value)| line(name, value)).collect();
    assert_eq!(controller_api::env_file::parse(&text).unwrap(), vars);
    // A shell reads the same.
    let script = format!(
        "{text}printf '%s\\0' {}",
        (0..vars.len()).map(|at| format!("\"$V{at}\" ")).collect::<String>()
    );
    let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.split_terminator('\0').collect::<Vec<_>>(), values);
}
