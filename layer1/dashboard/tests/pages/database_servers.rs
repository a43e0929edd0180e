//! The list of database servers, and the page of one with its forms.

use controller_api::TeamServer;
use discoverd_api::Instance;
use fixture::{FakeProvider, FakeStorage, On, TestCluster, eventually};
use kit_ids::AppId;
use serde_json::json;

use crate::browser::{Browser, Page, Site};
use crate::projects::finished;
use crate::rendering::crawl;

pub(crate) const GB: u64 = 1 << 30;
/// The data of the database when it was moved.
pub(crate) const DATA: &[u8] = b"3 rows (checksum a)";
const TITLE: &str = "default-postgres-17";

/// The app `shop` with a database on the shared server, and its team's server with a volume of 4 GB.
pub(crate) struct Shop {
    pub(crate) site: Site,
    /// An admin of the team.
    pub(crate) admin: Browser,
    /// The database's external ID.
    pub(crate) id: String,
    /// The path of the database's page.
    pub(crate) database: String,
    /// The name of the server's app.
    pub(crate) name: String,
    /// The path of the server's page.
    pub(crate) server: String,
    pub(crate) provider: FakeProvider,
    pub(crate) storage: FakeStorage,
}

impl Shop {
    pub(crate) async fn start() -> Self {
        let site = Site::start().await;
        let cluster = &site.cluster;
        cluster.app("shop").await;
        let admin = site.login("ada", "admin", On::Team("default")).await;
        admin.post("/apps/shop/data/providers/postgres", &[]).await;
        let resource = cluster.api().app_resources("shop").await.unwrap().remove(0);
        let database = format!("/apps/shop/data/databases/{}", resource.id.unwrap());
        let id = resource.external_id;
        cluster.provider("postgres").set_data(&id, DATA);
        let (name, provider) = cluster.team_server("default", "17").await;
        let release = cluster.release(&name).await["id"].as_str().unwrap().to_owned();
        let counts = json!({"processes": {"web": 1, "postgres": 1}}).to_string();
        cluster.put(&format!("/apps/{name}/formations/{release}"), &counts).await.ok();
        let storage = FakeStorage::start(cluster, &cluster.host, "host0");
        storage.add_volume(cluster, &name, 4 * GB).await;
        storage.set_used(&name, GB);
        let server = format!("/databases/{name}");
        Self { site, admin, id, database, name, server, provider, storage }
    }

    pub(crate) async fn on_team_server() -> Self {
        let shop = Self::start().await;
        let done = shop.start_move(&[]).await;
        assert!(done.body.contains("It was unavailable for"), "{done:?}");
        shop
    }

    /// Returns the page of the finished operation.
    pub(crate) async fn start_move(&self, fields: &[(&str, &str)]) -> Page {
        let started = self.admin.post(&format!("{}/move", self.database), fields).await;
        assert_eq!(started.status, 303, "{started:?}");
        finished(&self.site, &self.admin, &started.location).await
    }

    /// Creates the app, whose database is then kept on the team's server.
    pub(crate) async fn remove_a_database(&self, app: &str) {
        let cluster = &self.site.cluster;
        cluster.app(app).await;
        self.admin.post(&format!("/apps/{app}/data/providers/postgres"), &[]).await;
        let resource = cluster.api().app_resources(app).await.unwrap().remove(0);
        self.provider.set_data(&resource.external_id, DATA);
        let path = format!("/apps/{app}/data/databases/{}/remove", resource.id.unwrap());
        assert_eq!(self.admin.post(&path, &[("confirm", app)]).await.status, 303);
    }

    async fn submit(&self, form: &str, fields: &[(&str, &str)]) -> Page {
        self.admin.post(&format!("{}/{form}", self.server), fields).await
    }

    async fn record(&self) -> TeamServer {
        self.site.cluster.api().team_server(&self.name).await.unwrap()
    }
}

