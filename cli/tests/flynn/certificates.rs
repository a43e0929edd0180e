//! `flynn route` with managed certificates and route settings.

use crate::answers::*;
use crate::invocation::TestUser;

const DOMAIN: &str = "shop.flynn.test";

/// A route with a managed certificate; `more` adds members to its state.
fn route(more: &str) -> String {
    format!(
        r#"{{"type":"http","id":"{D}","service":"demo-web","leader":false,"domain":"{DOMAIN}","path":"/",
        "managed_certificate":{{{more}"next_order":"2026-12-21T09:15:00Z"}}}}"#
    )
}

#[tokio::test]
async fn route_add_reports_the_certificate_status() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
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
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let path = format!("/apps/demo/routes/http/{D}");
    let stored = format!(
        r#"{{"type":"http","id":"{D}","service":"demo-web","leader":false,"domain":"{DOMAIN}","path":"/",
        "future":1,"settings":{{"hsts":300,"max_body":5}}}}"#
    );
    controller.answer(&format!("GET {path}"), &stored).answer(&format!("PUT {path}"), &stored);
    let update = format!("-a demo route update http/{D}");
    let done =
        user.flynn(&format!("{update} --max-body 0 --allow 10.0.0.0/8 --no-https-redirect")).await;
    assert_eq!(done.status, 0, "{done:?}");
    let sent = &controller.changes()[0];
    let settings = r#""settings":{"hsts":300,"https_redirect":false,"allow":["10.0.0.0/8"]}"#;
    assert!(sent.contains(settings) && sent.contains(r#""future":1"#), "{sent}");
    let done = user.flynn(&format!("{update} --add-user ann")).await;
    let password = done.err.trim().strip_prefix("Password of ann: ").unwrap().to_owned();
    assert_eq!(password.len(), 32);
    let sent = &controller.changes()[1];
    assert!(sent.contains(r#""users":[{"name":"ann","#) && !sent.contains(&password), "{sent}");
}
