//! Every operation that changes an app's database, against every place that can hold its credentials.

use std::collections::BTreeMap;

use controller_api::OperationKind::{Add, Attach, Fork, Move, Rotate};
use controller_api::resource_variables::password_in;
use controller_api::{
    Operation, OperationKind, OperationRequest, Release, ReleaseFile, Resource, Variable, files,
    write_only,
};
use fixture::{FakeProvider, JobBehaviour};
use serde_json::{Value, json};

use super::world::{World, assert_has, follow, replace};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Rotate,
    Move,
    Fork,
    Attach,
    Restore,
    RestoreOnly,
}

const FILE: &str = "/etc/database.yml";

/// An app of the team `sales`, with its database's credentials in every place.
struct App<'a> {
    world: &'a World,
    name: String,
}

impl<'a> App<'a> {
    async fn new(world: &'a World, name: &str, has_reader: bool) -> Self {
        let app = Self { world, name: name.to_owned() };
        world.app_with(name, json!({"processes": {"web": {"args": ["web"]}}}), json!({})).await;
        world.sql(&format!("UPDATE apps SET team = 'sales' WHERE name = '{name}'")).await;
        assert_eq!(app.run(&OperationRequest::new(Add, "postgres")).await.error, None);
        if has_reader {
            let id = app.database().await.id.unwrap();
            world.api().set_read_only_login(name, &id, true).await.unwrap();
        }
        let texts = app.expected().await;
        let url = &texts["variable"];
        let mut release = world.release(name).await;
        release["id"].take();
        release["processes"]["web"]["args"] = json!(["web", url]);
        release["meta"] = json!({"git.release_command": texts["release command"]});
        let id = world.post("/releases", &release.to_string()).await.field("id");
        world.put(&format!("/apps/{name}/release"), &json!({"id": id}).to_string()).await.ok();
        let shared = app.shared("PLAIN");
        let hidden = app.shared("HIDDEN");
        let variables = json!({"set": {&shared: url}, "write_only": {&hidden: url}});
        world.patch("/teams/sales/env", &variables.to_string()).await.ok();
        let env = json!({
            "set": {"COPY": url, "POOL": "5", "DB_HOST": texts["host"], "JDBC": texts["JDBC URL"], "READER": texts["read-only URL"]},
            "references": {"POOLED": format!("{url}?pool=${{POOL}}")},
            "write_only": {"SECRET": url},
            "shared": {"SHARED": shared, "SHARED_SECRET": hidden},
            "processes": {"web": {"set": {"OWN": url}}},
        });
        let warnings = app.patch("env", env).await.to_string();
        assert!(!warnings.contains("cannot log in"), "{warnings}");
        let content = texts["file"].clone().into_bytes();
        let file = ReleaseFile { path: FILE.to_owned(), content, ..ReleaseFile::default() };
        app.patch("files", json!({"set": [file]})).await;
        app.patch("processes/web/run", json!({"set": {"command": ["server", url]}})).await;
        let schedule = json!({"schedule": "@yearly", "command": texts["schedule"]});
        world.post(&format!("/apps/{name}/schedules"), &schedule.to_string()).await.ok();
        let previews = json!({"PREVIEW": url}).to_string();
        world.post(&format!("/apps/{name}/preview-env"), &previews).await.ok();
        assert_eq!(app.actual().await, texts);
        app
    }

    fn shared(&self, kind: &str) -> String {
        format!("{kind}_{}", self.name.to_uppercase())
    }

    async fn patch(&self, what: &str, body: Value) -> Value {
        let path = format!("/apps/{}/{what}", self.name);
        let response = self.world.patch(&path, &body.to_string()).await.ok();
        self.world.settle(&self.name).await;
        response
    }

    async fn run(&self, request: &OperationRequest) -> Operation {
        let api = self.world.admin.api();
        let started = api.start_operation(&self.name, request).await.unwrap();
        api.follow_operation(started, |_| {}).await.unwrap()
    }