/// Registers a server's replicas, the primary first. Only those for which `running` is true respond.
pub(crate) async fn register_replicas(cluster: &TestCluster, service: &str, running: &[bool]) {
    let mut peers = Vec::new();
    for (index, is_running) in running.iter().enumerate() {
        let database =
            json!({"running": true, "read_write": index == 0, "version": "17.6", "position": 1});
        let status = move || std::future::ready(axum::Json(json!({"database": database})));
        let api = axum::Router::new().route("/status", axum::routing::get(status));
        let port = fixture::serve(&cluster.tasks, api).await.port() - 1;
        let peer = Instance::new("tcp", &format!("127.0.0.1:{port}"))
            .with_meta("POSTGRES_ID", &format!("volume{index}"))
            .with_meta("FLYNN_JOB_ID", &format!("host{index}-{}", AppId::random()));
        if *is_running {
            cluster.discoverd.register(service, peer.clone());
        }
        peers.push(peer);
    }
    let state = json!({
        "generation": 1, "singleton": peers.len() == 1, "synced": true,
        "primary": peers[0], "sync": peers.get(1), "async": peers.get(2..),
    });
    cluster.discoverd.set_meta(service, &state);
}

#[track_caller]
pub(crate) fn assert_shows(page: &Page, texts: &[&str]) {
    for text in texts {
        assert!(page.body.contains(text), "{text}: {page:?}");
    }
}

/// The target of the page's only form whose path ends like this.
#[track_caller]
pub(crate) fn form(page: &Page, suffix: &str) -> String {
    let mut found = page.attributes("action");
    found.retain(|path| path.ends_with(suffix));
    assert_eq!(found.len(), 1, "{suffix}: {page:?}");
    found.remove(0)
}

