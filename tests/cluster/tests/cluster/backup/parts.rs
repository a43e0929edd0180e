//! A team's admin restores single apps, databases, volumes and projects from scheduled backups in a bucket.

mod clones;
mod faults;
mod gate;
mod repository_faults;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_platform, until};
use controller_api::{Release, Restore, StoredBackup};
use harness::hosts::Host;
use kit_backup::age::Identity;
use kit_storage::test_server::{S3Server, program};

use super::accounts::{as_user, stdout};
use super::{ROWS, SUM};
use crate::archives::{save_image, wait_for_page};
use crate::database_backups::wait_for_restore_drill;

const APP: &str = "shop";
const FILE: &str = "/data/upload";

const DOCKERFILE: &str = "FROM scratch\nCOPY test-apps /bin/\nENTRYPOINT [\"/bin/test-apps\"]\n";
const PROJECT: &str = r#"
services:
  web:
    build: .
    command: webapp
    environment:
      PORT: 8000
      DATABASE_URL: postgres://notes:secret@db:5432/notes
    ports: ["8000:8000"]
    volumes: [files:/data]
  db:
    image: postgres:17
    environment: {POSTGRES_USER: notes, POSTGRES_PASSWORD: secret}
volumes:
  files:
"#;

/// A user whose only role is `admin` on one team.
struct TeamAdmin<'a> {
    platform: &'a Platform,
    home: PathBuf,
}

impl<'a> TeamAdmin<'a> {
    /// Creates the team and the user.
    fn create(platform: &'a Platform, team: &str) -> anyhow::Result<Self> {
        platform.flynn(&["team", "create", team])?;
        let email = format!("{team}@example.com");
        let link =
            platform.flynn(&["user", "invite", &email, "--team", team, "--role", "admin"])?;
        let admin = Self::existing(platform, team);
        fs::create_dir(&admin.home)?;
        let password = admin.home.join("password");
        fs::write(&password, "a password that is long enough\n")?;
        let mut login =
            as_user(platform, &admin.home, &["login", "--password-stdin", link.trim()])?;
        stdout(login.stdin(File::open(password)?))?;
        Ok(admin)
    }

    fn existing(platform: &'a Platform, team: &str) -> Self {
        Self { platform, home: platform.home().join(team) }
    }

    /// Runs `flynn`, and returns its trimmed stdout.
    fn flynn(&self, args: &[&str]) -> anyhow::Result<String> {
        let output = stdout(&mut as_user(self.platform, &self.home, args)?);
        Ok(output.with_context(|| format!("flynn {args:?}"))?.trim().to_owned())
    }

    /// The same for words that are separated by spaces.
    fn run(&self, words: &str) -> anyhow::Result<String> {
        self.flynn(&Vec::from_iter(words.split(' ')))
    }

    /// Returns the error of a command that must fail.
    fn fails(&self, words: &str) -> anyhow::Result<String> {
        let error = self.run(words).err().with_context(|| format!("flynn {words} succeeded"))?;
        Ok(error.root_cause().to_string())
    }

    /// Runs a restore, which must succeed.
    #[expect(clippy::print_stdout, reason = "the log explains a later failure")]
    fn restore(&self, words: &str) -> anyhow::Result<Restore> {
        let restore: Restore = serde_json::from_str(&self.run(&format!("{words} --json"))?)?;
        println!("flynn {words}: {:#?}", restore.messages);
        Ok(restore)
    }

    fn sql(&self, app: &str, text: &str) -> anyhow::Result<String> {
        self.flynn(&["-a", app, "pg", "psql", "--", "-At", "-c", text])
    }

    /// Runs `test-apps` with these words in the app's job.
    fn exec(&self, app: &str, words: &str) -> anyhow::Result<String> {
        self.run(&format!("-a {app} exec web -- /bin/test-apps {words}"))
    }

    fn read_file(&self, app: &str) -> anyhow::Result<String> {
        self.exec(app, &format!("read {FILE}"))
    }

    fn write_file(&self, app: &str, word: &str) -> anyhow::Result<()> {
        self.exec(app, &format!("write {FILE} {word}")).map(drop)
    }

    /// The number of entries that a command lists.
    fn count(&self, words: &str) -> anyhow::Result<usize> {
        let listed = self.run(&format!("{words} --json"))?;
        Ok(serde_json::from_str::<Vec<serde_json::Value>>(&listed)?.len())
    }

