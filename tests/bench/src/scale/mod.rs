//! One platform without apps, with a tenth of them, and with all. Each app has a route and two jobs on fake hosts.

mod host;
mod idle;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::on_default_platform;
use controller_api::{Formation, JobState, Route};
use kit_http::Request;
use kit_tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

use crate::apps::{self, Apps};
use crate::figures::{Column, Series, print_columns};
use crate::memory;

const HOSTS: usize = 10;
const JOBS_PER_APP: u32 = 2;
const REQUESTS: usize = 21;
const DEPLOYMENTS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(600);
/// The app that is deployed and gets routes.
const APP: &str = "app0";

pub(crate) fn measure() {
    on_default_platform("bench", async |platform| {
        for (label, value) in idle::measure(&platform).await {
            println!("scale, one host without apps: {value:7.1} {label}");
        }
        let (apps, tasks) = (Apps::connect(&platform).await?, Tasks::root("hosts"));
        for number in 0..HOSTS {
            host::start(format!("fake{number}"), platform.node.host.ip, &apps.discoverd, &tasks)
                .await?;
        }
        let all = apps::count()?;
        let few = (all / 10).max(1);
        let mut columns = Vec::new();
        for (from, to) in [(0, few), (few, all)] {
            let started = Instant::now();
            grow(&apps, from, to).await?;
            println!("scale: {to} apps are up after {:.0?}", started.elapsed());
            let per_app = started.elapsed().as_secs_f64() * 1e3 / f64::from(to - from);
            let mut column = vec![("ms per app to create and start all".to_owned(), per_app)];
            column.extend(latencies(&apps).await?);
            column.extend(idle::measure(&platform).await);
            column.extend(memory::rows(&memory::by_process(&platform)));
            columns.push((format!("{to} apps"), column));
        }
        print_columns(&columns);
        Ok(())
    });
}

/// Adds apps and waits until all their jobs are up.
async fn grow(apps: &Apps, from: u16, to: u16) -> anyhow::Result<()> {
    let tags = [(host::TAG.0.to_owned(), host::TAG.1.to_owned())].into();
    let formation = Formation {
        processes: Some([("web".to_owned(), JOBS_PER_APP)].into()),
        tags: Some([("web".to_owned(), tags)].into()),
        ..Formation::default()
    };
    apps::concurrently(from..to, async |number| {
        let name = format!("app{number}");
        let release = apps.release(&apps.create(&name).await?, &name).await?;
        apps.controller.set_app_release(&name, &release).await?;
        apps.controller.put_formation(&name, &release, &formation).await?;
        Ok(())
    })
    .await?;
    let (started, wanted) = (Instant::now(), usize::from(to) * JOBS_PER_APP as usize);
    loop {
        let mut jobs = apps.controller.active_jobs().await?;
        jobs.retain(|job| job.host_id.as_ref().is_some_and(|id| id.as_str().starts_with("fake")));
        let up = jobs.iter().filter(|job| job.state == Some(JobState::Up)).count();
        if up == wanted && !is_scaling(apps).await? {
            return Ok(());
        }
        ensure!(started.elapsed() < TIMEOUT, "only {up} of {wanted} jobs are up");
        sleep(Duration::from_millis(500)).await;
    }
}

async fn is_scaling(apps: &Apps) -> anyhow::Result<bool> {
    let formations = apps.controller.active_formations().await?;
    Ok(formations.iter().any(|it| !it.tags.is_empty() && it.pending_scale_request.is_some()))
}

async fn latencies(apps: &Apps) -> anyhow::Result<Column> {
    let mut column = Column::new();
    for path in [&format!("/apps/{APP}"), "/apps", "/routes", "/formations?active=true"] {
        let get = async |_| {
            apps.controller.http().send(Request::get(path)).await?.bytes().await?;
            Ok(())
        };
        column.push((format!("ms, GET {path}"), median(REQUESTS, get).await?));
    }
    let create = async |round| apps.create(&format!("extra{round}")).await.map(drop);
    column.push(("ms, POST /apps".to_owned(), median(REQUESTS, create).await?));
    let delete = async |round| Ok(apps.controller.delete_app(&format!("extra{round}")).await?);
    column.push(("ms, DELETE /apps/APP".to_owned(), median(REQUESTS, delete).await?));

    let app = apps.controller.app(APP).await?.id.context("the app has no ID")?;
    let known = apps.controller.app_routes(APP).await?.len();
    let route = async |round| {
        let domain = format!("www{}.example", known + round);
        let route = Route { drain_backends: true, ..Route::http(&domain, &format!("{APP}-web")) };
        apps.controller.create_route(APP, &route).await?;
        wait_until_routed(&domain).await
    };
    column.push(("ms, new route to first response".to_owned(), median(REQUESTS, route).await?));

    let deploy = async |_| {
        let current = apps.controller.app(APP).await?.release;
        apps.deploy(APP, &apps.release(&app, APP).await?, current.as_ref()).await
    };
    column.push(("ms, deployment".to_owned(), median(DEPLOYMENTS, deploy).await?));
    Ok(column)
}

/// The median duration in milliseconds.
async fn median(
    rounds: usize,
    work: impl AsyncFn(usize) -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let mut series = Series::default();
    for round in 0..rounds {
        let started = Instant::now();
        work(round).await?;
        series.add(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok(series.median())
}

async fn wait_until_routed(domain: &str) -> anyhow::Result<()> {
    let request = format!("GET / HTTP/1.1\r\nHost: {domain}\r\nConnection: close\r\n\r\n");
    let started = Instant::now();
    loop {
        let mut stream = tokio::net::TcpStream::connect("127.0.0.1:80").await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        if response.starts_with("HTTP/1.1 200") {
            return Ok(());
        }
        ensure!(started.elapsed() < cluster_tests::TIMEOUT, "{domain} is not routed: {response}");
        sleep(Duration::from_millis(1)).await;
    }
}