#[tokio::test]
async fn a_healthy_server_is_shown_to_its_team_without_a_warning() {
    let shop = Shop::on_team_server().await;
    let Shop { site, server, name, .. } = &shop;
    register_replicas(&site.cluster, name, &[true]).await;
    site.cluster.team("blue").await;
    let root = site.login("root", "cluster-admin", On::Cluster).await;
    let viewer = site.login("bob", "viewer", On::Team("default")).await;
    for browser in [&root, &viewer] {
        let list = browser.get("/databases").await;
        assert_shows(&list, &[TITLE, "PostgreSQL 17 · team default", "Available", "Can grow to"]);
        let mut rows = list.attributes("id");
        rows.retain(|id| id.starts_with("server-"));
        assert_eq!(rows, [format!("server-{name}")], "engines that nobody uses are not listed");
        let page = browser.get(server).await;
        assert_shows(&page, &["1 GB of 3.38 GB", "host0", "Accepts writes", &shop.database]);
        assert!(!page.body.contains("class=\"alert"), "{page:?}");
    }
    assert_shows(&root.get("/databases/mariadb").await, &["Not started"]);
    assert_eq!(root.get("/cluster/databases").await.location, "/databases");

    let shown = crawl(&viewer, &[server]).await;
    assert!(shown.contains("work_mem") && !shown.contains(&format!("action=\"{server}")));
    assert_eq!(viewer.post(&format!("{server}/growth"), &[("grow", "false")]).await.status, 403);
    let stranger = site.login("eve", "admin", On::Team("blue")).await;
    assert_shows(&stranger.get("/databases").await, &["No database servers yet"]);
    for path in [server.clone(), format!("{server}/settings")] {
        assert_eq!(stranger.get(&path).await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn problems_are_explained_with_their_next_steps() {
    let shop = Shop::on_team_server().await;
    let Shop { site, admin, server, name, .. } = &shop;
    assert_shows(&admin.get("/databases").await, &["Available"]);
    shop.provider.set_problem("the server is <b>down");
    let page = admin.get(server).await;
    assert_shows(&page, &["The server is not running", "the server is &#60;b&#62;down"]);

    register_replicas(&site.cluster, name, &[true, true, false]).await;
    assert_shows(&admin.get("/databases").await, &["Degraded", "2 of 3"]);
    let page = admin.get(server).await;
    assert_shows(&page, &["A replica has a problem", "is not running"]);
    assert!(!page.body.contains("Make primary"), "{page:?}");
    let root = site.login("root", "cluster-admin", On::Cluster).await;
    form(&root.get(server).await, "/servers/volume1/promote");

    let quota = json!({"database_disk": 4 * GB}).to_string();
    site.cluster.put("/teams/default/quota", &quota).await.ok();
    shop.storage.set_used(name, 3 * GB);
    for path in [server, &shop.database] {
        let texts = ["The server is nearly full", "After another 384 MB", "database disk quota"];
        assert_shows(&admin.get(path).await, &texts);
    }
    shop.storage.set_used(name, 4 * GB - (1 << 20));
    assert_shows(&admin.get("/databases").await, &["Full", "Cannot grow"]);
    assert!(crawl(admin, &[server]).await.contains("Its databases are read-only"));
}

#[tokio::test]
async fn an_admin_resizes_a_server_and_turns_its_growth_off() {
    let shop = Shop::start().await;
    for (field, value, error) in [
        ("disk", "", "Enter a new memory limit or disk size."),
        ("disk", "8", "Enter a size with a unit"),
        ("disk", "3GB", "cannot shrink"),
        ("memory", "1MB", "must be from"),
    ] {
        assert_shows(&shop.submit("resize", &[(field, value)]).await, &[error]);
    }
    let done = shop.submit("resize", &[("memory", ""), ("disk", "6GB")]).await;
    assert!(done.notice.ends_with("The server was resized."), "{done:?}");
    assert_eq!(shop.storage.sizes(&shop.name), (6 * GB, 6 * GB));

    for grows in [false, true] {
        let grow = shop.admin.get(&shop.server).await.field("grow");
        shop.submit("growth", &[("grow", &grow)]).await;
        assert_eq!(shop.record().await.grows, grows);
    }
    assert_shows(&shop.submit("replicas", &[("replicas", "3")]).await, &["fewer than 3 hosts"]);
    shop.submit("resize", &[("memory", "2GB"), ("disk", "")]).await;
    let record = shop.record().await;
    assert_eq!((record.memory, record.disk), (2 * GB, 6 * GB));
}

#[tokio::test]
async fn only_the_edited_settings_are_changed() {
    let shop = Shop::start().await;
    let driver = shop.site.cluster.server_driver(&shop.name).await;
    driver.lock()["settings"] = json!({"jit": "on", "work_mem": "4MB"});
    let path = format!("{}/settings", shop.server);
    assert_shows(&shop.admin.get(&path).await, &["loaded.work_mem", "Now: 4MB."]);
    let save = async |name: &str, loaded: &str, value: &str| {
        let marker = format!("loaded.{name}");
        let mut fields = vec![("_page", path.as_str()), (&marker, loaded), (name, value)];
        // This form was loaded before `jit` was set.
        fields.extend([("loaded.jit", ""), ("jit", "")].into_iter().filter(|_| name != "jit"));
        shop.submit("settings", &fields).await
    };
    assert_shows(&save("work_mem", "", "").await, &["No setting was changed."]);
    assert_shows(&save("work_mem", "", "1TB").await, &["invalid value", "value=\"1TB\""]);
    for (name, loaded, value, want) in [
        ("jit", "", "off", json!({"jit": "off"})),
        ("work_mem", "", "8MB", json!({"jit": "off", "work_mem": "8MB"})),
        ("work_mem", "8MB", "", json!({"jit": "off"})),
    ] {
        let done = save(name, loaded, value).await;
        assert_eq!(done.status, 303, "{done:?}");
        eventually("the server restarts", async || !shop.record().await.is_restarting).await;
        assert_eq!(shop.site.cluster.env(&shop.name).await["DATABASE_SETTINGS"], want.to_string());
    }
    assert_shows(&shop.admin.get(&path).await, &["Not applied yet"]);
}

#[tokio::test]
async fn kept_copies_are_purged_and_an_empty_server_is_removed() {
    let shop = Shop::start().await;
    let Shop { site, admin, server, provider, .. } = &shop;
    for (app, page, confirmation) in
        [("blog", server.as_str(), TITLE), ("wiki", "/apps/wiki/data", "wiki")]
    {
        shop.remove_a_database(app).await;
        let purge = form(&admin.get(page).await, "/purge");
        let deployer = site.login(app, "deployer", On::Team("default")).await;
        assert!(!deployer.get(page).await.attributes("action").contains(&purge));
        assert_eq!(deployer.post(&purge, &[("confirm", confirmation)]).await.status, 403);
        admin.post(&purge, &[("confirm", "yes")]).await;
        assert_eq!(provider.databases().len(), 1);
        let done = admin.post(&purge, &[("confirm", confirmation)]).await;
        assert!(
            done.notice.ends_with("was purged.") && provider.databases().is_empty(),
            "{done:?}"
        );
    }
    let remove = form(&admin.get(server).await, "/remove");
    assert_ne!(admin.post(&remove, &[("confirm", "yes")]).await.status, 303);
    assert_eq!(admin.post(&remove, &[("confirm", TITLE)]).await.location, "/databases");
    eventually("the server is deleted", async || admin.get(server).await.status == 404).await;
}
