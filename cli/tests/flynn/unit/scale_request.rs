//! Tests of `commands::scale::request`.

use cli::internals::scale_request::Request;
use controller_api::Release;

fn parse(words: &str) -> Result<Request, String> {
    let mut release = Release::default();
    for name in ["web", "worker"] {
        release.processes.insert(name.to_owned(), controller_api::ProcessType::default());
    }
    let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    Request::parse(&words, &release, &[("web".to_owned(), 2)].into())
        .map_err(|error| error.to_string())
}

#[test]
fn counts_and_tags_are_parsed() {
    let request = parse("web=3,disk=ssd,fast worker=0").unwrap();
    assert_eq!(request.counts, [("web".to_owned(), 3), ("worker".to_owned(), 0)].into());
    let tags = [("disk".to_owned(), "ssd".to_owned()), ("fast".to_owned(), "true".to_owned())];
    assert_eq!(request.tags, [("web".to_owned(), tags.into())].into());
}

#[test]
fn relative_changes_apply_to_the_current_counts() {
    for (words, name, want) in [
        ("web+1", "web", 3),
        ("web-2", "web", 0),
        ("worker+2", "worker", 2),
        ("web=5 web-1", "web", 4),
    ] {
        assert_eq!(parse(words).unwrap().counts, [(name.to_owned(), want)].into(), "{words}");
    }
    assert_eq!(parse("web-3"), Err("cannot scale web-3: web is scaled to 2".to_owned()));
    assert_eq!(parse("wbe+1"), Err("unknown process types: \"wbe\"".to_owned()));
}

#[test]
fn invalid_arguments_are_named() {
    for (words, want) in [
        ("web", "scale arguments must have the form TYPE=COUNT"),
        ("web=x", "could not parse quantity in \"web=x\""),
        ("web=-1", "process quantities cannot be negative in \"web=-1\""),
        ("zz=1 aa=2", "unknown process types: \"zz\", \"aa\""),
    ] {
        assert_eq!(parse(words), Err(want.to_owned()));
    }
}

#[test]
fn forms_that_would_scale_differently_than_intended_are_refused() {
    assert!(parse("web=+1").unwrap_err().contains("without a sign"));
    assert!(parse("web=1,worker=1").unwrap_err().contains("with spaces"));
    assert!(parse("web=1,web").is_ok());
}
