//! Unit tests of `apps::releases::description`.

use controller::internals::release_description::describe;
use serde_json::json;

const OTHER: &str = "0c111111-0000-4000-8000-000000000002";

#[test]
fn each_kind_of_change_is_named_without_values() {
    let port = |kind| json!([{ "port": 80, "service": { "check": { "type": kind } } }]);
    let old = json!({
        "artifacts": ["0c000000-0000-4000-8000-000000000001"],
        "env": { "A": "1" },
        "meta": { "git.commit": "0123456789" },
        "processes": { "web": { "ports": port("tcp") } },
    });
    let web = |key: &str, value| {
        let mut processes = old["processes"].clone();
        processes["web"][key] = value;
        json!({ "processes": processes })
    };
    let image = json!({ "image": "nginx:1.27", "image.digest": "sha256:abcdef0123" });
    let rebuilt = json!({ "git": "true", "git.commit": "0123456789" });
    let slug = json!({ "git": "true", "slugrunner.stack": "heroku-18" });
    for (changes, expected) in [
        (json!({}), "No changes"),
        (json!({ "meta": {} }), "Change metadata"),
        (json!({ "artifacts": [OTHER], "meta": { "git.commit": "3f2a1c9e" } }), "Deploy 3f2a1c9"),
        (json!({ "artifacts": [OTHER], "meta": image }), "Deploy nginx:1.27 (abcdef0)"),
        (json!({ "artifacts": [OTHER], "env": {} }), "Deploy image 0c11111; Unset A"),
        (json!({ "artifacts": [OTHER], "meta": rebuilt }), "Deploy another build of 0123456"),
        (json!({ "artifacts": [OTHER, OTHER], "meta": slug }), "Deploy uploaded code (0c11111)"),
        (json!({ "artifacts": [OTHER], "meta": slug }), "Deploy image 0c11111"),
        (json!({ "artifacts": [] }), "Remove the image"),
        (json!({ "env": { "A": "secret" } }), "Set A"),
        (json!({ "env": { "A": "1", "B\u{1b}[2J": "" } }), "Set B [2J"),
        (
            json!({ "env": { "B": "", "C": "", "D": "", "E": "" } }),
            "Set B, C, D and 1 more; Unset A",
        ),
        (web("env", json!({ "B": "secret" })), "Set B for web"),
        (web("resources", json!({ "cpu": { "limit": 5 } })), "Change limits of web"),
        (web("stop_timeout", json!(5)), "Change stop timeout of web"),
        (web("ports", port("http")), "Change health check of web"),
        (json!({ "processes": { "bot": {} } }), "Add process type bot; Remove process type web"),
    ] {
        let mut new = old.clone();
        new.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let [old, new] = [old.clone(), new].map(|json| serde_json::from_value(json).unwrap());
        assert_eq!(describe(&old, &new), expected);
    }
}
