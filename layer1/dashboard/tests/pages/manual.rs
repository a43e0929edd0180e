//! The dashboard's copy of the manual: its pages, its search and its redirects.

use std::collections::BTreeSet;

use fixture::{On, PASSWORD};

use crate::browser::{Page, Site};

#[tokio::test]
async fn the_manual_is_served_with_working_links_and_nothing_else() {
    let site = Site::start().await;
    let browser = site.login("ada", "viewer", On::Team("default")).await;
    let (mut queue, mut seen) = (vec!["/manual".to_owned()], BTreeSet::new());
    while let Some(path) = queue.pop() {
        if !seen.insert(path.clone()) {
            continue;
        }
        let page = browser.get(&path).await;
        assert_eq!(page.status, 200, "{path}");
        assert!(path.contains("/images/") || page.attributes("style").is_empty(), "{path}");
        let links = [page.attributes("href"), page.attributes("src")].concat();
        let links = links.iter().filter(|link| link.starts_with("/manual/"));
        queue.extend(links.map(|link| link.split('#').next().unwrap().to_owned()));
    }
    for path in ["/manual/reference/flynn", "/manual/images/dashboard-build.png", "/manual/formats"]
    {
        assert!(seen.contains(path), "no page links to {path}");
    }
    for name in ["../README", "%2e%2e%2fREADME", "book.toml", "guide//logs", "guide", "missing"] {
        assert_eq!(browser.get(&format!("/manual/{name}")).await.status, 404, "{name}");
    }
}

fn result_links(page: &Page) -> Vec<&str> {
    let items = page.body.split("<li><a href=\"").skip(1);
    items.map(|item| item.split('"').next().unwrap()).collect()
}

#[tokio::test]
async fn each_part_of_the_manual_has_its_own_search() {
    let site = Site::start().await;
    let browser = site.login("ada", "viewer", On::Team("default")).await;

    let page = browser.get("/manual?search=how+do+I+schedule+jobs%3F").await;
    let links = result_links(&page);
    assert!(links[0].starts_with("/manual/guide/cron"), "{links:?}");
    assert!(page.body.contains("<mark>"), "{page:?}");
    for link in links {
        let Some((path, anchor)) = link.split_once('#') else { continue };
        assert!(browser.get(path).await.attributes("id").contains(&anchor.to_owned()), "{link}");
    }

    for (path, is_found) in [
        ("/manual", false),
        ("/manual/guide/cron", false),
        ("/manual/developers/SUMMARY", true),
        ("/manual/adr/README", true),
    ] {
        let page = browser.get(&format!("{path}?search=stored+formats")).await;
        assert_eq!(result_links(&page).contains(&"/manual/formats"), is_found, "{path}");
    }

    let page = browser.get("/manual?search=%22%3E%3Cxyzzy%3E").await;
    assert!(page.body.contains("No section") && !page.body.contains("<xyzzy>"), "{page:?}");
    let page = browser.get(&format!("/manual?search={}", "a".repeat(101))).await;
    assert!(page.body.contains("A search can have 100 characters."), "{page:?}");
    assert_eq!(site.stranger().get("/manual?search=jobs").await.status, 303);
}

#[tokio::test]
async fn moved_pages_and_sections_redirect() {
    let site = Site::start().await;
    let browser = site.login("ada", "viewer", On::Team("default")).await;
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/redirects.txt");
    let list = std::fs::read_to_string(list).unwrap();
    let rows = list.lines().filter(|line| !line.starts_with('#'));
    let rows: Vec<_> = rows.filter_map(|line| line.split_once(' ')).collect();
    assert!(!rows.is_empty());
    let url = |link: &str| format!("/manual/{}", link.replace(".md", ""));
    for (old, new) in rows {
        let expected = if new.starts_with("../") { "/manual".to_owned() } else { url(new) };
        let (file, section) = old.split_once('#').unwrap_or((old, ""));
        let page = browser.get(&url(file)).await;
        let link = format!(r#"data-moved="{section}" href="{expected}""#);
        assert!(page.location == expected || page.body.contains(&link), "{old}: {}", page.status);
    }
}

#[tokio::test]
async fn chromium_searches_while_typing_and_follows_moved_sections() {
    const URL: &str = "http://dashboard.localhost";
    let modules = std::env::var_os("FLYNN_TEST_NODE_MODULES");
    let modules = modules.expect("set FLYNN_TEST_NODE_MODULES=$(script/fetch/browser-packages)");
    let site = Site::start_at(URL).await;
    let user = site.cluster.user("ada", "viewer", On::Team("default")).await;
    site.cluster.set_password(&user).await;
    let output = tokio::process::Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/browser/manual.js"))
        .env("NODE_PATH", modules)
        .envs([("DASHBOARD_URL", URL), ("EMAIL", "ada@example.com"), ("PASSWORD", PASSWORD)])
        .env("DASHBOARD_ADDRESS", site.addr.to_string())
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
