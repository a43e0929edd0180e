//! The checklist of a domain.

use fixture::On;
use serde_json::json;

use crate::browser::Site;

#[tokio::test]
async fn members_see_the_missing_record_until_it_exists() {
    let site = Site::start().await;
    let (cluster, resolver) = (&site.cluster, &site.cluster.resolver);
    cluster.app("shop").await;
    for domain in ["shop.co.uk", "my_shop.example.com"] {
        let route = json!({"type": "http", "domain": domain, "service": "other"});
        cluster.post("/apps/shop/routes", &route.to_string()).await.ok();
    }
    resolver.add_zone("example.test");
    resolver.add_zone("shop.co.uk");
    resolver.set("controller.example.test", &["203.0.113.1"]);
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    let page = viewer.get("/apps/shop/domains").await.body;
    for text in ["<code>A</code>", "<code>203.0.113.1</code>", "Check again", "an underscore"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(!page.contains("CNAME"), "{page}");

    resolver.set("shop.co.uk", &["203.0.113.1"]);
    let admin = site.login("ada", "admin", On::App("shop")).await;
    let page = admin.get("/apps/shop/domains").await.body;
    assert!(page.contains("shop.co.uk resolves to 203.0.113.1."), "{page}");
    assert!(page.contains("Upload certificate") && !page.contains("Request certificate"), "{page}");
}

#[tokio::test]
async fn a_pasted_url_is_reduced_to_its_domain_and_path() {
    let site = Site::start().await;
    site.cluster.app("shop").await;
    let admin = site.login("ada", "admin", On::App("shop")).await;
    for url in ["HTTPS://shop.example.com?utm_source=x", "https://shop.example.com/docs/#top"] {
        admin.post("/apps/shop/domains", &[("domain", url), ("service", "shop-web")]).await;
    }
    let mut routes = site.cluster.api().app_routes("shop").await.unwrap();
    routes.retain(|route| route.domain == "shop.example.com");
    let mut paths: Vec<_> = routes.iter().map(|route| route.path.trim_matches('/')).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["", "docs"]);
}

#[tokio::test]
async fn compression_is_shown_and_switched() {
    let site = Site::start().await;
    site.cluster.app("shop").await;
    let admin = site.login("ada", "admin", On::App("shop")).await;
    let route = json!({"type": "http", "domain": "own.example.com", "service": "shop-web", "drain_backends": true});
    let route = site.cluster.post("/apps/shop/routes", &route.to_string()).await.ok();
    let update = format!("/apps/shop/domains/{}/update", route["id"].as_str().unwrap());
    for (choice, want) in [("no-compress", false), ("compress", true)] {
        admin.post(&update, &[("service", "shop-web"), ("compression", choice)]).await;
        let routes = site.cluster.api().app_routes("shop").await.unwrap();
        assert_eq!(routes[0].compresses(), want, "{routes:?}");
        let page = admin.get("/apps/shop/domains").await.body;
        assert!(page.contains(&format!(r#"<option value="{choice}" selected>"#)), "{page}");
    }
}

#[tokio::test]
async fn a_duplicate_domain_is_explained() {
    let site = Site::start().await;
    for (app, domain) in [("shop", "own.example.com"), ("blog", "other.example.com")] {
        site.cluster.app(app).await;
        let route = json!({"type": "http", "domain": domain, "service": app});
        site.cluster.post(&format!("/apps/{app}/routes"), &route.to_string()).await.ok();
    }
    let admin = site.login("ada", "admin", On::App("shop")).await;
    for (domain, text) in [
        ("OWN.example.com", "This app already has own.example.com."),
        ("other.example.com", "other.example.com belongs to another app"),
    ] {
        let fields = [("_page", "/apps/shop/domains"), ("domain", domain), ("service", "shop-web")];
        let page = admin.post("/apps/shop/domains", &fields).await;
        assert!(page.body.contains(text), "{page:?}");
    }
}
