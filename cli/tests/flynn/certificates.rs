//! `flynn route` with managed certificates and route settings.

use serde_json::json;

use crate::answers::D;
use crate::demo::{Demo, text};
use crate::invocation::TestUser;

const DOMAIN: &str = "shop.flynn.test";

/// A route with a managed certificate; `more` adds members to its state.
fn route(more: &str) -> String {
    format!(
        r#"{{"type":"http","id":"{D}","service":"demo-web","leader":false,"domain":"{DOMAIN}","path":"/",
        "managed_certificate":{{{more}"next_order":"2026-12-21T09:15:00Z"}}}}"#
    )
}

/// The routes are scripted, because the fixture has no certificate authority.
#[tokio::test]
async fn route_add_reports_the_certificate_status() {
    let demo = Demo::start().await;
    let (controller, user) = (&demo.proxy, &demo.user);
    let path = format!("GET /apps/demo/routes/http/{D}");
    controller.answer("POST /apps/demo/routes", &route("")).answer(&path, &route(""));
    controller.answer(&path, &route(r#""problem":"DNS has no address for it","#));
    let add = format!("-a demo route add http {DOMAIN}");
    let id = format!("1| http/{D}");
    let begun = format!("2| Requesting a certificate for {DOMAIN}…");
    let problem = "2| shop.flynn.test has no certificate: DNS has no address for it. Next attempt: 2026-12-21 09:15 UTC";
    TestUser::check(&user.flynn(&add).await, 0, &[&id, &begun, problem]);
    let all = format!("[{}]", route(r#""problem":"DNS has no address for it","#));
    controller.answer("GET /apps/demo/routes", &all);
    let listed = user.flynn("-a demo route").await;
    assert!(listed.out.contains("not issued") && listed.err.contains("no address"), "{listed:?}");
}

#[tokio::test]
async fn settings_are_changed_one_by_one() {
    let demo = Demo::start().await;
    let mut stored =
        demo.add_route("demo", DOMAIN, json!({"settings": {"hsts": 300, "max_body": 5}})).await;
    let path = format!("/apps/demo/routes/http/{}", text(&stored["id"]));
    let update = format!("-a demo route update http/{}", text(&stored["id"]));
    // A newer controller returns members that this client does not know.
    stored["future"] = json!(1);
    let read = format!("GET {path}");
    demo.proxy.answer(&read, &stored.to_string()).forward(&read);
    demo.succeeds(&format!("{update} --max-body 0 --allow 10.0.0.0/8 --no-https-redirect")).await;
    assert_eq!(demo.proxy.last_body(&format!("PUT {path}"))["future"], 1);
    let settings = json!({"hsts": 300, "https_redirect": false, "allow": ["10.0.0.0/8"]});
    assert_eq!(demo.get(&path).await.ok()["settings"], settings);

    let done = demo.succeeds(&format!("{update} --add-user ann")).await;
    let password =
        done.err.lines().find_map(|line| line.strip_prefix("Password of ann: ")).unwrap();
    assert!(password.len() == 32 && !demo.proxy.changes().concat().contains(password), "{done:?}");
    assert_eq!(demo.get(&path).await.ok()["settings"]["users"][0]["name"], "ann");
}

#[tokio::test]
async fn the_wildcard_is_set_up_with_credentials_from_stdin() {
    let demo = Demo::start().await;
    let (controller, user) = (&demo.proxy, &demo.user);
    assert!(user.flynn("cluster wildcard").await.out.contains("none"));
    let set = "cluster wildcard cloudflare --token-file -";
    let refused = user.flynn_answering(set, "SECRET\n").await;
    assert!(refused.status == 1 && refused.err.contains("certificates are off"), "{refused:?}");

    let status = |mut certificate: serde_json::Value| {
        certificate["domain"] = json!("*.flynn.test");
        (certificate["next_order"], certificate["routes"]) =
            (json!("2026-12-21T09:15:00Z"), json!(2));
        json!({ "provider": "cloudflare", "certificates": [certificate] }).to_string()
    };
    controller.answer("PUT /domain/wildcard", &status(json!({})));
    controller.answer("GET /domain/wildcard", &status(json!({ "problem": "no TXT record" })));
    let failed = user.flynn_answering(set, "SECRET\n").await;
    assert!(failed.status == 1 && failed.out.contains("no TXT record"), "{failed:?}");
    assert_eq!(controller.last_body("PUT /domain/wildcard")["credentials"], "SECRET\n");
}