    async fn request(&self, kind: OperationKind) -> OperationRequest {
        OperationRequest::for_resource(kind, "postgres", &self.database().await.id.unwrap())
    }

    /// The resource in `DATABASE_URL`.
    async fn database(&self) -> Resource {
        let url = self.world.env(&self.name).await["DATABASE_URL"].clone();
        let attached = self.world.api().app_resources(&self.name).await.unwrap();
        attached.into_iter().find(|it| it.env["DATABASE_URL"] == url).expect("an attached database")
    }

    /// What each place must contain for the current database.
    async fn expected(&self) -> BTreeMap<&'static str, String> {
        let Resource { id, env, .. } = self.database().await;
        let urls = self.world.api().resource_urls(&self.name, &id.unwrap()).await.unwrap();
        let reader = urls.read_only.map_or_else(|| "none".to_owned(), |it| it.primary);
        let [url, host, user, password, name] =
            ["DATABASE_URL", "PGHOST", "PGUSER", "PGPASSWORD", "PGDATABASE"].map(|it| &env[it]);
        BTreeMap::from([
            ("provider's variables", format!("{env:?}")),
            ("variable", url.clone()),
            ("host", host.clone()),
            (
                "JDBC URL",
                format!("jdbc:postgresql://{host}/{name}?user={user}&password={password}"),
            ),
            ("read-only URL", reader.clone()),
            ("reference", format!("{url}?pool=5")),
            ("write-only variable", url.clone()),
            ("use of a shared variable", url.clone()),
            ("use of a write-only shared variable", url.clone()),
            ("variable of a process type", url.clone()),
            ("command", url.clone()),
            ("arguments", url.clone()),
            ("release command", format!("migrate {url}")),
            (
                "file",
                format!("host: {host}\nuser: {user}\npassword: {password}\nreports: {reader}\n"),
            ),
            ("schedule", format!("pg_dump {url}; psql {reader}")),
        ])
    }

    /// What the app's jobs get.
    async fn actual(&self) -> BTreeMap<&'static str, String> {
        let release: Release =
            serde_json::from_value(self.world.release(&self.name).await).unwrap();
        let client = self.world.database.pool().client().await.unwrap();
        let rows =
            client.query("SELECT id::text, value FROM write_only_values", &[]).await.unwrap();
        let values = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        let release = write_only::filled(&release, &values).unwrap();
        let get = |process_type, name| {
            Variable::new(process_type, name).get(&release).unwrap().to_owned()
        };
        let mut own = self.database().await.env;
        own.iter_mut().for_each(|(name, value)| value.clone_from(&release.env[name]));
        let mut schedules = self.world.api().schedules(&self.name).await.unwrap();
        assert_eq!(schedules.len(), 1);
        BTreeMap::from([
            ("provider's variables", format!("{own:?}")),
            ("variable", get("", "COPY")),
            ("host", get("", "DB_HOST")),
            ("JDBC URL", get("", "JDBC")),
            ("read-only URL", get("", "READER")),
            ("reference", get("", "POOLED")),
            ("write-only variable", get("", "SECRET")),
            ("use of a shared variable", get("", "SHARED")),
            ("use of a write-only shared variable", get("", "SHARED_SECRET")),
            ("variable of a process type", get("web", "OWN")),
            ("command", release.run_settings("web").command.unwrap().remove(1)),
            ("arguments", release.processes["web"].args[1].clone()),
            ("release command", release.meta["git.release_command"].clone()),
            ("file", String::from_utf8(files::get(&release, FILE).unwrap().content).unwrap()),
            ("schedule", schedules.remove(0).settings.command),
        ])
    }

    /// Returns the database that all of the app's places log in to.
    async fn assert_switched(&self, server: &FakeProvider, step: &str) -> Resource {
        let actual = self.actual().await;
        for (place, text) in self.expected().await {
            assert_eq!(actual[place], text, "{place} after {step} of {}", self.name);
        }
        let database = self.database().await;
        let servers = [self.world.provider("postgres"), server];
        let open = servers
            .iter()
            .filter(|it| it.accepts(&database.external_id, &database.env["PGPASSWORD"]));
        assert_eq!(open.count(), 1, "{step} of {}", self.name);
        database
    }

    /// The places that others can read have the new URL or are named, and none asks for a deployment.
    async fn assert_shared(&self, messages: &str, are_updated: bool) {
        let url = json!(self.database().await.env["DATABASE_URL"]);
        let previews = self.world.get(&format!("/apps/{}/preview-env", self.name)).await.ok();
        let all = self.world.get("/teams/sales/env").await.ok();
        let find = |kind| {
            all.as_array().unwrap().iter().find(|it| it["name"] == self.shared(kind)).unwrap()
        };
        assert_eq!(
            [previews["PREVIEW"] == url, find("PLAIN")["value"] == url],
            [are_updated; 2],
            "{messages}"
        );
        assert_has(messages, "preview variable PREVIEW");
        for kind in ["PLAIN", "HIDDEN"] {
            assert_has(messages, &format!("shared variable {}", self.shared(kind)));
            let uses = Vec::from_iter(find(kind)["uses"].as_array().into_iter().flatten());
            assert_eq!(uses.len(), usize::from(are_updated), "{all}");
            assert!(uses.iter().all(|it| it["outdated"] != true), "{all}");
        }
    }

    async fn check(&self, change: Change, server: &FakeProvider) {
        let admin = &self.world.admin;
        let api = admin.api();
        let before = self.database().await;
        let had_reader = self.expected().await["read-only URL"] != "none";
        let earlier = json!({"id": self.world.release(&self.name).await["id"]}).to_string();
        let mut request = match change {
            Change::Rotate => Some(self.request(Rotate).await),
            Change::Move => Some(self.request(Move).await),
            Change::Fork | Change::Attach => Some(self.request(Fork).await),
            Change::Restore | Change::RestoreOnly => None,
        };
        if let (Change::Rotate, Some(request)) = (change, &mut request) {
            request.update_apps = vec![self.name.clone()];
            request.update_teams = vec!["sales".to_owned()];
        }
        if change == Change::Attach {
            let add = OperationRequest {
                name: Some("OTHER".to_owned()),
                ..OperationRequest::new(Add, "postgres")
            };
            let other = self.run(&add).await.resource.unwrap();
            if had_reader {
                api.set_read_only_login(&self.name, &other, true).await.unwrap();
            }
            let attach = OperationRequest::for_resource(Attach, "postgres", &other);
            request = Some(OperationRequest { replace: before.id.clone(), ..attach });
        }
        let (restore, error, messages) = if let Some(request) = request {
            let done = self.run(&request).await;
            (None, done.error, done.messages)
        } else {
            let only: &[&str] = if change == Change::RestoreOnly { &["postgres"] } else { &[] };
            let done = self.world.run(&replace(&self.name, only)).await;
            (Some(done.id), done.error, done.messages)
        };
        let messages = Vec::from_iter(messages.into_iter().map(|it| it.text)).join("\n");
        assert_eq!(error, None, "{change:?}: {messages}");
        let after = self.assert_switched(server, "the change").await;
        assert_ne!(after.env, before.env, "{change:?}: {messages}");
        assert_eq!(self.expected().await["read-only URL"] != "none", had_reader);
        self.assert_shared(&messages, matches!(change, Change::Rotate | Change::Move)).await;

        admin.post(&format!("/apps/{}/deploy", self.name), &earlier).await.ok();
        self.world.settle(&self.name).await;
        assert_eq!(self.assert_switched(server, "the rollback").await.env, after.env);

        let Some(restore) = restore else { return };
        let undone = follow(&api, api.undo_restore(&restore).await.unwrap()).await;
        assert_eq!(undone.error, None, "{undone:#?}");
        assert_eq!(self.assert_switched(server, "the undo").await.external_id, before.external_id);
        assert!(!server.accepts(&after.external_id, &after.env["PGPASSWORD"]));
    }
}

