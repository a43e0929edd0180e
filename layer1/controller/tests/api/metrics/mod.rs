//! Metrics from fake aggregators, providers and hosts: their values, who sees them, and sources that fail.

mod cluster;
mod prometheus;
mod push;
mod reference;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;

use self::cluster::{Aggregator, Cluster, DRAIN, database, scrape_with};
use crate::users::On;

const AGGREGATOR_DOWN: &str = r#"flynn_source_up{source="aggregator"} 0"#;

fn database_series(name: &str, provider: &str, number: u8) -> String {
    let id = database(number);
    format!(r#"flynn_database_{name}{{app="shop",provider="{provider}",database="{id}"}}"#)
}

fn value(text: &str, series: &str) -> f64 {
    text.lines().find_map(|line| line.strip_prefix(series)).unwrap().trim().parse().unwrap()
}

/// The lines that every viewer of `shop` gets.
fn lines_of_shop(cluster: &Cluster) -> Vec<String> {
    let fixed = r#"flynn_process_jobs{app="shop",process_type="web"} 2
flynn_process_jobs{app="shop",process_type="a\"} 1\nflynn_forged{x=\"\\ü"} 2
flynn_process_cpu_seconds_total{app="shop",process_type="web"} 12.5
flynn_process_memory_bytes{app="shop",process_type="web"} 2000
flynn_process_memory_limit_bytes{app="shop",process_type="web"} 8000
flynn_process_restarts_total{app="shop",process_type="web"} 3
flynn_process_oom_kills_total{app="shop",process_type="web"} 1
flynn_http_requests_total{app="shop",route="shop.example.com",status="2xx"} 4120
flynn_http_requests_total{app="shop",route="shop.example.com",status="5xx"} 3
flynn_http_request_duration_seconds_bucket{app="shop",route="shop.example.com",le="0.001"} 4000
flynn_http_request_duration_seconds_bucket{app="shop",route="shop.example.com",le="30"} 4120
flynn_http_request_duration_seconds_bucket{app="shop",route="shop.example.com",le="+Inf"} 4123
flynn_http_request_duration_seconds_sum{app="shop",route="shop.example.com"} 99.5
flynn_http_request_duration_seconds_count{app="shop",route="shop.example.com"} 4123
flynn_source_up{source="aggregator"} 1
flynn_source_up{source="hosts"} 0
flynn_source_up{source="routers"} 1"#;
    let mut lines: Vec<_> = fixed.lines().map(str::to_owned).collect();
    for (name, provider, number, value) in [
        ("up", "db", 1, 1),
        ("size_bytes", "db", 1, 7000),
        ("connections", "db", 1, 2),
        ("connection_limit", "db", 1, 9),
        ("writable", "db", 1, 1),
        ("replicas", "db", 1, 1),
        ("replication_lag_bytes", "db", 1, 40),
        ("replication_lag_transactions", "db", 2, 40),
        ("replication_lag_seconds", "db", 3, 40),
        ("up", "hung", 5, 0),
    ] {
        lines.push(format!("{} {value}", database_series(name, provider, number)));
    }
    let expiry =
        r#"flynn_certificate_expiry_timestamp_seconds{app="shop",domain="shop.example.com"}"#;
    lines.push(format!("{expiry} {}", cluster.certificate_expiry));
    lines
}

/// Waits until a cluster admin's scrape has every metric.
async fn complete_scrape(cluster: &Cluster) -> String {
    let mut lines = lines_of_shop(cluster);
    let fixed = r#"flynn_process_jobs{app="router",process_type="app"} 2
flynn_host_up{host="host1"} 1
flynn_host_up{host="host2"} 0
flynn_host_disk_free_bytes{host="host1"} 200
flynn_queue_length{component="worker",queue="blob_cleanup"} 2
flynn_queue_failing{component="worker",queue="blob_cleanup"} 1
flynn_queue_length{component="scheduler",queue="pending_job"} 0
flynn_history_dropped_series 0"#;
    lines.extend(fixed.lines().map(str::to_owned));
    lines.push(format!(r#"flynn_drain_lag_lines{{app="shop",drain="{DRAIN}",host="host1"}} 12"#));
    lines
        .push(format!(r#"flynn_database_up{{app="",provider="db",database="{}"}} 1"#, database(4)));
    scrape_with(&cluster.admin, &lines).await
}

#[tokio::test]
async fn scrapes_are_filtered_cached_and_survive_failing_sources() {
    let (cluster, started) = (Cluster::start(true).await, Instant::now());
    let (server, admin) = (&cluster.server, &cluster.admin);
    cluster.aggregator.send_replace(Aggregator::Hangs);
    let response = admin.get("/metrics").await;
    assert_eq!(response.content_type, "text/plain; version=0.0.4; charset=utf-8");
    assert!(response.body.contains(AGGREGATOR_DOWN), "{}", response.body);

    cluster.report();
    let all = complete_scrape(&cluster).await;
    assert!(!all.contains("deleted") && !all.contains(r#"provider="old""#), "{all}");
    let age = |number| value(&all, &database_series("backup_age_seconds", "db", number));
    assert!((86_400.0..90_000.0).contains(&age(1)) && age(2) < 3600.0, "{all}");

    let everywhere = server.limited_token(admin, "viewer", On::Cluster).await;
    let member = server.user("member", "viewer", On::Team("shop")).await;
    let for_apps = scrape_with(&everywhere, &lines_of_shop(&cluster)).await;
    let for_shop = scrape_with(&member, &lines_of_shop(&cluster)).await;
    assert!(for_apps.contains(r#"flynn_database_up{app="bank""#) && !for_shop.contains("bank"));
    for hidden in [r#"app="router""#, r#"app="""#, "host1", "flynn_queue", DRAIN] {
        assert!(
            all.contains(hidden) && !for_apps.contains(hidden) && !for_shop.contains(hidden),
            "{hidden}"
        );
    }
    reference::check(&all, &for_apps);

    join_all((0..10).map(|_| member.get("/metrics"))).await;
    let polls = 1 + started.elapsed().as_secs() as usize / 55;
    assert!(cluster.usage_requests.load(Ordering::Relaxed) <= 4 * polls);

    let (api, hour) = (member.api(), Duration::from_secs(3600));
    let shop =
        cluster::eventually(async || api.app_metrics("shop").await.map_err(|it| it.to_string()))
            .await;
    assert_eq!(
        (shop.processes.len(), shop.processes[0].memory_bytes(), shop.missing_hosts),
        (2, 2000, 1)
    );
    assert_eq!((shop.routes.len(), shop.routes[0].name.as_str()), (1, "shop.example.com"));
    assert_eq!(api.all_app_metrics().await.unwrap(), [shop]);
    let history = api.app_metrics_history("shop", hour).await.unwrap();
    assert_eq!(history.series[0].name, format!("apps/{}?seconds=3600", cluster.shop));
    let history = admin.api().host_metrics_history(hour).await.unwrap();
    assert_eq!(history.series[0].name, "hosts?seconds=3600");
    let hosts = admin.api().host_metrics().await.unwrap();
    assert_eq!(
        Vec::from_iter(hosts.iter().map(|it| (it.id.as_str(), it.cpus))),
        [("host1", 2), ("host2", 0)]
    );
    for seconds in ["0", "-1", "x", "2592001"] {
        let refused = member.get(&format!("/apps/shop/metrics/history?seconds={seconds}")).await;
        assert!(refused.status == 400 && refused.body.contains("30 days"), "{refused:?}");
    }

    cluster.aggregator.send_replace(Aggregator::Fails);
    let size = format!("{} 7000", database_series("size_bytes", "db", 1));
    let degraded = scrape_with(&member, &[AGGREGATOR_DOWN, size.as_str()]).await;
    assert!(!degraded.contains("flynn_process_jobs{"), "{degraded}");
    assert_eq!(member.get("/apps/shop/metrics").await.status, 503);

    server.sql("UPDATE apps SET team = 'bank' WHERE name = 'shop'").await;
    assert!(!member.get("/metrics").await.body.contains("shop"), "rights are cached");
    cluster.stop().await;
}
