//! Tests of `commands::run`.

use clap::Parser as _;
use cli::internals::error::Error;
use cli::internals::limit_value;
use cli::internals::run::{Args, explain_process_type, listed, new_job};
use controller_api::{Limit, NewJob, Release};

fn job(words: &str, git: bool) -> NewJob {
    let args = Args::try_parse_from(words.split(' ').map(|word| word.replace('~', " "))).unwrap();
    let mut release = Release::default();
    if git {
        release.meta.insert("git".into(), "true".into());
    }
    let limits = listed(args.limits.as_deref());
    let limits: Vec<Limit> = limits.iter().map(|text| limit_value::parse(text).unwrap()).collect();
    new_job(&args, &limits, &release, Vec::new())
}

#[test]
fn options_after_the_command_are_passed_through() {
    let plain = job("run ls -l --detached", false);
    assert_eq!(plain.args, ["ls", "-l", "--detached"]);
    assert!(plain.release_env && plain.disable_log);
    assert!(!job("run -l ls", false).disable_log);
    assert!(!job("run -d ls", false).disable_log);
    assert_eq!(job("run -e sh -- -c true", false).args, ["sh", "-c", "true"]);
}

#[test]
fn pushed_code_is_started_by_its_runner() {
    assert_eq!(job("run bash", true).args, ["/runner/init", "bash"]);
    assert_eq!(job("run /runner/init bash", true).args, ["/runner/init", "bash"]);
}

#[test]
fn commands_follow_the_entrypoint_of_an_image() {
    let run = |words: &[&str]| {
        let args = Args::try_parse_from(words).unwrap();
        new_job(&args, &[], &Release::default(), vec!["/entry".to_owned()]).args
    };
    assert_eq!(run(&["run", "ls", "-l"]), ["/entry", "ls", "-l"]);
    assert_eq!(run(&["run", "a && b"]), ["/entry", "/bin/sh", "-c", "a && b"]);
    assert_eq!(run(&["run", "-e", "", "ls"]), ["ls"]);
    assert_eq!(run(&["run", "-e", "sh", "-c", "a b"]), ["sh", "-c", "a b"]);
}

#[test]
fn single_argument_with_shell_syntax_uses_a_shell() {
    let text = "echo a && echo $HOME";
    assert_eq!(job("run echo~a~&&~echo~$HOME", false).args, ["/bin/sh", "-c", text]);
    assert_eq!(job("run echo~a~&&~echo~$HOME", true).args, ["/runner/init", "bash", "-c", text]);
    assert_eq!(job("run echo a~b $HOME", true).args, ["/runner/init", "echo", "a b", "$HOME"]);
    assert_eq!(job("run rails", true).args, ["/runner/init", "rails"]);
    assert_eq!(job("run -e sh a~b", false).args, ["sh", "a b"]);
}

#[test]
fn a_process_type_in_place_of_a_command_gets_a_hint() {
    let release = r#"{"meta":{"git":"true"},"processes":{"worker":{}}}"#;
    let release: Release = serde_json::from_str(release).unwrap();
    let message = |status, word: &str| {
        explain_process_type(Error::Status(status), &[word.to_owned()], &release).message()
    };
    let hint = "hint: worker is a process type: to run its command, use 'flynn run start worker'";
    assert_eq!(message(127, "worker").as_deref(), Some(hint));
    assert_eq!((message(1, "worker"), message(127, "bash")), (None, None));
    assert!(message(127, "drizzle-kit").unwrap().contains("is a development dependency"));
}

#[test]
fn limits_start_from_the_defaults() {
    let resources = job("run --limits memory=200MB,max_fd=9000 true", false).resources;
    let limit = |kind| resources.get(kind).limit;
    assert_eq!(limit(host_api::ResourceKind::Memory), Some(200 << 20));
    assert_eq!(limit(host_api::ResourceKind::MaxFd), Some(9000));
    assert_eq!(limit(host_api::ResourceKind::Cpu), Some(1000));
    assert!(job("run true", false).resources.0.is_empty());
}
