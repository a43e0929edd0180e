//! `restart`, `check`, `stop-timeout`, `deployment`, and job names in `ps`.

use serde_json::json;

use crate::demo::{Demo, release, text, uuid};

#[tokio::test]
async fn restart_names_and_replaces_its_jobs() {
    let demo = Demo::running().await;
    let before = demo.json("-a demo ps --json").await;
    demo.check("-a demo restart web", 0, &["2| Restarting web.1...", "2| Restarted 1 job."]).await;
    let after = demo.json("-a demo ps --json").await;
    assert!(after[0]["uuid"] != before[0]["uuid"] && after[1].is_null(), "{after}");
    demo.fails("-a demo restart ''", "error: ").await;
}

#[tokio::test]
async fn ps_shows_names_and_warns_of_an_unknown_type() {
    let demo = Demo::running().await;
    demo.record_job(2, json!({"type": "", "state": "down"})).await;
    let output = demo.succeeds("-a demo ps -c").await;
    let last: Vec<_> =
        output.out.lines().filter_map(|line| line.split_whitespace().last()).collect();
    assert_eq!(last, ["NAME", "web.1"]);
    let warning = [
        "2| warning: demo has no process type \"wbe\"",
        "2| hint: list its process types with `flynn scale`",
    ];
    demo.check("-a demo ps -q -t wbe", 0, &warning).await;
    demo.check("-a demo ps -aq -t run", 0, &[&format!("1| host0-{}", uuid(2))]).await;
    let listed = demo.json("-a demo ps -t web --json").await;
    assert_eq!((listed.as_array().map(Vec::len), &listed[0]["name"]), (Some(1), &json!("web.1")));
}

#[tokio::test]
async fn scale_takes_relative_counts_and_prints_json() {
    let demo = Demo::with(release(), json!({"web": 1, "worker": 0})).await;
    demo.succeeds("-a demo scale web+1").await;
    let formation = demo.json("-a demo scale --json").await;
    assert_eq!(
        (text(&formation["app"]), text(&formation["release"])),
        (demo.id.clone(), demo.first.clone())
    );
    assert_eq!(formation["processes"], json!({"web": 2, "worker": 0}));
    assert_eq!(demo.json("-a demo scale --all --json").await, json!([formation]));
    demo.fails("-a demo scale web=2:standard-2x", "flynn limit set web").await;

    // A deployment that stops the old jobs first has lowered the formation's count.
    demo.succeeds("-a demo deployment strategy one-down-one-up").await;
    let new = json!({"app_id": demo.id, "artifacts": [demo.artifact().await], "processes": release()["processes"]});
    let new = demo.post("/releases", &new.to_string()).await.field("id");
    demo.scheduler.set_behaviour(&new, fixture::JobBehaviour::Hang);
    demo.post("/apps/demo/deploy", &json!({"id": new}).to_string()).await.ok();
    let count = async |id: &str| {
        demo.get(&format!("/apps/demo/formations/{id}")).await.ok()["processes"]["web"].take()
    };
    fixture::eventually("an old job is stopped", async || count(&demo.first).await == 1).await;
    demo.succeeds("-a demo scale -d web+1").await;
    demo.scheduler.set_behaviour(&new, fixture::JobBehaviour::Work);
    demo.settle("demo").await;
    assert_eq!(count(&new).await, 3);
}

#[tokio::test]
async fn settings_are_listed_and_changed() {
    let mut release = release();
    let service = json!({"name": "demo-web", "create": true, "check": {"type": "http", "path": "/up", "status": 204}});
    release["processes"]["web"]["ports"] =
        json!([{"port": 8080, "proto": "tcp", "service": service}]);
    let demo = Demo::with(release, json!({})).await;
    let checks = ["1| TYPE    CHECK", "1| web     GET /up, status 204", "1| worker  none"];
    demo.check("-a demo check", 0, &checks).await;
    demo.succeeds("-a demo stop-timeout set worker 90s").await;
    demo.check(
        "-a demo stop-timeout",
        0,
        &["1| TYPE    TIMEOUT", "1| web     30s", "1| worker  90s"],
    )
    .await;
    let unchanged = "2| Nothing changed: the stop timeout of worker is 90s.";
    demo.check("-a demo stop-timeout set worker 1m30s", 0, &[unchanged]).await;
    let created = "2| Created release {release}: the health check of web is GET /up, interval 5s.";
    demo.check("-a demo check set web --path /up --interval 5", 0, &[created]).await;
    let settings = demo.get("/apps/demo/processes").await.ok();
    assert_eq!(
        settings[0]["check"],
        json!({"type": "http", "interval": 5_000_000_000_u64, "path": "/up"})
    );
    assert_eq!(demo.json("-a demo check --json").await, settings);
    assert_eq!(demo.json("-a demo stop-timeout --json").await, settings);
    for (words, want) in [
        ("stop-timeout set worker 5ms", "such as 90s"),
        ("stop-timeout set worker 0", "above zero"),
        ("deployment strategy fast", "expected one of all-at-once"),
    ] {
        demo.fails(&format!("-a demo {words}"), want).await;
    }
}

