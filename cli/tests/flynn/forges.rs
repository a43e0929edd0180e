//! Tests of `flynn forge` and `flynn preview`.

use serde_json::json;

use crate::demo::Demo;

/// The link and its previews are scripted, because the fixture has no forge.
#[tokio::test]
async fn forges_print_their_setup_and_previews_their_next_step() {
    let demo = Demo::start().await;
    let (controller, user) = (&demo.proxy, &demo.user);
    let (time, commit) = ("2020-01-01T00:00:00Z", "a".repeat(40));
    let link = json!({
        "type": "gitea", "repository": "a/b", "url": "https://h/a/b", "branch": "main", "access": "manual",
        "preview_limit": 3, "connected_by": "cluster key", "created_at": time,
        "deliveries": [{"event": "push", "outcome": "ignored", "detail": "x\u{1b}[2J", "received_at": time}],
    });
    let setup = json!({"webhook_url": "https://d/hooks/1", "secret": "s3cret", "deploy_key": "ssh-ed25519 AAAA"});
    let preview = json!({
        "number": 7, "title": "Fix\u{1b}[2J\u{202e}!", "author": "dev", "url": "https://h/a/b/pulls/7", "commit": commit,
        "fork": true, "state": "awaiting-approval", "app": "demo-pr-7", "expires_at": time,
    });
    controller
        .answer(
            "POST /apps/demo/forge",
            &json!({"link": link, "setup": setup, "warnings": []}).to_string(),
        )
        .answer("GET /apps/demo/forge", &link.to_string())
        .answer("GET /apps/demo/previews", &json!([preview]).to_string());

    let connected = user.flynn("-a demo forge connect git@h:a/b --type gitea --branch main").await;
    for text in
        ["URL:           https://d/hooks/1\n", "Secret:        s3cret\n", "\n  ssh-ed25519 AAAA\n"]
    {
        assert!(connected.out.contains(text), "{connected:?}");
    }
    let shown = user.flynn("-a demo forge").await.out;
    assert!(
        shown.starts_with("Repository:  https://h/a/b (Gitea)\nBranch:      main\n"),
        "{shown}"
    );
    assert!(shown.ends_with("x\\u001b[2J\n"), "{shown}");
    let listed = user.flynn("-a demo preview").await;
    assert!(
        listed.out.contains("dev (fork)") && listed.out.ends_with("Fix\\u001b[2J\\u202e!\n"),
        "{listed:?}"
    );
    assert_eq!(
        listed.err,
        format!("After reviewing it: flynn -a demo preview approve 7 {commit}\n")
    );
    for change in ["disconnect", "update --previews 0", "update --branch next"] {
        let command = format!("-a demo forge {change}");
        let declined = user.flynn_answering(&command, "no\n").await;
        assert!(
            declined.status == 0 && declined.out.starts_with("This deletes demo-pr-7"),
            "{declined:?}"
        );
        assert!(user.flynn(&command).await.err.contains("confirmation required"));
    }
    controller.answer("PUT /apps/demo/forge", &link.to_string());
    for (options, is_new_branch) in [("--branch main --previews 1", false), ("--branch b -y", true)]
    {
        let updated = user.flynn(&format!("-a demo forge update {options}")).await;
        assert_eq!((updated.status, updated.err.contains("forge deploy")), (0, is_new_branch));
    }
    demo.succeeds("-a demo preview env set A=1 B=2").await;
    assert_eq!(user.flynn("-a demo preview env").await.out, "A=1\nB=2\n");
    let declined = user.flynn_answering("-a demo delete", "no\n").await;
    assert!(declined.err.contains("\n  preview demo-pr-7, with its databases"), "{declined:?}");
}

#[tokio::test]
async fn watch_paths_and_deploy_hooks_are_managed() {
    let demo = Demo::start().await;
    demo.register_dashboard().await;
    demo.succeeds("-a demo forge connect git@github.invalid:a/b --watch apps/b --watch !**/*.md")
        .await;
    assert!(demo.succeeds("-a demo forge").await.out.contains("\nWatch paths: apps/b !**/*.md\n"));
    assert!(demo.succeeds("-a demo forge update --previews 1").await.out.contains("apps/b"));
    let invalid = demo.user.flynn("-a demo forge update --watch a,b").await;
    assert!(invalid.err.contains("--watch has the invalid pattern \"a,b\""), "{invalid:?}");
    assert!(!demo.succeeds("-a demo forge update --watch-all").await.out.contains("Watch paths"));

    let url = demo.succeeds("-a demo deploy-hook create").await.out;
    assert!(
        url.starts_with("https://dashboard.example.com/deploy-hook?key=")
            && url.lines().count() == 1,
        "{url}"
    );
    assert_ne!(demo.succeeds("-a demo deploy-hook rotate").await.out, url);
    assert!(demo.succeeds("-a demo deploy-hook").await.out.ends_with("Last used:   never\n"));
    demo.succeeds("-a demo deploy-hook remove").await;
    assert!(demo.succeeds("-a demo deploy-hook").await.err.contains("has no deploy hook"));
}
