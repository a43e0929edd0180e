//! A refusal names its consent, for people and for programs.

use controller_api::{ConsentRequired, Failure, Risk};

fn required(subject: &str) -> ConsentRequired {
    ConsentRequired { app: "shop".to_owned(), risk: Risk::PublicSite, subject: subject.to_owned() }
}

#[test]
fn the_command_can_be_pasted_into_a_shell() {
    for (subject, argument) in [("", ""), ("a/b", " a/b"), ("it's $x", r#" "it's "'$x'"#)] {
        let expected = format!(
            "it is public. To accept this risk, run `flynn -a shop consent add public-site{argument}`, and try again"
        );
        assert_eq!(required(subject).error("it is public.").message, expected);
    }
}

#[test]
fn errors_and_failures_carry_the_consent() {
    let required = required("a/b");
    assert_eq!(ConsentRequired::from_error(&required.error("no")).as_ref(), Some(&required));
    let report = required.failure("it is public", "add a password").to_report();
    assert_eq!(Failure::from_report(&report).unwrap().consent, Some(required));
}
