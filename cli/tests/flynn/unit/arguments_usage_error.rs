//! Tests of `arguments::usage_error`.

use clap::Parser;
use cli::internals::arguments::parse;

#[derive(Debug, Parser)]
struct Words {
    #[arg(long, value_parser = ["plain", "custom"])]
    format: Option<String>,
    #[arg(long)]
    port: Option<u16>,
    domain: String,
}

#[test]
fn usage_errors_include_the_reason() {
    let port = r#"invalid value "99999" for --port <PORT>: 99999 is not in 0..=65535"#;
    let format = r#"invalid value "tgz" for --format <FORMAT>: expected one of plain, custom"#;
    for (words, want) in [
        ("", Some("missing required argument <domain>")),
        ("a b", Some("unexpected argument \"b\"")),
        ("a https://u:secret@h", Some("unexpected argument \"https://***\"")),
        ("a u:secret@h", Some("unexpected argument \"***@h\"")),
        ("a --port 99999", Some(port)),
        ("a --format tgz", Some(format)),
        ("a -c eu", Some("-c must come before the command\nhint: flynn -c NAME x")),
        ("a --bogus=secret", Some("unknown option --bogus")),
        ("a --prot 1", Some("unknown option --prot\nhint: did you mean --port?")),
    ] {
        let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
        let exit = parse::<Words>("x", &words).unwrap_err();
        assert_eq!(exit.reason.as_deref(), want, "{words:?}");
        assert_eq!(exit.status, 1);
    }
}