#[tokio::test]
async fn a_stored_check_restarts_jobs_only_once_it_is_changed() {
    let mut release = release();
    let service = json!({"name": "demo-web", "check": {"type": "http", "path": "/up"}});
    release["processes"]["web"]["ports"] =
        json!([{"port": 8080, "proto": "tcp", "service": service}]);
    let demo = Demo::with(release, json!({})).await;
    for (change, want) in [
        ("stop-timeout set web 5", "GET /up"),
        ("check set web --path /a", "GET /a, restart after 1m0s"),
        ("check set web --restart-after never", "GET /a"),
        ("check set web --path /b", "GET /b"),
        (
            "check set web --path /b --timeout 30 --header Key:abc",
            "GET /b, headers Key, timeout 30s",
        ),
        ("check set web --path /c --restart-after 5", "GET /c, restart after 5s"),
        ("check set web --command up --restart-after 9", "\"up\", restart after 9s"),
        ("check unset web", "a TCP connection"),
    ] {
        demo.succeeds(&format!("-a demo {change}")).await;
        let listed = demo.succeeds("-a demo check").await.out;
        assert!(listed.contains(&format!("{want}\n")), "{change}: {listed}");
    }
    for (words, want) in [
        ("worker --restart-after 5", "it has no health check"),
        ("web --restart-after 61m", "expected 1 to 3600"),
        ("web --restart-after 5 --interval 5", "--path"),
    ] {
        demo.fails(&format!("-a demo check set {words}"), want).await;
    }
}

#[tokio::test]
async fn deployments_and_their_strategy_are_listed() {
    let demo = Demo::running().await;
    assert_eq!(demo.json("-a demo deployment strategy --json").await, "all-at-once");
    demo.check("-a demo deployment strategy one-by-one", 0, &[]).await;
    assert_eq!(demo.get("/apps/demo").await.field("strategy"), "one-by-one");
    demo.succeeds("-a demo restart").await;
    let id = demo.get("/apps/demo/deployments").await.ok()[0]["id"].take();
    assert_eq!(demo.json("-a demo deployment --json").await[0]["id"], id);
    let listed = demo.succeeds("-a demo deployment").await;
    assert!(listed.rows()[1].ends_with(" restart"), "{listed:?}");
}

#[tokio::test]
async fn further_ports_get_services_and_routes() {
    let demo = Demo::running().await;
    demo.fails("-a demo route add udp", "error: app demo has no UDP port").await;
    demo.fails("-a demo port add web 53/sctp", "error: ").await;
    let added = demo.succeeds("-a demo port add web 53/udp").await;
    assert!(added.err.contains("route add udp -s demo-web-53-udp\n"), "{added:?}");
    demo.succeeds("-a demo port add web 53").await;
    let ports = demo.json("-a demo port --json").await;
    for (proto, service) in [("udp", "demo-web-53-udp"), ("tcp", "demo-web-53")] {
        let port = json!({"type": "web", "port": 53, "proto": proto, "service": service});
        assert!(ports.as_array().unwrap().contains(&port), "{ports}");
    }

    // Each protocol has its own port numbers.
    for command in ["udp", "tcp -s demo-web-53"] {
        let route = demo.succeeds(&format!("-a demo route add {command}")).await;
        assert!(route.out.ends_with(" listening on port 3000\n"), "{route:?}");
    }
    let refused = ["route add udp -p 3000", "port remove web 53/udp", "port remove web 54"];
    for (command, cause) in refused.iter().zip(["Duplicate", "remove the route", "no port 54/tcp"])
    {
        let output = demo.flynn(&format!("-a demo {command}")).await;
        assert!(output.status == 1 && output.err.contains(cause), "{output:?}");
    }
    demo.succeeds("-a demo route remove udp:3000").await;
    demo.succeeds("-a demo port remove web 53/udp").await;
    let listed = demo.succeeds("-a demo port").await.out;
    assert!(listed.contains("53/tcp") && !listed.contains("53/udp"), "{listed}");
}

#[tokio::test]
async fn files_are_added_shown_and_removed() {
    let demo = Demo::running().await;
    std::fs::write(demo.user.environment.directory.join("local.conf"), "key = 1\n").unwrap();
    demo.succeeds("-a demo file add local.conf /etc/app.conf --mode 600 --owner 33").await;
    let listed = json!([{"path": "/etc/app.conf", "mode": 0o600, "uid": 33}]);
    assert_eq!(demo.json("-a demo file --json").await, listed);
    assert_eq!(demo.succeeds("-a demo file show /etc/app.conf").await.out, "key = 1\n");
    demo.fails("-a demo file add local.conf app.conf", "expected an absolute path").await;
    demo.succeeds("-a demo file remove /etc/app.conf").await;
    demo.fails("-a demo file show /etc/app.conf", "demo has no file").await;
    let error = demo.flynn("-a demo file remove /etc/app.conf").await.err;
    assert!(error.starts_with("error: demo has no file"), "{error}");
}

#[tokio::test]
async fn process_settings_and_command_checks_are_set_and_unset() {
    let demo = Demo::running().await;
    demo.succeeds("-a demo process set worker --entrypoint '' --command a~&&~b --user www").await;
    demo.succeeds("-a demo check set worker --command ping~-q --threshold 5").await;
    demo.succeeds("-a demo process unset worker user").await;
    let run = json!({"entrypoint": [], "command": ["/bin/sh", "-c", "a && b"],
        "check": {"command": ["ping", "-q"], "retries": 5}});
    assert_eq!(demo.json("-a demo process --json").await[1]["run"], run);
    assert!(
        demo.succeeds("-a demo check").await.out.contains("the command \"ping -q\", threshold 5")
    );
    demo.fails("-a demo process set worker --entrypoint a|b", "use a JSON list").await;
}