    /// Deploys an app with databases of these providers, and with [`FILE`] in a volume.
    async fn create_app(&self, app: &str, providers: &[&str]) -> anyhow::Result<()> {
        let image = self.home.join("image.tar");
        save_image(&image)?;
        self.flynn(&["create", "--remote", "", app])?;
        for provider in providers {
            self.run(&format!("-a {app} resource add {provider}"))?;
        }
        let image = format!("docker-archive:{}", image.display());
        self.flynn(&["-a", app, "deploy", "--image", &image])?;
        self.run(&format!("-a {app} volume add web:/data"))?;
        wait_for_page(self.platform, app).await?;
        self.write_file(app, "saved")
    }

    /// Deploys the project `notes`, with [`FILE`] in a volume and a table in a managed database.
    fn create_project(&self) -> anyhow::Result<()> {
        let directory = self.home.join("notes");
        fs::create_dir(&directory)?;
        fs::copy(cluster_tests::binaries()?.join("test-apps"), directory.join("test-apps"))?;
        fs::write(directory.join("Dockerfile"), DOCKERFILE)?;
        let file = directory.join("compose.yaml");
        fs::write(&file, PROJECT)?;
        let file = file.to_string_lossy();
        self.flynn(&["compose", "-p", "notes", "-f", &file, "up", "--managed", "db", "--yes"])?;
        self.sql("notes-db", ROWS)?;
        self.write_file("notes-web", "noted")
    }
}

/// Starts an S3 server, by default in the platform's network, and sets a schedule with these options that never becomes
/// due. `None` without that program.
async fn schedule_backups(
    platform: &Platform,
    store: Option<&Host>,
    options: &[&str],
) -> anyhow::Result<Option<S3Server>> {
    let Some(program) = program("restores of single apps") else { return Ok(None) };
    let (command, ip) = match store {
        Some(host) => (host.command(program), host.ip),
        None => (Command::new(program), platform.node.host.ip),
    };
    let s3 = S3Server::start(command, ip.into(), "backups").await;
    let mut set = platform.flynn_command(&["cluster", "backup", "schedule"])?;
    set.args(["--to", "s3://backups/flynn", "--cron", "0 0 29 2 *"]).args(options);
    platform.node.success(set.envs(s3.variables()))?;
    Ok(Some(s3))
}

fn back_up(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["cluster", "backup", "schedule", "run"]).map(drop)
}

#[test]
fn a_team_admin_restores_a_table_a_file_and_a_project() {
    on_platform("parts1", async |platform| {
        let Some(_s3) = schedule_backups(&platform, None, &[]).await? else { return Ok(()) };
        let red = TeamAdmin::create(&platform, "red")?;
        let blue = TeamAdmin::create(&platform, "blue")?;
        for (admin, app) in [(&red, APP), (&blue, "other")] {
            admin.create_app(app, &["postgres"]).await?;
            admin.sql(app, ROWS)?;
        }
        red.create_project()?;
        let sum = red.sql(APP, SUM)?;
        ensure!(sum.starts_with("50000|"), "{sum}");
        back_up(&platform)?;

        blue.sql("other", "DELETE FROM rows WHERE n > 1")?;
        blue.write_file("other", "later")?;
        let other = || {
            // The job of a console is listed until the scheduler has reported its exit.
            let jobs = blue.run("-a other ps -q -t web")?;
            anyhow::Ok([jobs, blue.sql("other", SUM)?, blue.read_file("other")?])
        };
        let untouched = other()?;
        red.sql(APP, "DROP TABLE rows")?;
        red.run("compose -p notes down --volumes --yes")?;

        refuses_another_team(&blue)?;
        restores_a_table(&red, &sum).await.context("a dropped table")?;
        restores_a_file(&red).await.context("a deleted file")?;
        restores_a_project(&red, &sum).await.context("a deleted project")?;
        let now = other()?;
        ensure!(now == untouched, "another app has changed from {untouched:?} to {now:?}");
        ensure!(blue.count("backup restores")? == 0 && blue.count("apps")? == 1);
        Ok(())
    });
}

