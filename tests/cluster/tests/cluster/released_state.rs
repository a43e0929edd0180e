//! The current programs open the state, backups and exports of earlier releases.

mod of_5ead6789;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use cluster_tests::{
    DOMAIN, Platform, on_platform, on_released_platform, on_restored_cluster, until,
};

use crate::dashboard;
use crate::examples::{Example, configure_git};
use crate::update::update;

/// The start of the job network's addresses: up to 0d0a3d3, and later.
const OLD_JOB_NETWORK: &str = "100.100.";
const JOB_NETWORK: &str = "10.57.";
/// The variable `GREETING` of the app `shop`.
const SECRET: &str = "it's kept";
/// The readable variables of the app `shop` of 1e8f4147: its own, a shared one and a reference.
const READABLE: [&str; 3] =
    ["GREETING=it's kept", "SMTP_URL=smtp://mail.example.com", "BANNER=it's kept!"];
/// Its write-only variables: its own and a shared one.
const WRITE_ONLY: [&str; 2] = ["API_KEY=own hidden value", "TOKEN=shared hidden value"];
/// The login for the route of the app `shop` of ee235db6.
const ROUTE_LOGIN: &str = "ann:1d034038adb3691ea25ce400a4e511eb";
/// The URLs of that app's read-only logins, as ee235db6 printed them.
const POSTGRES_READER: &str = "postgres://fd45087e38cde1678c024da5ec595c99_read:d57e2bda712ae352d07729c5d2c84341\
    @leader.db-2620d87cee5c986ffa0e0724406026ea.discoverd:5432/040033eab99c8e53c18f46b887bf146e";
const MYSQL_READER: &str = "mysql://46fe1372f930dd8edaf7d5bc57110a07_read:6d199aa31726746d539b11cad039bc18\
    @leader.db-d7b42c3dd924984fea2e058197df045c.discoverd:3306/98b92cf2362772992c590cfad30a4ff3";

/// A file of `tests/data`.
fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../data").join(name)
}

#[test]
fn a_platform_of_97236ce_starts_and_is_updated() {
    start_and_update("97236ce/platform.tar.xz", false);
}

#[test]
fn a_platform_of_0d0a3d3_starts_and_is_updated() {
    start_and_update("0d0a3d3/platform.tar.xz", true);
}

#[test]
fn a_platform_of_65511c8a_is_updated_and_recovers_its_locked_database() {
    on_released_platform(&data("65511c8a/platform.tar.xz"), async |platform| {
        until_controller(&platform).await?;
        let dump = || platform.sql("controller", "\\! pg_dump --data-only");
        ensure!(dump()?.contains(SECRET), "the old version has stored the secret as clear text");
        update(&platform, &["--restart-database"])?;
        until_encrypted(&platform).await?;
        let dump = dump()?;
        ensure!(dump.contains("COPY public.releases") && !dump.contains(SECRET));
        check_fixture_apps(&platform, JOB_NETWORK).await?;
        check_stored_data(&platform, "store-data").await?;
        let count = ["-a", "locked", "mysql", "console", "--", "-NBe", "SELECT count(*) FROM team"];
        until_output(&platform, &count, "1").await?;
        platform.flynn(&["-a", "locked", "mysql", "reset", "-y"])?;
        push_site(&platform).await.map(drop)
    });
}

#[test]
fn a_backup_and_an_export_of_65511c8a_restore_with_a_stale_trigger_and_a_resized_volume() {
    let (backup, export) = (data("65511c8a/backup.tar"), data("65511c8a/export.tar"));
    on_restored_cluster("lastbackup", 1, &backup.to_string_lossy(), async |cluster| {
        let platform = &cluster.platform;
        ensure!(platform.bootstrap_output.contains("stale"), "{}", platform.bootstrap_output);
        check_fixture_apps(platform, JOB_NETWORK).await?;
        platform.flynn(&[
            "-a",
            "store-data",
            "consent",
            "add",
            "incomplete-restore",
            "imported",
        ])?;
        platform.flynn(&["import", "--name", "imported", "--file", &export.to_string_lossy()])?;
        for app in ["store-data", "imported"] {
            check_stored_data(platform, app).await?;
            let script = "print(db.orders.findOne().comment)";
            let print = ["-a", app, "mongodb", "mongo", "--", "--eval", script];
            until_output(platform, &print, "kept").await?;
        }
        Ok(())
    });
}

#[test]
fn a_platform_of_1e8f4147_starts_and_is_updated() {
    on_released_platform(&data("1e8f4147/platform.tar.xz"), async |platform| {
        until_controller(&platform).await?;
        update(&platform, &["--restart-database"])?;
        check_secrets_and_project(&platform).await
    });
}