/// A database that starts on the shared server gets another host name, and one on a team's server has a read-only login.
async fn check_all(starts_on_shared_server: bool, changes: &[Change]) {
    let world = World::start().await;
    world.turn_encryption_off().await;
    let mut server = None;
    if !starts_on_shared_server {
        server = Some(world.team_server("sales", "17").await);
    }
    let mut apps = Vec::new();
    for change in changes {
        let name = format!("{change:?}").to_lowercase();
        apps.push(Box::pin(App::new(&world, &name, !starts_on_shared_server)).await);
    }
    let (_, server) = match server {
        Some(server) => server,
        None => world.team_server("sales", "17").await,
    };
    let shared = world.provider("postgres");
    shared.databases().iter().for_each(|it| shared.set_data(&it.id, b"rows"));
    world.back_up().await;
    for (app, change) in apps.iter().zip(changes) {
        Box::pin(app.check(*change, &server)).await;
    }
}

#[tokio::test]
async fn all_places_follow_a_database_from_the_shared_server() {
    use Change::{Attach, Fork, Move, Restore, RestoreOnly};
    check_all(true, &[Move, Fork, Attach, Restore, RestoreOnly]).await;
}

#[tokio::test]
async fn all_places_follow_a_database_with_a_read_only_login() {
    use Change::{Attach, Fork, Restore, RestoreOnly, Rotate};
    check_all(false, &[Rotate, Fork, Attach, Restore, RestoreOnly]).await;
}