#[test]
fn a_replaced_database_keeps_its_role_settings_and_its_history() {
    const SETTINGS: &str = "CREATE SCHEMA \"a, b\"; CREATE TABLE \"a, b\".notes AS SELECT 1; \
        ALTER ROLE CURRENT_USER SET search_path = \"a, b\", public; \
        ALTER ROLE CURRENT_USER SET statement_timeout = '20min'; \
        ALTER ROLE CURRENT_USER SET application_name = 'it''s $1'";
    const SHOW: &str = "SELECT current_setting('search_path'), current_setting('statement_timeout'), \
        cardinality(rolconfig) FROM pg_roles WHERE rolname = current_user";
    on_platform("parts4", async |platform| {
        let Some(_s3) = schedule_backups(&platform, None, &[]).await? else { return Ok(()) };
        let red = TeamAdmin::create(&platform, "red")?;
        red.create_app(APP, &["postgres --dedicated --locale sv_SE.UTF-8"]).await?;
        red.sql(APP, SETTINGS)?;
        let settings = red.sql(APP, SHOW)?;
        let directory = platform.node.host.dir.join("pg-backups");
        fs::create_dir(&directory)?;
        platform.flynn(&["pg", "backups", "enable", &directory.to_string_lossy()])?;
        back_up(&platform)?;
        wait_for_restore_drill(&platform).await?;
        red.sql(APP, "INSERT INTO notes VALUES (2)")?;
        let time = red.sql(APP, "SELECT now()")?;
        red.sql(APP, "INSERT INTO notes VALUES (3)")?;

        let former: Release = serde_json::from_str(&red.run("-a shop release show --json")?)?;
        red.restore("-a shop backup restore --replace --only postgres -y")?;
        red.run(&format!("-a shop release delete -y {}", former.id.context("no ID")?))?;
        let restored = red.sql(APP, SHOW)?;
        red.run("create --remote= earlier")?;
        let fork = red.flynn(&["-a", "earlier", "pg", "fork", "--at", &time, APP]);
        ensure!(restored == settings && fork.is_ok(), "{restored} for {settings}; {fork:?}");
        ensure!(red.sql(APP, "TABLE notes")? == "1");
        ensure!(red.sql("earlier", "SELECT count(*) FROM \"a, b\".notes")? == "2");
        ensure!(red.sql("earlier", "SELECT 'z' < 'ä'")? == "t", "the locale was lost");
        Ok(())
    });
}

/// Its admin gets the same responses as for names that do not exist.
fn refuses_another_team(blue: &TeamAdmin<'_>) -> anyhow::Result<()> {
    ensure!(blue.count("-a other backup")? == 1);
    for words in ["-a shop backup", "backup -p notes", "backup deleted"] {
        ensure!(blue.count(words)? == 0, "flynn {words} lists something");
    }
    for (name, words) in [
        (APP, "-a shop backup restore --team blue"),
        (APP, "-a shop backup restore --replace --only postgres -y"),
        ("notes", "backup -p notes restore --team blue"),
    ] {
        let (refusal, unknown) = (blue.fails(words)?, blue.fails(&words.replace(name, "nothing"))?);
        let is_same = refusal == unknown.replace("nothing", name);
        ensure!(is_same && refusal.contains("not found"), "{words}: {refusal}\n{unknown}");
    }
    Ok(())
}

async fn restores_a_table(red: &TeamAdmin<'_>, sum: &str) -> anyhow::Result<()> {
    let backups: Vec<StoredBackup> = serde_json::from_str(&red.run("-a shop backup --json")?)?;
    let [backup] = &backups[..] else { anyhow::bail!("{backups:?}") };
    ensure!(backup.is_complete && !backup.is_encrypted && !backup.is_deleted, "{backup:?}");
    let command = format!("-a shop backup restore --from {} --only postgres", backup.time);

    let copy = red.restore(&command)?.target;
    ensure!(copy == "shop-restored" && red.sql(&copy, SUM)? == sum, "{copy}");
    ensure!(red.sql(APP, SUM).is_err(), "a copy has changed the original");

    red.write_file(APP, "later")?;
    red.restore(&format!("{command} --replace -y"))?;
    wait_for_page(red.platform, APP).await?;
    ensure!(red.sql(APP, SUM)? == sum && red.read_file(APP)? == "later");
    // The job has the new database's URL, and the replaced database is kept.
    let url = red.run("-a shop env get DATABASE_URL")?;
    ensure!(red.exec(APP, "read /proc/self/environ")?.contains(&url));
    ensure!(red.count("-a shop resource")? == 1);
    // The list also has the database of the deleted project.
    let removed = red.run("resource removed postgres")?;
    ensure!(removed.lines().filter(|line| line.contains(APP)).count() == 1, "{removed}");
    Ok(())
}