#[test]
fn a_backup_and_an_export_of_1e8f4147_restore() {
    let (backup, export) = (data("1e8f4147/backup.tar"), data("1e8f4147/export.tar"));
    on_restored_cluster("keysbackup", 1, &backup.to_string_lossy(), async |cluster| {
        let platform = &cluster.platform;
        check_secrets_and_project(platform).await?;
        project_keeps_its_data(platform)?;
        platform.flynn(&["import", "--name", "imported", "--file", &export.to_string_lossy()])?;
        // An export leaves out write-only variables.
        check_shop(platform, "imported", &READABLE).await
    });
}

#[test]
fn a_platform_of_ee235db6_is_updated_and_keeps_its_logins() {
    on_released_platform(&data("ee235db6/platform.tar.xz"), async |platform| {
        until_controller(&platform).await?;
        update(&platform, &["--restart-database"])?;
        check_protected_shop(&platform, "shop").await?;
        check_project(&platform).await?;
        check_read_only_logins(&platform).await
    });
}

#[test]
fn a_backup_and_an_export_of_ee235db6_restore_with_their_logins() {
    let backup = data("ee235db6/backup.tar");
    let export = data("ee235db6/export.tar");
    on_restored_cluster("teambackup", 1, &backup.to_string_lossy(), async |cluster| {
        let platform = &cluster.platform;
        check_protected_shop(platform, "shop").await?;
        check_project(platform).await?;
        check_read_only_logins(platform).await?;
        let export = export.to_string_lossy();
        platform.flynn(&["import", "--name", "imported", "--team", "sales", "--file", &export])?;
        check_protected_shop(platform, "imported").await
    });
}

#[test]
fn a_backup_of_0d0a3d3_restores_with_a_row_that_violates_its_check() {
    let backup = data("0d0a3d3/backup.tar");
    on_restored_cluster("oldbackup", 1, &backup.to_string_lossy(), async |cluster| {
        let platform = &cluster.platform;
        ensure!(platform.sql("shop", "SELECT count(*) FROM offers")? == "1");
        for warning in ["restored as NOT VALID", "volume web:/data of app site was not restored"] {
            ensure!(platform.bootstrap_output.contains(warning), "{}", platform.bootstrap_output);
        }
        check_fixture_apps(platform, OLD_JOB_NETWORK).await?;
        dashboard::responds(platform).await?;
        dashboard::create_first_admin(platform, &platform.bootstrap_output)?;
        push_site(platform).await.map(drop)
    });
}

#[test]
fn an_export_of_0d0a3d3_is_imported() {
    on_platform("oldexport", async |platform| {
        let export = data("0d0a3d3/export.tar");
        platform.flynn(&["import", "--name", "oldshop", "--file", &export.to_string_lossy()])?;
        let counts = "SELECT count(*), (SELECT count(*) FROM offers) FROM orders";
        ensure!(platform.sql("oldshop", counts)? == "1000|1");
        until_page(&platform, "oldshop", "Hello from Flynn").await?;
        platform.flynn(&["-a", "oldshop", "delete", "-y"]).map(drop)
    });
}

/// `script/test-update` names the client of 0.6.0.
#[test]
fn a_released_client_imports_the_exports_of_all_versions() {
    let client = std::env::var_os("FLYNN_TEST_CLIENT").expect("run script/test-update");
    on_platform("oldclient", async |platform| {
        let copy = platform.home().join("released-flynn");
        std::fs::copy(&client, &copy)?;
        let import = |name: &str, file: &Path| {
            let mut command = platform.node.host.command(&copy);
            command.env("HOME", platform.home()).env("FLYNNRC", platform.home().join("flynnrc"));
            platform.node.success(command.args(["import", "--name", name, "--file"]).arg(file))
        };
        import("second", &data("0d0a3d3/export.tar"))?;
        ensure!(platform.sql("second", "SELECT count(*) FROM orders")? == "1000");
        until_page(&platform, "second", "Hello from Flynn").await?;
        import("fourth", &data("1e8f4147/export.tar"))?;
        check_shop(&platform, "fourth", &READABLE).await?;
        import("fifth", &data("ee235db6/export.tar"))?;
        check_shop_data(&platform, "fifth").await?;
        import("sixth", &data("5ead6789/export.tar"))?;
        check_shop(&platform, "sixth", &of_5ead6789::VARIABLES).await?;

        let export = platform.home().join("current.tar");
        platform.flynn(&["-a", "fourth", "export", "--file", &export.to_string_lossy()])?;
        import("current", &export)?;
        check_shop(&platform, "current", &READABLE).await
    });
}

