//! Unit tests of `apps::releases::promotion::build`.

use controller::internals::promotion::{first_counts, release};
use controller_api::{App, Artifact, ProcessCounts, Release};
use serde_json::{Value, json};

fn promoted(current: Value, source: Value) -> Release {
    let app = App { name: "prod".to_owned(), ..App::default() };
    let [current, source] = [current, source].map(|json| serde_json::from_value(json).unwrap());
    release(&app, &current, &source, &Artifact::default())
}

#[test]
fn an_image_listens_on_the_target_s_port_and_replaces_the_types_of_its_procfile() {
    let current = json!({
        "env": { "PORT": "3000" },
        "meta": { "git.process_types": "gone,worker", "image": "old" },
        "processes": { "gone": {}, "own": { "args": ["own"] }, "worker": { "stop_timeout": 5 } },
    });
    let source = json!({
        "env": { "PORT": "9000" },
        "meta": { "image": "new" },
        "processes": { "app": { "args": ["serve"], "service": "staging-web" }, "worker": { "args": ["work"] } },
    });
    let release = promoted(current, source);
    assert_eq!(release.processes.keys().collect::<Vec<_>>(), ["own", "web", "worker"]);
    let (web, worker) = (&release.processes["web"], &release.processes["worker"]);
    assert_eq!(
        (&web.args[0][..], &web.service[..], web.ports[0].port),
        ("serve", "prod-web", 3000)
    );
    assert_eq!((&worker.args[0][..], worker.stop_timeout.0), ("work", 5));
    assert_eq!(json!(release.meta), json!({ "image": "new" }));
}

#[test]
fn an_image_with_only_a_worker_gets_no_web_process() {
    let release = promoted(json!({}), json!({ "processes": { "bot": { "args": ["bot"] } } }));
    assert_eq!(release.processes.keys().collect::<Vec<_>>(), ["bot"]);
    let counts = first_counts(&release, &Artifact::default(), &ProcessCounts::new());
    assert_eq!(counts, [("bot".to_owned(), 1)].into());
}

#[test]
fn the_image_s_default_command_replaces_an_earlier_one() {
    let current = json!({ "processes": { "web": { "args": ["old"] } } });
    let release = promoted(current, json!({ "processes": { "web": {} } }));
    assert!(release.processes["web"].args.is_empty());
}

#[test]
fn a_slug_listens_on_the_target_s_port() {
    let web = json!({ "args": ["web"], "service": "staging-web", "ports": [{ "port": 8080 }] });
    let source = json!({ "meta": { "slugrunner.stack": "s" }, "processes": { "web": web } });
    let release = promoted(json!({ "env": { "PORT": "3000" } }), source);
    assert_eq!(release.processes["web"].ports[0].port, 3000);
}