#[tokio::test]
async fn a_failed_deployment_switches_no_place_and_a_missing_login_is_reported() {
    let world = World::start().await;
    world.turn_encryption_off().await;
    let (_, server) = world.team_server("sales", "17").await;
    let app = Box::pin(App::new(&world, "shop", true)).await;
    let before = app.database().await;
    let add = OperationRequest {
        name: Some("OTHER".to_owned()),
        ..OperationRequest::new(Add, "postgres")
    };
    let attach =
        OperationRequest::for_resource(Attach, "postgres", &app.run(&add).await.resource.unwrap());
    let attach = OperationRequest { replace: before.id.clone(), ..attach };
    let release = world.release("shop").await["id"].take();
    let formation = format!("/apps/shop/formations/{}", release.as_str().unwrap());
    world.put(&formation, r#"{"processes": {"web": 1}}"#).await.ok();
    world.settle("shop").await;

    let user = before.env["PGUSER"].clone();
    world.scheduler.set_rule(move |it| {
        let is_switched = it.env.get("PGUSER").is_some_and(|it| *it != user);
        if is_switched { JobBehaviour::Crash } else { JobBehaviour::Work }
    });
    assert!(app.run(&attach).await.error.is_some());
    assert_eq!(app.assert_switched(&server, "the failure").await.id, before.id);
    assert_eq!(world.get("/apps/shop/shared-env").await.ok().as_array().unwrap().len(), 2);

    world.scheduler.set_rule(|_| JobBehaviour::Work);
    let messages = format!("{:?}", app.run(&attach).await.messages);
    assert_has(
        &messages,
        "shop cannot use the read-only login until you set its new URL in file /etc/database.yml, schedule ",
    );
    assert_has(&messages, "variable READER");
}

#[tokio::test]
async fn a_copy_of_the_read_only_url_gets_only_the_next_read_only_password() {
    let world = World::start().await;
    world.team_server("sales", "17").await;
    world.app_with("shop", json!({}), json!({})).await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name = 'shop'").await;
    let app = App { world: &world, name: "shop".to_owned() };
    let id = app.run(&OperationRequest::new(Add, "postgres")).await.resource.unwrap();
    world.api().set_read_only_login("shop", &id, true).await.unwrap();
    let reader = app.expected().await["read-only URL"].clone();
    // Its holder knows the name of the owner's login.
    let guess =
        reader.replace("_read:", ":").replace(password_in(&reader).unwrap(), &"0".repeat(32));
    world.app_with("reports", json!({"env": {"GUESS": guess}}), json!({})).await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name = 'reports'").await;
    world.patch("/teams/sales/env", &json!({"set": {"REPORTS": reader}}).to_string()).await.ok();
    let changed = world.patch("/apps/reports/env", r#"{"shared": {"URL": "REPORTS"}}"#).await.ok();
    assert!(!changed.to_string().contains("cannot log in"), "{changed}");
    world.settle("reports").await;
    let listed = world.api().password_copies("shop", &id).await.unwrap().holders;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| it.places.join(", "))),
        ["shared variable REPORTS", "variable URL"]
    );

    let rotate =
        OperationRequest { update_teams: vec!["sales".to_owned()], ..app.request(Rotate).await };
    assert_eq!(app.run(&rotate).await.error, None);
    let env = world.env("reports").await;
    assert_ne!(env["URL"], reader);
    assert_eq!([&env["URL"], &env["GUESS"]], [&app.expected().await["read-only URL"], &guess]);
}