fn start_and_update(archive: &str, rotates_key: bool) {
    on_released_platform(&data(archive), async |platform| {
        until_controller(&platform).await?;
        check_fixture_apps(&platform, OLD_JOB_NETWORK).await?;
        // Its releases store no plan. The update finds the same work with the bootstrap's record and without it.
        let with_record = update(&platform, &["--check"])?;
        std::fs::remove_file(platform.node.data_dir().join("bootstrap.json"))?;
        let without = update(&platform, &["--check"])?;
        ensure!(with_record == without, "{with_record}\n{without}");
        update(&platform, &["--restart-database"])?;
        let credential = platform.node.client.credential().await?;
        ensure!(credential.required, "the update has left the host credential optional");
        check_fixture_apps(&platform, OLD_JOB_NETWORK).await?;
        dashboard::responds(&platform).await?;
        dashboard::is_confined(&platform, "site").await?;
        let limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = current_user";
        for (app, connections) in [("controller", "-1"), ("blobstore", "-1"), ("shop", "100")] {
            ensure!(platform.sql(app, limit)? == connections, "the connection limit of {app}");
        }
        let site = push_site(&platform).await?;
        // Each of these stages needs a cluster without an admin, and creates one.
        if rotates_key {
            crate::cluster_key::rotate_disable_and_restore(&platform, &site).await
        } else {
            dashboard::create_first_admin(&platform, &platform.flynn(&["dashboard", "--setup"])?)
        }
    });
}

async fn push_site(platform: &Platform) -> anyhow::Result<Example> {
    configure_git(platform)?;
    let site = Example::clone_app(platform, "site")?;
    std::fs::write(site.dir().join("index.html"), "after the update")?;
    site.git(platform, &["commit", "-q", "-a", "-m", "next"])?;
    site.git(platform, &["push", "flynn", "master"])?;
    site.until_page(platform, "after the update").await?;
    Ok(site)
}

async fn until_page(platform: &Platform, name: &str, text: &str) -> anyhow::Result<()> {
    let page = || platform.fetch(&format!("http://{name}.{DOMAIN}/"));
    let shown = until(name, async || page().is_ok_and(|page| page.contains(text))).await;
    shown.with_context(|| format!("{:?}\n{}", page(), platform.node.log()))
}

pub(crate) async fn until_encrypted(platform: &Platform) -> anyhow::Result<()> {
    let status = || platform.flynn(&["cluster", "encryption"]);
    let is_on = async || status().is_ok_and(|status| status.contains("Encryption: on\n"));
    until("the secrets are encrypted", is_on).await.with_context(|| format!("{:?}", status()))
}

async fn until_controller(platform: &Platform) -> anyhow::Result<()> {
    let apps = || platform.flynn(&["apps"]);
    let listed = until("the controller responds", async || apps().is_ok()).await;
    listed.with_context(|| format!("{:?}", apps()))
}

/// Waits until the last line of the command's output is `expected`.
async fn until_output(platform: &Platform, args: &[&str], expected: &str) -> anyhow::Result<()> {
    let is_expected = |output: String| output.lines().next_back() == Some(expected);
    let shown = until(expected, async || platform.flynn(args).is_ok_and(is_expected)).await;
    shown.with_context(|| format!("{args:?}: {:?}", platform.flynn(args)))
}

/// The MySQL and Redis databases and the volume of the app `store-data` of 65511c8a.
async fn check_stored_data(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let sum = "cd /data && cat x* | awk '{ sum += $1 } END { print NR, sum }'";
    for (args, expected) in [
        (&["mysql", "console", "--", "-NBe", "SELECT comment FROM orders"][..], "kept"),
        (&["redis", "redis-cli", "--", "GET", "key"], "kept"),
        (&["exec", "web", "--", "sh", "-c", sum], "45000 1012522500"),
    ] {
        until_output(platform, &[&["-a", app], args].concat(), expected).await?;
    }
    Ok(())
}

