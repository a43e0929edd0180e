//! A rotation removes all access that the old password gave.

use appliance_driver::Engine as _;
use kit_tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::engine::follow;
use crate::support::{Platform, TIMEOUT, admin, connect, run, server, until, volume};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_revokes_grants_and_ends_sessions_on_all_servers() {
    let (volumes, tasks) = ([volume(), volume()], Tasks::root("replica"));
    let platform = Platform::start(volumes[0].path()).await;
    let (app, other) = (platform.create().await, platform.create().await);
    let (user, name) = (&app.env["MYSQL_USER"], &app.env["MYSQL_DATABASE"]);
    let (guest, elsewhere) = (&other.env["MYSQL_USER"], &other.env["MYSQL_DATABASE"]);
    for sql in [
        "CREATE TABLE t (a int, b int)",
        "CREATE PROCEDURE p() SET PASSWORD = PASSWORD('mine')",
        &format!("GRANT PROXY ON `{user}` TO `{user}` WITH GRANT OPTION"),
        &format!("GRANT SELECT, TRIGGER ON `{name}`.* TO `{guest}` WITH GRANT OPTION"),
        &format!("GRANT DELETE, UPDATE (a) ON t TO `{guest}` WITH GRANT OPTION"),
        &format!("GRANT EXECUTE ON PROCEDURE p TO `{guest}`"),
    ] {
        run(&app, sql).await.unwrap();
    }
    for sql in [
        "CREATE TABLE loot (a int)",
        &format!("GRANT PROXY ON `{guest}` TO `{guest}` WITH GRANT OPTION"),
        &format!("GRANT ALL ON `{elsewhere}`.* TO `{user}`"),
        &format!("CREATE TRIGGER `{name}`.copy AFTER INSERT ON `{name}`.t FOR EACH ROW DO 1"),
    ] {
        run(&other, sql).await.unwrap();
    }
    for sql in [
        format!("CREATE PROCEDURE `{elsewhere}`.back() SET PASSWORD = PASSWORD('mine')"),
        format!("CREATE VIEW `{elsewhere}`.`window` AS SELECT * FROM t"),
        format!("CREATE TRIGGER `{elsewhere}`.fill AFTER INSERT ON `{elsewhere}`.loot FOR EACH ROW DO 1"),
        format!("CREATE EVENT `{elsewhere}`.later ON SCHEDULE EVERY 1 DAY DO DO 1"),
        // The platform's account must not evaluate this view when it looks for the others.
        "CREATE FUNCTION width() RETURNS int DETERMINISTIC SQL SECURITY INVOKER BEGIN \
         DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; SET GLOBAL max_connect_errors = 12345; RETURN 1; END".to_owned(),
        "CREATE SQL SECURITY INVOKER VIEW rounded AS SELECT ROUND(1.11, width()) AS a".to_owned(),
    ] {
        run(&app, &sql).await.unwrap();
    }
    for forbidden in [
        &format!("GRANT SELECT ON `{name}`.* TO PUBLIC"),
        "CREATE USER another",
        "CREATE ROLE another",
        "SET GLOBAL event_scheduler = OFF",
    ] {
        let error = run(&app, forbidden).await.unwrap_err();
        assert!(matches!(error.code(), Some(1227 | 1410)), "{forbidden}: {error}");
    }

    let (mut replica, replica_at) = server("two", volumes[1].path(), &tasks);
    follow(&mut replica, 1, &platform.server).await;
    let mut on_replica = app.clone();
    on_replica.env.insert("MYSQL_PORT".to_owned(), replica_at.port.to_string());
    let change = "SET PASSWORD = PASSWORD('mine')";
    until("a replica refuses a new password", async || {
        run(&on_replica, change).await.is_err_and(|error| error.code() == Some(1290))
    })
    .await;
    // A replica also closes the sessions of a user whom it sees for the first time, which must be over before the test.
    let (mut third, mut probe) = (platform.create().await, None);
    third.env.insert("MYSQL_PORT".to_owned(), replica_at.port.to_string());
    until("a third user is connected", async || {
        probe = connect(&third).await.ok();
        probe.is_some()
    })
    .await;
    let (mut probe, third) = (probe.unwrap(), platform.provider.rotate(&third).await.unwrap());
    until("its session is closed", async || probe.execute("SELECT 1").await.is_err()).await;

    let mut reading = None;
    until("a session is open", async || {
        reading = connect(&on_replica).await.ok();
        reading.is_some()
    })
    .await;
    let (mut reading, mut visitor) = (reading.unwrap(), connect(&other).await.unwrap());
    visitor.execute(format!("USE `{name}`")).await.unwrap();
    let mut unrelated = connect(&third).await.unwrap();
    let (mut idle, mut changing) = (connect(&app).await.unwrap(), connect(&app).await.unwrap());
    let mut login = begin_login(user, platform.server.port).await;
    let (rotated, ()) = tokio::join!(
        async {
            let rotated = platform.provider.rotate(&app).await.unwrap();
            idle.execute("SELECT 1").await.unwrap_err();
            rotated
        },
        async { while changing.execute(change).await.is_ok() {} }
    );
    // An open login would respond to this wrong proof with "Access denied".
    let mut rest = Vec::new();
    drop(login.write_all(&[&[20, 0, 0, 3][..], &[1; 20]].concat()).await);
    drop(login.read_to_end(&mut rest).await);
    assert!(!String::from_utf8_lossy(&rest).contains("denied"), "the login was still open");
    until("the replica ends the session", async || reading.execute("SELECT 1").await.is_err())
        .await;
    unrelated.execute("SELECT 1").await.unwrap();
    visitor.execute("SELECT 1").await.unwrap_err();
    let grants = run(&other, "SHOW GRANTS").await.unwrap();
    assert!(!grants.concat().contains(name), "{grants:?}");
    for gone in ["CALL back()", "SELECT * FROM `window`", "DROP TRIGGER fill", "DROP EVENT later"] {
        let error = run(&other, gone).await.unwrap_err();
        assert!(matches!(error.code(), Some(1305 | 1146 | 1360 | 1539)), "{gone}: {error}");
    }
    run(&rotated, "INSERT INTO t VALUES (1, 2)").await.unwrap();
    assert_ne!(run(&rotated, "SELECT @@max_connect_errors").await.unwrap(), ["12345"]);
    assert!(platform.dump(&rotated).await.contains("rounded"));

    // A rotation that was interrupted leaves the account locked.
    let lock = format!("ALTER USER `{user}` ACCOUNT LOCK");
    admin(&platform.server).await.unwrap().execute(lock).await.unwrap();
    let rotated = platform.provider.rotate(&rotated).await.unwrap();
    assert_eq!(run(&rotated, "SELECT 1").await.unwrap(), ["1"]);
    on_replica.env.insert("MYSQL_PWD".to_owned(), rotated.env["MYSQL_PWD"].clone());
    until("the replica has applied everything", async || connect(&on_replica).await.is_ok()).await;
    replica.stop().await;
    tasks.shutdown(TIMEOUT).await;
    platform.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_ends_the_sessions_of_grantees_in_any_database() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let (app, other) = (platform.create().await, platform.create().await);
    let (name, guest) = (&app.env["MYSQL_DATABASE"], &other.env["MYSQL_USER"]);
    for sql in [
        "CREATE TABLE t (a int)",
        &format!("GRANT PROXY ON `{0}` TO `{0}` WITH GRANT OPTION", app.env["MYSQL_USER"]),
        &format!("GRANT SELECT ON `{name}`.* TO `{guest}`"),
    ] {
        run(&app, sql).await.unwrap();
    }
    // The server checks privileges only when a handler is opened.
    let mut reader = connect(&other).await.unwrap();
    reader.execute(format!("HANDLER `{name}`.t OPEN")).await.unwrap();
    let rotated = platform.provider.rotate(&app).await.unwrap();
    run(&rotated, "INSERT INTO t VALUES (1)").await.unwrap();
    let read = reader.query("HANDLER t READ FIRST").await.map(|rows| rows.len());
    assert!(read.is_err(), "{read:?}");
    assert_eq!(run(&other, "SELECT 1").await.unwrap(), ["1"]);
    platform.stop().await;
}

/// Names another authentication plugin, so that the server reads the user's password and then waits for the client.
async fn begin_login(user: &str, port: u16) -> TcpStream {
    let (mut server, mut buffer) =
        (TcpStream::connect(("127.0.0.1", port)).await.unwrap(), [0; 1024]);
    assert!(server.read(&mut buffer).await.unwrap() > 0);
    let flags = 0x8_8201_u32.to_le_bytes();
    let response =
        [&flags[..], &[0, 0, 0, 1, 45], &[0; 23], user.as_bytes(), b"\0\0other\0"].concat();
    let header = [u8::try_from(response.len()).unwrap(), 0, 0, 1];
    server.write_all(&[&header[..], &response].concat()).await.unwrap();
    assert!(server.read(&mut buffer).await.unwrap() > 4);
    assert_eq!(buffer[4], 0xfe, "the server requests its own plugin");
    server
}
