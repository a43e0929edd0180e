//! `group`, `host-alias` and `create --private`.

use serde_json::json;

use crate::demo::Demo;

#[tokio::test]
async fn apps_join_and_leave_a_group() {
    let demo = Demo::running().await;
    demo.check("group create shop", 0, &["2| Created group shop."]).await;
    demo.check("create --private shop-db", 0, &["2| Created shop-db"]).await;
    demo.check("-a shop-db group join shop", 0, &["2| shop-db is in group shop, as db."]).await;
    let joined = [
        "2| demo is in group shop, as app, web.",
        "2| warning: running jobs are not in the group until they are replaced: run `flynn -a demo restart`",
    ];
    demo.check("-a demo group join shop web app", 0, &joined).await;
    demo.check("group join shop -a demo", 0, &joined[..1]).await;
    demo.check("group", 0, &["1| NAME  TEAM     APPS", "1| shop  default  2"]).await;
    let shown = demo.succeeds("group show shop").await.out;
    let want = "=== shop\nTeam: default\n\nAPP      SHORT NAMES\ndemo     app, web\nshop-db  db\n";
    assert_eq!(shown, want);
    let info = demo.succeeds("-a shop-db info").await.out;
    assert!(info.contains(" shop, as db\n") && info.contains("Private:"), "{info}");
    assert!(!info.contains("Web URL"), "{info}");

    demo.fails("-a demo group join blog", r#"group "blog" not found"#).await;
    demo.fails("-a demo group join shop db", "shop-db already has the short name").await;
    demo.fails("-a demo group delete shop", "does not take -a").await;
    demo.fails("group delete shop", "still has apps (demo, shop-db)").await;
    demo.check("-a shop-db group leave", 0, &["2| shop-db is in no group."]).await;
    assert!(demo.succeeds("-a demo group leave").await.err.contains("stay in the group"));
    demo.check("group delete shop", 0, &["2| Deleted group shop."]).await;
}

#[tokio::test]
async fn an_import_keeps_an_app_private_and_names_its_group() {
    let demo = Demo::start().await;
    for words in ["group create shop", "create --private tika", "-a tika group join shop"] {
        demo.succeeds(words).await;
    }
    demo.succeeds("-a tika export -f e.tar").await;
    let output = demo.succeeds("import -f e.tar -n copy").await;
    assert!(output.out.contains("added 0 routes"), "{output:?}");
    assert!(output.err.contains("flynn -a copy group join shop tika"), "{output:?}");
    let app = demo.get("/apps/copy").await.ok();
    assert_eq!((&app["private"], &app["group"]), (&json!(true), &json!(null)));
}

#[tokio::test]
async fn host_aliases_are_set_and_listed() {
    let demo = Demo::start().await;
    demo.check("-a demo host-alias set db FOO", 0, &["2| Released v2: Change host aliases"]).await;
    demo.check("-a demo host-alias", 0, &["1| NAME  VARIABLE", "1| db    FOO"]).await;
    assert!(demo.succeeds("-a demo info").await.out.contains(" db (FOO)\n"));
    demo.fails("-a demo host-alias set db UNSET", "flynn env set").await;
    demo.succeeds("-a demo host-alias unset DB").await;
    assert_eq!(demo.json("-a demo host-alias --json").await, json!({}));
}
