//! Tests of `commands::deploy_command`.

use cli::internals::deploy_command::{platform, process};

#[test]
fn process_types_are_parsed() {
    let read = |text| process(text).map_err(|error| error.to_string());
    let worker = |words: &[&str]| {
        Ok(("worker".to_owned(), words.iter().map(|word| (*word).to_owned()).collect()))
    };
    assert_eq!(read("worker=bin/work  --all a=b"), worker(&["bin/work", "--all", "a=b"]));
    assert_eq!(read("worker=a && b"), worker(&["/bin/sh", "-c", "a && b"]));
    for text in ["worker", "=a", "worker=", "worker= ", "a b=c"] {
        assert!(read(text).unwrap_err().contains("invalid process type"), "{text}");
    }
}

#[test]
fn platforms_are_parsed() {
    assert_eq!(platform("linux/arm64/v8").unwrap().to_string(), "linux/arm64/v8");
    assert!(platform("arm64").is_err() && platform("linux/").is_err());
}
