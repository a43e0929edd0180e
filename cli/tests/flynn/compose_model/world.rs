//! Runs the steps of the model, and checks after each one:
//!
//! - every URL of every app reaches the database with all acknowledged writes;
//! - an app's volumes, its count and the variables that were set by hand change only if the step has said so;
//! - after `up`, what runs equals the file except for what the plan names, and a second `up` changes nothing;
//! - `stop`, `down`, `start` and `build` affect only their services, and change no release;
//! - `exec` and `cp` reach a job of the service's current release, and `logs` its app's log;
//! - a restore returns to the writes in the backup, and its undo to the writes, volumes and variables before it.

mod jobs;
mod restores;
mod services;

use std::cell::Cell;
use std::collections::BTreeMap;

use axum::routing::post;
use axum::{Json, Router};
use controller_api::{
    ClientError, ComposePlan, Release, Variable, VolumeClaim, references, write_only,
};
use fixture::FakeBackups;
use serde_json::Value;

use self::restores::Restores;
use super::steps::{Kind, Step, Who};
use crate::compose::Setup;
use crate::invocation::CommandOutput;

const SERVICES: [(Who, &str); 2] = [(Who::Web, "web"), (Who::Worker, "worker")];
const ALL: [Who; 3] = [Who::Web, Who::Worker, Who::Plain];
/// Every value that is set by hand contains this.
const HAND: &str = "by-hand";

pub(super) struct Violation {
    pub(super) rule: &'static str,
    pub(super) text: String,
    /// The index of the step.
    pub(super) step: usize,
}

type Result<T = ()> = std::result::Result<T, Violation>;

fn require(holds: bool, rule: &'static str, text: impl FnOnce() -> String) -> Result {
    if holds { Ok(()) } else { Err(Violation { rule, text: text(), step: 0 }) }
}

impl From<ClientError> for Violation {
    fn from(error: ClientError) -> Self {
        Self { rule: "a request fails", text: error.to_string(), step: 0 }
    }
}

/// All sequences share one cluster, in which each has names of its own.
pub(super) struct Runner {
    setup: Setup,
    backups: FakeBackups,
    names: Cell<u32>,
}

impl Runner {
    pub(super) async fn start() -> Self {
        let setup = Setup::start().await;
        let create = async |Json(info): Json<Value>| Json(info);
        setup
            .cluster
            .host
            .extend(Router::new().route("/storage/providers/default/volumes", post(create)));
        setup.cluster.host.extend(jobs::host_routes(&setup.cluster));
        let backups = FakeBackups::start(&setup.cluster).await;
        Self { setup, backups, names: Cell::new(0) }
    }

    fn unique(&self, prefix: &str) -> String {
        self.names.set(self.names.get() + 1);
        format!("{prefix}{}", self.names.get())
    }

    pub(super) async fn run(&self, steps: &[Step]) -> Result {
        let mut world = World {
            runner: self,
            project: self.unique("shop"),
            plain: self.unique("plain"),
            file: BTreeMap::from(
                ["VERSION", "SECRET", "VOLUME"].map(|key| (key, "first".to_owned())),
            ),
            data: Default::default(),
            replaced: Default::default(),
            restores: Default::default(),
        };
        let result = Box::pin(world.run(steps)).await;
        for words in [
            format!("compose -p {} down -v -y", world.project),
            format!("-a {} delete -y", world.plain),
        ] {
            self.setup.user.flynn(&words).await;
        }
        result
    }
}

/// What must not change unannounced, such as `variable SECRET`, `mount /data` and `count`, with their values.
type Facts = BTreeMap<(Who, String), String>;

/// The facts that a step may change: their apps, and the beginning of their names.
type Announced = Vec<(Who, String)>;

struct World<'a> {
    runner: &'a Runner,
    project: String,
    plain: String,
    /// The parts of the compose file that change.
    file: BTreeMap<&'static str, String>,
    /// The acknowledged writes of the project and of the plain app.
    data: [Vec<u8>; 2],
    /// Likewise the IDs of the databases after and before the last fork.
    replaced: [Option<(String, String)>; 2],
    restores: [Restores; 2],
}

/// The index in `World::data`.
fn side(who: Who) -> usize {
    usize::from(who == Who::Plain)
}