async fn check_fixture_apps(platform: &Platform, network: &str) -> anyhow::Result<()> {
    until_page(platform, "site", "This page is a file.").await?;
    until_page(platform, "store", "Hello from Flynn").await?;
    ensure!(platform.sql("shop", "SELECT count(*), sum(n) FROM orders")? == "1000|500500");
    ensure!(platform.flynn(&["-a", "shop", "env", "get", "GREETING"])? == "it's kept\n");
    let releases = platform.flynn(&["-a", "shop", "release", "-q"])?;
    ensure!(releases.lines().count() == 3, "{releases}");
    let third = platform.flynn(&["-a", "shop", "release", "show", "v3"])?;
    ensure!(releases.lines().next().is_some_and(|newest| third.contains(newest)), "{third}");
    let subnet = platform.node.client.status().await?.network.context("no network")?.subnet;
    ensure!(subnet.starts_with(network), "the job network changed: {subnet}");
    Ok(())
}

/// The apps, the team's variables and the compose project of 1e8f4147.
async fn check_secrets_and_project(platform: &Platform) -> anyhow::Result<()> {
    until_encrypted(platform).await?;
    let shared = platform.flynn(&["env", "shared", "--team", "sales", "get", "SMTP_URL"])?;
    ensure!(shared == "smtp://mail.example.com\n", "{shared}");
    // The new job gets its variables from the controller, not from the host's record of an earlier job.
    platform.flynn(&["-a", "shop", "env", "set", "--shared", "COPY=SENTRY_TOKEN"])?;
    let variables = [&READABLE[..], &WRITE_ONLY, &["COPY=shared hidden value"]].concat();
    check_shop(platform, "shop", &variables).await?;
    let listed = platform.flynn(&["-a", "shop", "env"])?;
    ensure!(listed.contains("API_KEY=") && !listed.contains("hidden value"), "{listed}");
    let dump = platform.sql("controller", "\\! pg_dump --data-only")?;
    ensure!(dump.contains("COPY public.releases"), "the dump has no releases");
    // 1e8f4147 has stored references and the entrypoints of images as plaintext.
    let added = ["reference:BANNER", "\"entrypoints\""];
    for secret in
        [SECRET, "hidden value", "mail.example.com", "project secret"].iter().chain(&added)
    {
        ensure!(!dump.contains(secret), "{secret:?} is stored as plaintext");
    }
    check_project(platform).await
}

/// The compose project of 1e8f4147 and later releases, with both revisions.
async fn check_project(platform: &Platform) -> anyhow::Result<()> {
    until_file(platform, "stack-web", "/etc/app.conf", "second revision\n").await?;
    platform.flynn(&["compose", "-p", "stack", "rollback", "--yes"])?;
    check_project_data(platform, "first revision\n").await
}

async fn check_project_data(platform: &Platform, config: &str) -> anyhow::Result<()> {
    until_file(platform, "stack-web", "/etc/app.conf", config).await?;
    until_file(platform, "stack-web", "/uploads/note", "from the project\n").await?;
    until_variables(platform, "stack-web", &["PASSWORD=project secret"]).await
}

/// The project of 1e8f4147 gets another image and a writable directory.
fn project_keeps_its_data(platform: &Platform) -> anyhow::Result<()> {
    const PROJECT: &str = "
services:
  web:
    build: .
    command: webapp
    restart: always
    environment: {PORT: 8080, PASSWORD: project secret}
    ports: ['8080:8080']
    volumes: ['uploads:/uploads', './conf:/conf']
volumes: {uploads: {}}";
    configure_git(platform)?;
    let source = Example::with_app_name(platform, "dockerfile", "source")?;
    let path = |name: &str| source.dir().join(name);
    std::fs::copy(cluster_tests::binaries()?.join("test-apps"), path("test-apps"))?;
    std::fs::create_dir(path("conf"))?;
    for (name, text) in [
        ("Dockerfile", crate::compose::DOCKERFILE),
        (".dockerignore", "*\n!test-apps\n"),
        ("compose.yaml", PROJECT),
        ("conf/app.conf", "third revision"),
    ] {
        std::fs::write(path(name), text)?;
    }
    source.flynn(platform, &["compose", "-p", "stack", "up", "--yes"])?;
    for (file, text) in
        [("/uploads/note", "from the project"), ("/conf/app.conf", "third revision")]
    {
        let read = ["-a", "stack-web", "exec", "web", "--", "/bin/test-apps", "read", file];
        ensure!(platform.flynn(&read)?.contains(text), "{file}");
    }
    Ok(())
}

/// The variables, rows and files of the app `shop` of 1e8f4147 or 5ead6789, or of a copy.
async fn check_shop(platform: &Platform, app: &str, variables: &[&str]) -> anyhow::Result<()> {
    until_variables(platform, app, variables).await?;
    let numbers: Vec<_> = (1..=1000).map(|number| number.to_string()).collect();
    let numbers = numbers.join("\n");
    let rows = platform.sql(app, "SELECT n FROM orders ORDER BY n")?;
    ensure!(rows == numbers, "the rows of {app}: {rows}");
    until_file(platform, app, "/data/numbers", &format!("{numbers}\n")).await?;
    until_file(platform, app, "/data/notes/first", "kept\n").await
}