async fn restores_a_file(red: &TeamAdmin<'_>) -> anyhow::Result<()> {
    red.sql(APP, "CREATE TABLE later AS SELECT 1 AS n")?;
    red.exec(APP, &format!("remove {FILE}"))?;
    ensure!(red.read_file(APP).is_err());
    red.restore("-a shop backup restore --replace --only web:/data -y")?;
    wait_for_page(red.platform, APP).await?;
    ensure!(red.read_file(APP)? == "saved" && red.sql(APP, "SELECT n FROM later")? == "1");
    ensure!(red.count("-a shop volume removed")? == 1);
    // The files belong to the job's user.
    red.write_file(APP, "again")
}

async fn restores_a_project(red: &TeamAdmin<'_>, sum: &str) -> anyhow::Result<()> {
    ensure!(red.run("backup deleted")?.contains("project"));
    let restore = red.restore("backup -p notes restore")?;
    ensure!(restore.target == "notes", "{restore:?}");
    let url = format!("http://notes-web.{DOMAIN}/");
    until("the project responds", async || red.platform.fetch(&url).is_ok()).await?;
    ensure!(red.read_file("notes-web")? == "noted" && red.sql("notes-db", SUM)? == sum);
    ensure!(red.exec("notes-web", "dial db:5432")? == "db:5432 open");
    let database = red.run("-a notes-db env get PGDATABASE")?;
    ensure!(red.exec("notes-web", "read /proc/self/environ")?.contains(&database), "{database}");
    // It is a project again.
    red.run("compose -p notes down --yes").map(drop)
}

/// For each engine: the console's words, and its last arguments that write, read and delete a value.
const ENGINES: [(&str, [&[&str]; 3]); 3] = [
    (
        "mysql console -- -NB -e",
        [&["CREATE TABLE t AS SELECT 'saved' AS name"], &["SELECT name FROM t"], &["DROP TABLE t"]],
    ),
    (
        "mongodb mongo -- --eval",
        [&["db.t.insertOne({name: 'saved'})"], &["db.t.findOne().name"], &["db.t.drop()"]],
    ),
    ("redis redis-cli --", [&["SET", "name", "saved"], &["GET", "name"], &["DEL", "name"]]),
];

/// The backup is encrypted, and the cluster has a key for it.
#[test]
fn databases_of_all_engines_and_a_deleted_app_are_restored() {
    on_platform("parts2", async |platform| {
        let recipient = Identity::generate().recipient().to_string();
        let Some(_s3) = schedule_backups(&platform, None, &["--encrypt-to", &recipient]).await?
        else {
            return Ok(());
        };
        let red = TeamAdmin::create(&platform, "red")?;
        red.create_app(APP, &["mysql", "mongodb", "redis"]).await?;
        let in_each = |index: usize| {
            ENGINES.map(|(console, arguments)| {
                let console = Vec::from_iter(console.split(' '));
                red.flynn(&[&["-a", APP][..], &console[..], arguments[index]].concat())
            })
        };
        let has_value =
            |read: &anyhow::Result<String>| read.as_ref().is_ok_and(|it| it.contains("saved"));
        in_each(0).into_iter().try_for_each(|written| written.map(drop))?;
        back_up(&platform)?;
        in_each(2).into_iter().try_for_each(|deleted| deleted.map(drop))?;
        ensure!(!in_each(1).iter().any(has_value));

        red.restore("-a shop backup restore --replace --only mysql,mongodb,redis -y")?;
        let read = in_each(1);
        ensure!(read.iter().all(has_value), "after --replace: {read:?}");

        red.run("-a shop delete -y")?;
        let restore = red.restore("-a shop backup restore")?;
        ensure!(restore.target == APP, "{restore:?}");
        wait_for_page(&platform, APP).await?;
        let read = in_each(1);
        ensure!(read.iter().all(has_value), "after the deletion: {read:?}");
        ensure!(red.read_file(APP)? == "saved");
        Ok(())
    });
}
