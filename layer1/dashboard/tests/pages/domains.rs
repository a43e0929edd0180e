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
    site.start_router().await;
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
    site.start_router().await;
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

#[tokio::test]
async fn restrictions_are_shown_and_changed() {
    const PAGE: &str = "/apps/shop/domains";
    let site = Site::start().await;
    site.start_router().await;
    site.cluster.app("shop").await;
    let admin = site.login("ada", "admin", On::App("shop")).await;
    let route = async || site.cluster.api().app_routes("shop").await.unwrap().remove(0);
    let id = route().await.id.unwrap();
    let post = async |action: &str, fields: &[(&str, &str)]| {
        admin.post(&format!("{PAGE}/{id}/{action}"), &[&[("_page", PAGE)], fields].concat()).await
    };
    for fields in [[("allow", "office"), ("rate_limit", "")], [("allow", ""), ("rate_limit", "9")]]
    {
        assert!(post("restrict", &fields).await.body.contains("aria-invalid"), "{fields:?}");
    }
    let added = post("users", &[("user", "ann")]).await.body;
    let password = added.split_once("data-secret").unwrap().1.split_once("<code>").unwrap().1;
    let limits = [("allow", "10.0.0.0/8, 192.0.2.7"), ("rate_limit", "100/m")];
    assert_eq!(post("restrict", &limits).await.status, 303);
    let user = route().await.settings.unwrap().users.remove(0);
    assert!(user.is(b"ann", &password.as_bytes()[..32]), "another change keeps the password");

    let page = site.login("bob", "viewer", On::App("shop")).await.get(PAGE).await.body;
    for text in [">Restricted<", "from 10.0.0.0/8, 192.0.2.7", "password of ann", "to 100/m"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(!page.contains("Limit clients") && !page.contains(&user.digest), "{page}");

    admin.post(PAGE, &[("domain", "staff.test"), ("service", "shop-web")]).await;
    assert!(route().await.restricts_access());
    admin.post(&format!("{PAGE}/{}/public", route().await.id.unwrap()), &[]).await;
    assert!(route().await.is_public());
    admin.post(PAGE, &[("domain", "open.test"), ("service", "shop-web"), ("public", "on")]).await;
    assert!(route().await.is_public());

    post("users/remove", &[("user", "ann")]).await;
    post("restrict", &[("allow", ""), ("rate_limit", "")]).await;
    let open = site.cluster.api().app_routes("shop").await.unwrap().pop().unwrap();
    assert!(open.rate_limit.is_none() && !open.restricts_access());

    let refused = post("users", &[("user", "ann")]).await.body;
    assert!(refused.contains("also concerns open.test, staff.test"), "{refused}");
    post("users", &[("user", "ann"), ("other_routes", "follow")]).await;
    assert!(route().await.restricts_access());
}

#[tokio::test]
async fn a_certificate_is_uploaded_moved_and_removed() {
    const PAGE: &str = "/apps/shop/domains";
    let site = Site::start().await;
    site.cluster.app("shop").await;
    site.start_router().await;
    let release = json!({"processes": {"web": {"args": ["web"], "service": "next-web"}}});
    site.cluster.app_with("next", release, json!({"web": 1})).await;
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let route = json!({"type": "http", "domain": "own.test", "service": "shop-web", "drain_backends": true});
    let id = site.cluster.post("/apps/shop/routes", &route.to_string()).await.field("id");
    let directory = tempfile::tempdir().unwrap();
    let openssl = |words: &str| {
        let mut command = std::process::Command::new("openssl");
        let output = command.args(words.split(' ')).current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    openssl(
        "req -x509 -newkey ed25519 -nodes -subj /CN=own -addext subjectAltName=DNS:own.test -out cert -keyout key",
    );
    let key = openssl("pkey -in key");
    let upload = async |chain: String| {
        let fields = [("_page", PAGE), ("chain", chain.as_str()), ("key", key.as_str())];
        admin.post(&format!("{PAGE}/{id}/certificate"), &fields).await.body
    };
    for (words, hint) in [
        ("crl2pkcs7 -nocrl -certfile cert", "openssl pkcs7 -in FILE"),
        ("pkcs12 -export -in cert -inkey key -passout pass:", "openssl pkcs12 -in FILE"),
        ("x509 -in cert -outform DER", "openssl x509 -inform DER"),
    ] {
        let page = upload(openssl(words)).await;
        assert!(page.contains(hint), "{words}: {page}");
    }

    // Saving the form with the redirect unchecked does not turn it off for good.
    admin.post(&format!("{PAGE}/{id}/update"), &[("service", "shop-web")]).await;
    upload(openssl("x509 -in cert")).await;
    admin.post(&format!("{PAGE}/{id}/move"), &[("app", "next")]).await;
    let path = format!("/apps/next/routes/http/{id}");
    let moved = site.cluster.get(&path).await.ok();
    assert!(
        moved["certificate"].is_object() && moved["settings"]["https_redirect"] == true,
        "{moved}"
    );

    admin
        .post(&format!("/apps/next/domains/{id}/remove-certificate"), &[("confirm", "next")])
        .await;
    assert!(site.cluster.get(&path).await.ok()["certificate"].is_null());
}