/// The route, variable, files and rows of the app `shop` of ee235db6, or of a copy.
async fn check_protected_shop(platform: &Platform, app: &str) -> anyhow::Result<()> {
    check_shop_data(platform, app).await?;

    // The password is requested only after a redirect to HTTPS.
    let mut curl = platform.node.host.command("curl");
    curl.args(["-sS", "--location", "--insecure", "--max-time", "30"]);
    curl.args(["--connect-to", "::127.0.0.1:", "--output", "/dev/null"]);
    curl.args(["--write-out", "%{num_redirects} %{http_code}"]);
    let output = curl.arg(format!("http://{app}.{DOMAIN}/data/notes/first")).output()?;
    ensure!(output.stdout == b"1 401", "{app} without a password: {output:?}");
    Ok(())
}

async fn check_shop_data(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let with_login = format!("{ROUTE_LOGIN}@{app}");
    let numbers: Vec<_> = (1..=1000).map(|number| format!("{number}\n")).collect();
    until_variables(platform, &with_login, &["GREETING=it's kept"]).await?;
    until_file(platform, &with_login, "/data/numbers", &numbers.concat()).await?;
    until_file(platform, &with_login, "/data/notes/first", "kept\n").await?;
    let sum = ["-a", app, "pg", "psql", "--", "-Atc", "SELECT count(*), sum(n) FROM orders"];
    until_output(platform, &sum, "1000|500500").await?;
    let note = ["-a", app, "mysql", "console", "--", "-NBe", "SELECT text FROM notes"];
    until_output(platform, &note, "kept").await
}

/// The read-only logins of ee235db6 keep their URLs until they are removed, and do not get them back.
async fn check_read_only_logins(platform: &Platform) -> anyhow::Result<()> {
    let (user, rest) = MYSQL_READER["mysql://".len()..].split_once(':').context("no user")?;
    let (password, _) = rest.split_once('@').context("no password")?;
    let user = format!("--user={user}");
    let password = format!("--password={password}");
    let psql = ["psql", "--", "-d", POSTGRES_READER, "-Atc", "SELECT count(*) FROM orders"];
    let mysql = ["console", "--", &user, &password, "-NBe", "SELECT text FROM notes"];
    for (engine, url, query, expected, refusal) in [
        ("pg", POSTGRES_READER, psql, "1000", "password authentication failed"),
        ("mysql", MYSQL_READER, mysql, "kept", "Access denied"),
    ] {
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", "shop", engine], args].concat());
        let printed = flynn(&["url", "--read-only"])?;
        ensure!(printed.trim() == url, "the read-only URL has changed: {printed}");
        let rows = flynn(&query)?;
        ensure!(rows.trim() == expected, "{engine}: {rows}");
        flynn(&["read-only", "remove"])?;
        flynn(&["read-only", "add"])?;
        let result = flynn(&query);
        let is_refused = result.as_ref().is_err_and(|error| error.to_string().contains(refusal));
        ensure!(is_refused, "{engine} with the removed password: {result:?}");
    }
    Ok(())
}

/// A file in a job of the apps of 1e8f4147 and later releases, which serve their file systems. `app` may begin with
/// `USER:PASSWORD@`.
fn fetch_file(platform: &Platform, app: &str, path: &str) -> anyhow::Result<String> {
    platform.fetch(&format!("http://{app}.{DOMAIN}{path}"))
}

async fn until_file(platform: &Platform, app: &str, path: &str, text: &str) -> anyhow::Result<()> {
    let file = || fetch_file(platform, app, path);
    let is_equal = async || file().is_ok_and(|file| file == text);
    let served = until(&format!("{app} serves {path}"), is_equal).await;
    served.with_context(|| format!("{:?}", file()))
}

/// Waits until the app's job has all these variables, given as `NAME=VALUE`.
async fn until_variables(platform: &Platform, app: &str, wanted: &[&str]) -> anyhow::Result<()> {
    let environ = || fetch_file(platform, app, "/proc/self/environ");
    let has_all = |all: String| wanted.iter().all(|one| all.split('\0').any(|it| it == *one));
    let set = until(&format!("{app} has {wanted:?}"), async || environ().is_ok_and(has_all)).await;
    set.with_context(|| format!("{:?}", environ()))
}
