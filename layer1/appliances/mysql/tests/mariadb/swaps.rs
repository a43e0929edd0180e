//! Restores that locked the app out: they are finished if they can be, and can be discarded if not. None of their steps
//! runs the dump's code with the platform's privileges.

use appliance_api::provider::Provisioned;

use crate::support::{Platform, admin, connect, run, until, volume};

const CYCLE: [&str; 3] = [
    "CREATE TABLE team (id int PRIMARY KEY, owner int)",
    "CREATE TABLE person (id int PRIMARY KEY, team int, FOREIGN KEY (team) REFERENCES team (id))",
    "ALTER TABLE team ADD FOREIGN KEY (owner) REFERENCES person (id)",
];
/// A trigger as 65511c8a records it in a swap.
const TRIGGER: &str = r#"{"kind":"TRIGGER","name":"negate","settings":"SET sql_mode = _utf8mb4 X'', collation_connection = _utf8mb4 X'757466386d62345f67656e6572616c5f6369'","definition":"CREATE  TRIGGER negate BEFORE INSERT ON team FOR EACH ROW SET NEW.id = -NEW.id"}"#;

/// Stores what 65511c8a left when it could not empty a database: both copies of the tables, the recorded swap, and an
/// app with a password that nobody knows. With `is_stuck`, the tables can never be moved.
async fn lock_out(platform: &Platform, app: &Provisioned, is_stuck: bool) {
    let (user, name) = (&app.env["MYSQL_USER"], &app.env["MYSQL_DATABASE"]);
    let mut session = connect(app).await.unwrap();
    for sql in CYCLE {
        session.execute(sql).await.unwrap();
    }
    let mut admin = admin(&platform.server).await.unwrap();
    let hash = format!("SELECT authentication_string FROM mysql.user WHERE User = '{user}'");
    let hash = admin.row(&hash).await.unwrap().at(0).to_owned();
    let swap =
        format!(r#"{{"password_hash":"{hash}","is_emptied":{is_stuck},"objects":[{TRIGGER}]}}"#);
    let swap = swap.replace('\'', "''");
    let start = [
        format!("DO GET_LOCK('restore{name}', 60)"),
        format!("CREATE DATABASE restore{name}"),
        format!("CREATE USER restore{name} IDENTIFIED BY 'unknown' WITH MAX_USER_CONNECTIONS 1"),
        format!("GRANT ALL ON restore{name}.* TO restore{name}"),
        format!("USE restore{name}"),
    ];
    let end = [
        "INSERT INTO team VALUES (1, NULL)".to_owned(),
        "CREATE TRIGGER negate BEFORE INSERT ON team FOR EACH ROW SET NEW.id = -NEW.id".to_owned(),
        format!(
            "UPDATE flynn.resources SET restores = 1, pending_swap = '{swap}' WHERE name = '{name}'"
        ),
        format!("ALTER USER `{user}` IDENTIFIED BY 'unknown' ACCOUNT UNLOCK"),
    ];
    for sql in start.into_iter().chain(CYCLE.map(str::to_owned)).chain(end) {
        admin.execute(sql).await.unwrap();
    }
    assert_eq!(connect(app).await.unwrap_err().code(), Some(1045));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_app_that_is_locked_out_gets_its_database_back() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let app = platform.create().await;
    lock_out(&platform, &app, false).await;
    until("the swap is finished", async || platform.staging_databases().await.is_empty()).await;
    run(&app, "INSERT INTO team VALUES (2, NULL)").await.unwrap();
    assert_eq!(run(&app, "SELECT id FROM team ORDER BY id").await.unwrap(), ["-2", "1"]);
    let orphan = run(&app, "INSERT INTO person VALUES (1, 9)").await.unwrap_err();
    assert_eq!(orphan.code(), Some(1452), "{orphan}");

    let stuck = platform.create().await;
    lock_out(&platform, &stuck, true).await;
    let dump = platform.dump(&app).await;
    let refused = platform.restore(&stuck, &dump).await.unwrap_err();
    assert!(refused.contains("already exists") && refused.contains("mysql reset"), "{refused}");
    let problem = platform.provider.usage(&stuck).await.unwrap().problem.unwrap();
    assert!(problem.contains("mysql reset"), "{problem}");
    platform.http.delete(&format!("/databases?id={}", stuck.id)).await.unwrap();
    let undo = serde_json::json!({ "id": stuck.id });
    let stuck: Provisioned = platform.http.post_json("/databases/restore", &undo).await.unwrap();
    assert!(connect(&stuck).await.is_err());
    platform.provider.reset(&stuck).await.unwrap().finish(|_| {}).await.unwrap();
    assert!(run(&stuck, "SHOW TABLES").await.unwrap().is_empty());
    assert!(platform.staging_databases().await.is_empty());
    assert_eq!(platform.restore(&stuck, &dump).await, Ok(Vec::new()));

    let destroyed = platform.create().await;
    lock_out(&platform, &destroyed, true).await;
    platform.http.delete(&format!("/databases?id={}&now=true", destroyed.id)).await.unwrap();
    until("both copies are gone", async || platform.staging_databases().await.is_empty()).await;
    check_views_are_not_privileged(&platform, &app).await;
    platform.stop().await;
}

/// The server calls a view's function when it describes the view, with the privileges of whoever asks.
async fn check_views_are_not_privileged(platform: &Platform, app: &Provisioned) {
    let dump = "DELIMITER ;;
        CREATE FUNCTION width() RETURNS int DETERMINISTIC SQL SECURITY INVOKER BEGIN
          DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END;
          SET GLOBAL max_connect_errors = 12345;
          RETURN 1;
        END;;
        CREATE SQL SECURITY INVOKER VIEW rounded AS SELECT ROUND(1.11, width()) AS a;;";
    let mut admin = admin(&platform.server).await.unwrap();
    let setting = "SELECT @@max_connect_errors";
    assert_eq!(platform.restore(app, dump).await, Ok(Vec::new()));
    assert_eq!(run(app, "SELECT a FROM rounded").await.unwrap(), ["1.1"]);
    assert_ne!(run(app, setting).await.unwrap(), ["12345"]);

    // A swap that is resumed finds the views that its first attempt created.
    let name = &app.env["MYSQL_DATABASE"];
    let swap = r#"{"password_hash": "", "is_emptied": true, "objects": []}"#;
    for sql in [
        format!("UPDATE flynn.resources SET pending_swap = '{swap}' WHERE name = '{name}'"),
        format!("CREATE DATABASE restore{name}"),
    ] {
        admin.execute(sql).await.unwrap();
    }
    until("the swap is finished", async || platform.staging_databases().await.is_empty()).await;
    assert_ne!(admin.row(setting).await.unwrap().at(0), "12345");
}