#[tokio::test]
async fn a_rollback_does_not_take_one_changed_variable_for_a_switch() {
    let world = World::start().await;
    world.app_with("shop", json!({}), json!({})).await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name = 'shop'").await;
    let app = App { world: &world, name: "shop".to_owned() };
    for name in [None, Some("OTHER".to_owned())] {
        let add = OperationRequest { name, ..OperationRequest::new(Add, "postgres") };
        assert_eq!(app.run(&add).await.error, None);
    }
    let env = world.env("shop").await;
    let [first, second] = [&env["DATABASE_URL"], &env["OTHER_URL"]];
    let set_file = async |content: String| {
        let file = ReleaseFile {
            path: FILE.to_owned(),
            content: content.into(),
            ..ReleaseFile::default()
        };
        app.patch("files", json!({"set": [file]})).await;
    };
    app.patch("env", json!({"set": {"REPORTS_URL": first}})).await;
    set_file(format!("url: {first}")).await;
    let earlier = json!({"id": world.release("shop").await["id"]}).to_string();
    app.patch("env", json!({"set": {"REPORTS_URL": second}})).await;
    set_file(format!("url: {first}\npool: 5")).await;

    world.post("/apps/shop/deploy", &earlier).await.ok();
    world.settle("shop").await;
    let release: Release = serde_json::from_value(world.release("shop").await).unwrap();
    assert_eq!(&release.env["DATABASE_URL"], first);
    assert_eq!(files::get(&release, FILE).unwrap().content, format!("url: {first}").as_bytes());
}

#[tokio::test]
async fn a_url_that_is_built_from_variables_follows_a_move() {
    let world = World::start().await;
    world.app_with("shop", json!({}), json!({})).await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name = 'shop'").await;
    let app = App { world: &world, name: "shop".to_owned() };
    assert_eq!(app.run(&OperationRequest::new(Add, "postgres")).await.error, None);
    let command = async || {
        let host = &world.env("shop").await["PGHOST"];
        format!("pg_dump postgres://$PGUSER:$PGPASSWORD@{host}:5432/$PGDATABASE")
    };
    let before = command().await;
    let schedule = json!({"schedule": "@yearly", "command": before});
    world.post("/apps/shop/schedules", &schedule.to_string()).await.ok();
    world.team_server("sales", "17").await;
    assert_eq!(app.run(&app.request(Move).await).await.error, None);
    assert_ne!(command().await, before);
    assert_eq!(world.api().schedules("shop").await.unwrap()[0].settings.command, command().await);
}
