//! `flynn backup`. The controller's responses are scripted, because the fixture stores no backups.

use serde_json::{Value, json};

use crate::controller::Controller;
use crate::demo::uuid;
use crate::invocation::TestUser;

const BACKUPS: &str = "GET /backups?kind=app&name=shop";
const START: &str = "POST /restores";

fn restore(status: &str, messages: &[&str]) -> Value {
    let message = |text: &&str| json!({"text": text, "is_warning": text.ends_with("left out")});
    json!({
        "id": uuid(1), "kind": "app", "source": "shop", "target": "shop-restored", "team": "red",
        "from": "2026-03-01T03:00:01Z", "only": [], "replace": false, "status": status,
        "author": "ada", "messages": Vec::from_iter(messages.iter().map(message)),
        "error": (status == "failed").then_some("the dump is damaged"),
        "created_at": "2026-03-02T12:00:00Z",
    })
}

async fn start() -> (Controller, TestUser) {
    let controller = Controller::start().await;
    let backup = |day: u8, is_new: bool| {
        json!({
            "time": format!("2026-03-0{day}T03:00:01Z"), "name": "shop", "team": "red",
            "is_deleted": !is_new, "is_complete": is_new, "is_encrypted": is_new, "needs_identity": is_new,
        })
    };
    controller.answer(BACKUPS, &json!([backup(2, true), backup(1, false)]).to_string());
    let user = TestUser::with(&controller);
    (controller, user)
}

#[tokio::test]
async fn backups_and_restores_are_listed() {
    let (controller, user) = start().await;
    let rows = [
        "TIME NAME TEAM STATE ENCRYPTED",
        "2026-03-02 03:00:01 UTC shop red complete yes, needs --identity",
        "2026-03-01 03:00:01 UTC shop (deleted) red incomplete no",
    ];
    assert_eq!(user.flynn("-a shop backup").await.rows(), rows);
    let listed: Value =
        serde_json::from_str(&user.flynn("backup --json -a shop").await.out).unwrap();
    assert_eq!(listed[1]["is_deleted"], true);

    let deleted = r#"[{"kind": "project", "name": "blog", "deleted_at": "2026-03-02T12:00:00Z"}]"#;
    controller.answer("GET /backups/deleted", deleted);
    assert_eq!(
        user.flynn("backup deleted").await.rows()[1],
        "blog project - 2026-03-02 12:00:00 UTC"
    );

    controller.answer("GET /restores", &json!([restore("failed", &[])]).to_string());
    assert!(user.flynn("backup restores").await.rows()[1].contains(" shop-restored (copy) all "));
    for (words, count) in [("", 1), ("-a shop-restored", 1), ("-a blog", 0), ("-p shop", 0)] {
        let output = user.flynn(&format!("backup restores {words}")).await;
        assert_eq!(
            (output.status, output.out.matches("is damaged").count()),
            (0, count),
            "{words}"
        );
    }
}

#[tokio::test]
async fn a_restore_sends_its_options_and_is_followed() {
    let (controller, user) = start().await;
    controller.answer(START, &restore("running", &["Loaded postgres"]).to_string());
    let find = format!("GET /restores/{}", uuid(1));
    let complete = restore("complete", &["Loaded postgres", "a.test is left out"]);
    controller.answer(&find, &complete.to_string());
    controller.answer(&find, &restore("failed", &[]).to_string());
    std::fs::write(user.home.path().join("key"), "AGE-SECRET-KEY-1X\n").unwrap();

    let options =
        "--with schedules,domains --name copy --team red --identity key --allow-inconsistent";
    let words = format!("-a shop backup restore --from 2026-03-01~03:00:01~UTC {options}");
    let lines = [
        "2| Loaded postgres",
        "2| a.test is left out",
        "1| Restored the app shop as shop-restored from the backup of 2026-03-01 03:00:01 UTC.",
    ];
    TestUser::check(&user.flynn(&words).await, 0, &lines);
    let request = json!({
        "kind": "app", "source": "shop", "from": "2026-03-01T03:00:01Z", "name": "copy", "team": "red",
        "with": ["schedules", "domains"], "allow_inconsistent": true, "identity": "AGE-SECRET-KEY-1X",
    });
    assert_eq!(controller.last_body(START), request);

    let detached = user.flynn("backup -p my_blog restore --only postgres,web:/data -d").await;
    assert_eq!(detached.out, format!("{}\n", uuid(1)));
    let request =
        json!({"kind": "project", "source": "my-blog", "only": ["postgres", "web:/data"]});
    assert_eq!(controller.last_body(START), request);

    let failed = user.flynn(&format!("backup restores {} --json", uuid(1))).await;
    assert_eq!((failed.status, failed.err.as_str()), (1, "error: the dump is damaged\n"));
    assert_eq!(serde_json::from_str::<Value>(&failed.out).unwrap()["status"], "failed");
}

