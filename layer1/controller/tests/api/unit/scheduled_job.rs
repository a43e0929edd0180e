//! Unit tests of `integrations::schedules::job`.

use controller::internals::scheduled_job::set_command;
use controller_api::NewJob;

#[test]
fn commands_suit_slugs_images_and_process_types() {
    let processes = r#"{"report": {"args": ["/report"]}, "worker": {}}"#;
    let args = |meta: &str, command: &str| {
        let release = format!(r#"{{"meta": {{"{meta}": "x"}}, "processes": {processes}}}"#);
        let mut request = NewJob::default();
        set_command(&mut request, command, &serde_json::from_str(&release).unwrap(), None);
        request.args.join("|")
    };
    assert_eq!(args("slugrunner.stack", "rake a"), "/runner/init|bash|-c|rake a");
    assert_eq!(args("slugrunner.stack", "report"), "/report");
    assert_eq!(args("slugrunner.stack", "worker"), "/runner/init|bash|-c|worker");
    assert_eq!(args("image", "worker"), "");
    assert_eq!(args("image", "app  clean --days=3"), "app|clean|--days=3");
    assert_eq!(args("image", "a && b"), "/bin/sh|-c|a && b");
    assert_eq!(args("image", "A=1 b"), "/bin/sh|-c|A=1 b");
}