fn of_services(name: &str) -> Announced {
    SERVICES.map(|(who, _)| (who, name.to_owned())).into()
}

impl World<'_> {
    async fn run(&mut self, steps: &[Step]) -> Result {
        self.runner.setup.cluster.app(&self.plain).await;
        self.on(Who::Plain, "resource add mysql").await?;
        self.on(Who::Plain, "volume add --name data web:/data").await?;
        self.up("").await?;
        self.check_data().await?;
        let mut facts = self.facts().await?;
        for (index, step) in steps.iter().enumerate() {
            let service = SERVICES[index % SERVICES.len()];
            let checked = Box::pin(self.check_step(*step, &facts, service)).await;
            facts = checked.map_err(|violation| Violation { step: index, ..violation })?;
        }
        Ok(())
    }

    /// To save time, the commands for jobs are checked on one `service`.
    async fn check_step(
        &mut self,
        step: Step,
        before: &Facts,
        service: (Who, &str),
    ) -> Result<Facts> {
        let announced = Box::pin(self.take(step)).await?;
        let after = self.facts().await?;
        for key in before.keys().chain(after.keys()) {
            let (who, name) = key;
            let is_announced =
                announced.iter().any(|(app, start)| app == who && name.starts_with(start));
            let (old, new) = (before.get(key), after.get(key));
            require(old == new || is_announced, "a change is not announced", || {
                format!("{key:?}: {old:?} became {new:?}")
            })?;
        }
        self.check_data().await?;
        self.check_exec(service).await?;
        self.check_cp_and_logs(service).await?;
        Ok(after)
    }

    async fn app(&self, who: Who) -> Result<String> {
        let Some((_, name)) = SERVICES.iter().find(|it| it.0 == who) else {
            return Ok(self.plain.clone());
        };
        self.service_app(name).await
    }

    async fn service_app(&self, name: &str) -> Result<String> {
        let services =
            self.runner.setup.cluster.api().compose_project(&self.project).await?.services;
        Ok(services.into_iter().find(|it| it.name == name).map(|it| it.app).unwrap_or_default())
    }

    async fn release(&self, who: Who) -> Result<Release> {
        Ok(self.runner.setup.cluster.api().app_release(&self.app(who).await?).await?)
    }

    /// Runs a command that must succeed, or be refused with one of these texts.
    async fn attempt(&self, words: &str, refusals: &[&str]) -> Result<CommandOutput> {
        let output = self.runner.setup.user.flynn(words).await;
        let is_expected = output.status == 0 || refusals.iter().any(|it| output.err.contains(it));
        require(is_expected, "a command fails", || format!("{words}: {output:?}"))?;
        Ok(output)
    }

    async fn on(&self, who: Who, words: &str) -> Result<CommandOutput> {
        self.attempt(&format!("-a {} {words}", self.app(who).await?), &[]).await
    }

    async fn compose(&self, words: &str, refusals: &[&str]) -> Result<CommandOutput> {
        self.attempt(&format!("compose -p {} {words}", self.project), refusals).await
    }

    async fn facts(&self) -> Result<Facts> {
        let (cluster, mut facts) = (&self.runner.setup.cluster, Facts::new());
        for who in ALL {
            let app = self.app(who).await?;
            cluster.settle(&app).await;
            let release = cluster.api().app_release(&app).await?;
            for (name, value) in &release.env {
                let value =
                    references::template(&release, &Variable::new("", name)).unwrap_or(value);
                // A restore stores a write-only value again, and the password in a URL changes.
                let value =
                    if write_only::is_placeholder(value) || name == "COPY" { HAND } else { value };
                if value.contains(HAND) {
                    facts.insert((who, format!("variable {name}")), value.to_owned());
                }
            }
            let (id, host) = (release.id.unwrap(), "host0".parse().unwrap());
            let counts = cluster.api().formation(&app, &id).await?.processes.unwrap_or_default();
            facts.insert((who, "count".to_owned()), format!("{:?}", counts.get("web")));
            let claim = VolumeClaim { release: id, process_type: "web".to_owned(), host };
            for (path, volume) in cluster.api().claim_volumes(&app, &claim).await?.volumes {
                facts.insert((who, format!("mount {path}")), volume.to_string());
            }
        }
        Ok(facts)
    }

    /// Each app reads and writes through each of its URLs.
    async fn check_data(&mut self) -> Result {
        let provider = self.runner.setup.cluster.provider("mysql");
        for who in ALL {
            let env = self.release(who).await?.env;
            let urls =
                Vec::from_iter(env.iter().filter(|(_, value)| value.starts_with("mysql://")));
            require(!urls.is_empty(), "an app has no database", || format!("{who:?}: {env:?}"))?;
            for (name, url) in urls {
                let (found, data) = (provider.connect(url), &mut self.data[side(who)]);
                let has_data = found.as_ref().is_some_and(|it| it.data == *data);
                require(has_data, "an app does not reach its data", || {
                    format!("{who:?} {name}: {found:?}, expected {data:?}")
                })?;
                data.push(b'x');
                provider.set_data(&found.unwrap().id, data);
            }
        }
        Ok(())
    }

    fn write_file(&self) {
        let [version, secret, volume] = ["VERSION", "SECRET", "VOLUME"].map(|key| &self.file[key]);
        let service = format!(
            "image: 'shop:1', volumes: ['{volume}:/data'], \
             environment: {{VERSION: {version}, SECRET: {secret}, DB_URL: 'mysql://shop:s3cr3t-value@db/shop'}}"
        );
        let yaml = format!(
            "services:
  db:
    image: mysql:8
    environment: {{MYSQL_USER: shop, MYSQL_PASSWORD: s3cr3t-value, MYSQL_DATABASE: shop}}
    x-flynn: {{managed: true}}
  web: {{{service}, ports: ['8080:80']}}
  worker: {{{service}}}
  tool: {{build: tool, profiles: [tools]}}
volumes: {{{volume}: {{}}}}
"
        );
        self.runner.setup.write("compose.yaml", &yaml);
    }

    /// Deploys the file. Returns what the plan has announced.
    async fn up(&self, options: &str) -> Result<Announced> {
        let [version, secret, volume] = ["VERSION", "SECRET", "VOLUME"].map(|key| &self.file[key]);
        self.write_file();
        let plan = self.plan(options).await?;
        let refusals: &[&str] =
            if options.contains("--allow-detach") { &[] } else { &["--allow-detach"] };
        if self.compose(&format!("up -y {options}"), refusals).await?.status != 0 {
            return Ok(Vec::new());
        }
        if options == "-d" {
            self.check_exec(SERVICES[0]).await?;
        }
        let mut announced = self.check_planned_counts(&plan).await?;
        let after = self.plan("").await?;
        require(!after.has_changes(), "a second up changes something", || format!("{after:?}"))?;
        for (who, name) in SERVICES {
            let details = |plan: &ComposePlan| {
                let found = plan.services.iter().filter(|it| it.service == name);
                Vec::from_iter(found.flat_map(|it| it.details.clone()))
            };
            let (release, kept) = (self.release(who).await?, details(&after).join("\n"));
            let mounts = &release.processes["web"].volumes;
            let mounted = mounts.iter().find(|it| it.path == "/data").map(|it| &it.name);
            for (what, runs, wanted) in [
                ("variable VERSION", release.env.get("VERSION"), version),
                ("variable SECRET", release.env.get("SECRET"), secret),
                ("mount /data", mounted, volume),
            ] {
                let is_by_hand =
                    runs.is_none_or(|it| it.contains(HAND) || write_only::is_placeholder(it));
                let is_named = runs == Some(wanted) || is_by_hand && kept.contains(what);
                require(is_named, "what runs differs from the file", || {
                    format!("{name} {what}: {runs:?}; {kept}")
                })?;
            }
            for line in details(&plan).iter().filter(|it| it.starts_with("overwrite")) {
                let named = ["variable SECRET", "mount /data", "count"]
                    .into_iter()
                    .filter(|it| line.contains(it));
                announced.extend(named.map(|it| (who, it.to_owned())));
            }
            if plan.detached.iter().any(|it| it.service == name) {
                announced.push((who, "mount /data".to_owned()));
            }
        }
        Ok(announced)
    }

    async fn plan(&self, options: &str) -> Result<ComposePlan> {
        let output =
            self.compose(&format!("up --dry-run --json {options}"), &["--allow-detach"]).await?;
        Ok(serde_json::from_str(&output.out).unwrap())
    }

    async fn edit(&mut self, key: &'static str, options: &str) -> Result<Announced> {
        self.file.insert(key, self.runner.unique("v"));
        self.up(options).await
    }

    async fn take(&mut self, step: Step) -> Result<Announced> {
        let one = |who: Who, name: &str| Ok(vec![(who, name.to_owned())]);
        match step {
            Step::Up => return self.up("").await,
            Step::UpDetached => return self.edit("VERSION", "-d").await,
            Step::ForceRecreate => return self.up("--force-recreate").await,
            Step::UpWithScale => return self.up_with_scale().await,
            Step::StopAndStart(how) => return self.stop_and_start(how).await,
            Step::BuildTool => return self.use_tool("build tool").await,
            Step::RunTool => return self.use_tool("run -d tool true").await,
            Step::UpTool => return self.use_tool("up -y tool").await,
            Step::Push => return self.edit("VERSION", "").await,
            Step::EditSecret => return self.edit("SECRET", "").await,
            Step::RenameVolume(true) => return self.edit("VOLUME", "--allow-detach").await,
            Step::RenameVolume(false) => {
                let before = self.file.clone();
                let announced = self.edit("VOLUME", "").await;
                self.file = before;
                return announced;
            }
            Step::Overwrite => return self.up("--overwrite").await,
            Step::RollbackProject => return self.roll_back().await,
            Step::RemoveDatabase => return self.remove_database().await,
            Step::DeleteAndRestore => {
                self.compose("down -v -y", &[]).await?;
                self.compose("restore", &[]).await?;
                self.replaced[0] = None;
                self.restores[0] = Restores::default();
                return Ok(of_services("count"));
            }
            Step::Sleep => drop(self.on(Who::Web, "scale web --sleep-after 15m").await?),
            Step::Rollback(who) => {
                let words = format!("-a {} release rollback -y", self.app(who).await?);
                self.attempt(&words, &["not enough releases"]).await?;
                return Ok(vec![(who, "variable".to_owned()), (who, "mount".to_owned())]);
            }
            Step::Fork(who) => {
                self.restores[side(who)].has_fork = true;
                let output =
                    self.on(who, &format!("mysql fork -y {}", self.app(who).await?)).await?;
                let line = output.err.lines().find(|line| line.starts_with("To return to"));
                let words = Vec::from_iter(line.unwrap_or_default().split(' ').rev().take(3));
                if let [old, _, new] = words[..] {
                    self.replaced[side(who)] = Some((new.to_owned(), old.to_owned()));
                }
            }
            Step::ReturnToOld(who) => {
                let Some((new, old)) = self.replaced[side(who)].take() else {
                    return Ok(Vec::new());
                };
                // The command itself asks for the data from before the fork.
                let resource = self
                    .runner
                    .setup
                    .cluster
                    .api()
                    .resource("mysql", &old.parse().unwrap())
                    .await?;
                let databases = self.runner.setup.cluster.provider("mysql").databases();
                self.data[side(who)] =
                    databases.into_iter().find(|it| it.id == resource.external_id).unwrap().data;
                self.on(who, &format!("resource attach --replace {new} mysql {old}")).await?;
                self.replaced[side(who)] = Some((old, new));
            }
            Step::RemoveOld(who) => {
                if let Some((_, old)) = self.replaced[side(who)].take() {
                    self.on(who, &format!("resource remove -y mysql {old}")).await?;
                }
            }
            Step::Rotate(who) => drop(self.on(who, "mysql credentials rotate").await?),
            Step::Set(who, kind) => {
                return one(who, &format!("variable {}", self.set(who, kind).await?));
            }
            Step::AddVolume(who) => {
                let name = self.runner.unique("extra");
                self.on(who, &format!("volume add --name {name} web:/{name}")).await?;
                return one(who, &format!("mount /{name}"));
            }
            Step::Unmount(who) => {
                if self.release(who).await?.processes["web"]
                    .volumes
                    .iter()
                    .any(|it| it.path == "/data")
                {
                    self.on(who, "volume remove -y web:/data").await?;
                }
                return one(who, "mount /data");
            }
            Step::Rename(who) => {
                let name = self.runner.unique("renamed");
                self.on(who, &format!("rename {name}")).await?;
                if who == Who::Plain {
                    self.plain = name;
                }
            }
            Step::Scale(who) => {
                self.on(who, "scale web=2").await?;
                return one(who, "count");
            }
            Step::ExportAndImport(who) => return self.copy(who).await,
            Step::BackUp => self.back_up().await,
            Step::Restore(who, part) => return Box::pin(self.restore(who, part)).await,
            Step::UndoRestore(who) => return Box::pin(self.undo_restore(who)).await,
        }
        Ok(Vec::new())
    }

    /// Returns the variable's name.
    async fn set(&self, who: Who, kind: Kind) -> Result<&'static str> {
        let value = self.runner.unique(HAND);
        let (name, words) = match kind {
            Kind::Secret => ("SECRET", format!("SECRET={value}")),
            Kind::WriteOnlySecret => ("SECRET", format!("--write-only SECRET={value}")),
            Kind::Additional => ("EXTRA", format!("EXTRA={value}")),
            Kind::Reference => ("DERIVED", format!("--reference DERIVED={value}-${{MYSQL_USER}}")),
            Kind::Shared => {
                self.on(who, &format!("env shared set SHARED={value}")).await?;
                ("SHARED", "--shared SHARED".to_owned())
            }
            Kind::Url => ("COPY", format!("COPY={}", self.release(who).await?.env["MYSQL_URL"])),
        };
        self.on(who, &format!("env set {words}")).await?;
        Ok(name)
    }

    /// A removal unsets copies of the URL and references to it, so it is skipped while there are any.
    async fn remove_database(&mut self) -> Result<Announced> {
        let (cluster, env) = (&self.runner.setup.cluster, self.release(Who::Web).await?.env);
        let facts = self.facts().await?;
        if facts.keys().any(|(who, name)| {
            *who != Who::Plain && ["variable COPY", "variable DERIVED"].contains(&name.as_str())
        }) {
            return Ok(Vec::new());
        }
        let (app, id) = (
            self.service_app("db").await?,
            cluster.provider("mysql").connect(&env["MYSQL_URL"]).unwrap().id,
        );
        let resources = cluster.api().app_resources(&app).await?;
        let resource = resources.into_iter().find(|it| it.external_id == id).and_then(|it| it.id);
        require(resource.is_some(), "the database's app lacks it", || id.clone())?;
        self.attempt(&format!("-a {app} resource remove -y mysql {}", resource.unwrap()), &[])
            .await?;
        let output = self.compose("up -y", &["its database was removed"]).await?;
        require(output.status != 0, "up replaces a removed database", || format!("{output:?}"))?;
        self.attempt(&format!("-a {app} resource restore mysql {id}"), &[]).await?;
        self.replaced[0] = None;
        // The file may name another volume than what runs, and the services need their variables in any case.
        self.up("--allow-detach").await
    }

    async fn copy(&mut self, who: Who) -> Result<Announced> {
        // The fake images have no layers, and the fake volumes no files.
        self.runner
            .setup
            .cluster
            .sql("UPDATE artifacts SET meta = meta - 'blobstore' WHERE meta ? 'blobstore'")
            .await;
        let (name, mut announced) = (self.runner.unique("copy"), Announced::new());
        if who == Who::Plain {
            self.on(who, "export -q --no-volumes -f e.tar").await?;
        } else {
            self.compose("export -q --no-volumes -o e.tar", &[]).await?;
        }
        // The archive has no images, so the original must keep them in the cluster until the copy exists.
        let output = self.attempt(&format!("import -q -f e.tar -n {name}"), &[]).await?;
        if who == Who::Plain {
            self.on(who, "delete -y").await?;
            self.plain = name;
            announced.push((who, "mount".to_owned()));
        } else {
            self.compose("down -v -y", &[]).await?;
            self.project = name;
            announced.extend([of_services("mount"), of_services("count")].concat());
        }
        if output.err.contains("write-only variables and references to them: SECRET") {
            let copied = ALL.into_iter().filter(|it| side(*it) == side(who));
            announced.extend(copied.map(|it| (it, "variable SECRET".to_owned())));
        }
        self.replaced[side(who)] = None;
        self.restores[side(who)] = Restores::default();
        Ok(announced)
    }
}
