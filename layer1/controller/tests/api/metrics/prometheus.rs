//! Debian's Prometheus scrapes the controller, and runs the queries of the Grafana dashboard.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use kit_http::{Client, Request, encode_component};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::cluster::{Cluster, ODD_TYPE, eventually};
use super::{complete_scrape, reference};
use crate::support::send;
use crate::users::On;

const DASHBOARD: &str = include_str!("../../../../../docs/operating/grafana-dashboard.json");

struct Prometheus {
    http: Client,
    _process: Child,
}

impl Prometheus {
    /// Scrapes `target` every second with each token, under the job name that comes with it.
    async fn start(root: &Path, directory: &Path, target: &str, tokens: &[(&str, &str)]) -> Self {
        let jobs = tokens.iter().map(|(name, token)| {
            let file = directory.join(name);
            std::fs::write(&file, format!("{token}\n")).unwrap();
            json!({"job_name": name, "authorization": {"credentials_file": file}, "static_configs": [{"targets": [target]}]})
        });
        // JSON is valid YAML.
        let config = json!({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs.collect::<Vec<_>>()});
        std::fs::write(directory.join("prometheus.yml"), config.to_string()).unwrap();
        let log = directory.join("log");
        let process = Command::new(root.join("usr/bin/prometheus"))
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=data",
                "--web.listen-address=127.0.0.1:0",
            ])
            .current_dir(directory)
            .stderr(std::fs::File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let addr = eventually(async || {
            let log = std::fs::read_to_string(&log).unwrap();
            let rest = log.split_once("msg=\"Listening on\" address=").map(|(_, rest)| rest);
            let addr = rest.and_then(|rest| rest.split_once('\n')).map(|(addr, _)| addr.to_owned());
            addr.ok_or(log)
        })
        .await;
        Self {
            http: Client::builder(&format!("http://{addr}")).build().unwrap(),
            _process: process,
        }
    }

    /// The series of a query, as soon as it has any.
    async fn query(&self, query: &str) -> Vec<Value> {
        let path = format!("/api/v1/query?query={}", encode_component(query));
        eventually(async || {
            let response = send(&self.http, Request::get(&path)).await;
            assert!([200, 503].contains(&response.status), "{query}: {response:?}");
            let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
            let series = body["data"]["result"].as_array().filter(|series| !series.is_empty());
            series.cloned().ok_or_else(|| format!("{query}: {response:?}"))
        })
        .await
    }
}

/// The PromQL of all panels and variables, with values for Grafana's variables.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let targets =
        items(&dashboard["panels"]).into_iter().flat_map(|panel| items(&panel["targets"]));
    let mut queries: Vec<_> =
        targets.map(|target| target["expr"].as_str().unwrap().to_owned()).collect();
    for variable in items(&dashboard["templating"]["list"]) {
        let arguments = variable["query"].as_str().unwrap().strip_prefix("label_values(");
        queries.extend(arguments.map(|it| it.rsplit_once(',').unwrap().0.to_owned()));
    }
    let fill = |query: String| query.replace("$app", "shop").replace("$__rate_interval", "5m");
    queries.into_iter().map(fill).collect()
}

#[tokio::test]
async fn prometheus_scrapes_with_a_token_and_runs_the_dashboard() {
    let Some(root) = std::env::var_os("FLYNN_TEST_PROMETHEUS_ROOT").map(PathBuf::from) else {
        // The test harness would discard the output of `eprintln!`.
        let line = b"\nskipped: Prometheus: FLYNN_TEST_PROMETHEUS_ROOT is not set\n";
        return std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
    };
    let (cluster, directory) = (Cluster::start(true).await, tempfile::tempdir().unwrap());
    cluster.report();
    let viewer = cluster.server.limited_token(&cluster.admin, "viewer", On::App("shop")).await;
    let tokens = [("admin", cluster.admin.token.as_str()), ("viewer", viewer.token.as_str())];
    let target = cluster.server.running.addr().to_string();
    let prometheus = Prometheus::start(&root, directory.path(), &target, &tokens).await;

    let (scrape, file) = (complete_scrape(&cluster).await, directory.path().join("scrape"));
    std::fs::write(&file, &scrape).unwrap();
    let mut promtool = Command::new(root.join("usr/bin/promtool"));
    promtool.args(["check", "metrics"]).stdin(Stdio::from(std::fs::File::open(&file).unwrap()));
    let checked = promtool.output().await.unwrap();
    assert!(checked.status.success() && checked.stderr.is_empty(), "{checked:?}");

    let requests =
        prometheus.query(r#"flynn_http_requests_total{job="viewer",status="2xx"}"#).await;
    assert_eq!((requests.len(), &requests[0]["value"][1]), (1, &json!("4120")));
    let odd = prometheus.query(r#"flynn_process_jobs{job="viewer",process_type!="web"}"#).await;
    assert_eq!(odd[0]["metric"]["process_type"], ODD_TYPE);

    let queries = dashboard_queries();
    assert!(queries.len() > 20, "{queries:?}");
    for query in queries {
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in words.filter(|word| word.starts_with("flynn_")) {
            let name = name.trim_end_matches("_bucket");
            assert!(reference::types(&scrape).any(|it| it.0 == name), "{name} is not a metric");
        }
        prometheus.query(&query).await;
    }
    drop(prometheus);
    cluster.stop().await;
}