#[tokio::test]
async fn a_replacement_uses_the_backup_that_was_confirmed() {
    let (controller, user) = start().await;
    controller.answer(START, &restore("complete", &[]).to_string());
    let words = "-a shop backup restore --replace --only postgres";
    for (more, input, error) in [
        ("", "no\n", "nothing was changed"),
        ("", "", "confirmation required"),
        ("--json", "yes\n", "pass -y"),
        ("--from 2026-03-01", "yes\n", "the oldest backup of shop is from 2026-03-01 03:00:01 UTC"),
    ] {
        let output = user.flynn_answering(&format!("{words} {more}"), input).await;
        assert!(output.status == 1 && output.err.contains(error), "{more}: {output:?}");
    }
    assert_eq!(controller.changes(), [""; 0]);

    let output = user.flynn_answering(&format!("{words} --from 2026-03-02"), "yes\n").await;
    let question = "This replaces postgres of the app shop with the backup that started at 2026-03-01 03:00:01 UTC";
    assert!(output.status == 0 && output.out.starts_with(question), "{output:?}");
    let request = controller.last_body(START);
    assert_eq!(
        (&request["from"], &request["replace"]),
        (&json!("2026-03-01T03:00:01Z"), &json!(true))
    );
    assert_eq!(user.flynn(&format!("{words} -y")).await.status, 0);
    assert_eq!(controller.last_body(START).get("from"), None);
}

#[tokio::test]
async fn an_undo_is_confirmed_and_followed() {
    let (controller, user) = start().await;
    let id = uuid(1);
    let words = format!("backup restores undo {id}");
    controller.answer(&format!("GET /restores/{id}"), &restore("complete", &[]).to_string());
    for (more, input, error) in [
        ("", "no\n", "nothing was changed"),
        ("--json", "yes\n", "pass -y"),
        ("-a blog", "yes\n", "not of blog"),
    ] {
        let output = user.flynn_answering(&format!("{words} {more}"), input).await;
        assert!(output.status == 1 && output.err.contains(error), "{more}: {output:?}");
    }
    assert_eq!(controller.changes(), [""; 0]);

    let mut undo = restore("complete", &[]);
    undo["id"] = json!(uuid(2));
    undo["undoes"] = json!(id);
    undo["undoable_until"] = json!("2100-01-01T00:00:00Z");
    controller.answer(&format!("POST /restores/{id}/undo"), &undo.to_string());
    let lines = [
        format!(
            "2| You can undo this until 2100-01-01 00:00:00 UTC with `flynn backup restores undo {}`.",
            uuid(2)
        ),
        format!("1| Undid the restore {id} of the app shop-restored."),
    ];
    TestUser::check(
        &user.flynn(&format!("{words} -y")).await,
        0,
        &lines.each_ref().map(String::as_str),
    );
}

#[tokio::test]
async fn mistakes_get_clear_errors() {
    let (controller, user) = start().await;
    controller.answer("GET /backups?kind=app&name=blog", "[]");
    let empty = user.flynn("-a blog backup").await;
    assert!(
        empty.status == 0 && empty.out.is_empty() && empty.err.contains("need the role admin"),
        "{empty:?}"
    );
    for (words, error) in [
        ("-a blog backup restore --replace", "hint: select a compose project with -p"),
        ("-a blog backup deleted", "takes neither -a nor -p"),
        ("-a shop backup restore --name My_Copy", "hint: use my-copy"),
        ("-a shop backup -p blog", "use either -a or -p"),
        ("-a shop backup restore --with routes", "expected one of schedules, drains, domains"),
        ("-a shop backup restore --replace --name copy", "cannot be used with"),
        (
            "-a shop backup restore --identity AGE-SECRET-KEY-1X",
            "could not read the file of --identity",
        ),
    ] {
        let output = user.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(error), "{words}: {output:?}");
        assert!(!output.err.contains("AGE-SECRET"), "{output:?}");
    }
}
