//! Tests of `arguments`.

use cli::internals::arguments::{EarlyExit, Invocation, USAGE};

fn parse_words(words: &str) -> Result<Invocation, EarlyExit> {
    Invocation::parse(words.split_whitespace().map(str::to_owned).collect(), "1.2.3")
}

#[test]
fn global_options_come_before_the_command() {
    for words in [
        "-a demo -c x ps -a",
        "-ademo -cx ps -a",
        "--app demo --cluster=x ps -a",
        "--app=demo --cluster x ps -a",
    ] {
        let invocation = parse_words(words).unwrap();
        assert_eq!(invocation.app.as_deref(), Some("demo"), "{words}");
        assert_eq!(invocation.cluster.as_deref(), Some("x"), "{words}");
        assert_eq!((invocation.command.as_str(), invocation.rest.join(" ").as_str()), ("ps", "-a"));
    }
}

#[test]
fn bad_usage_shows_the_usage_and_fails() {
    for (words, reason) in [
        ("", None),
        ("--bogus=secret ps", Some("unknown option --bogus")),
        ("--ap demo ps", Some("unknown option --ap")),
        ("-x", Some("unknown option -x")),
        ("-a", Some("-a requires a value")),
    ] {
        let exit = EarlyExit::bad_usage(USAGE, reason.map(str::to_owned));
        assert_eq!(parse_words(words), Err(exit), "{words:?}");
    }
    assert_eq!(parse_words("--version").unwrap_err().status, 0);
    assert_eq!(parse_words("-h").unwrap_err().status, 0);
}
