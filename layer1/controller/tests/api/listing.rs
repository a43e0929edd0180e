//! `GET /apps` in a large cluster: what each user sees, and the latency by token and by cluster key.

use std::time::Instant;

use kit_http::Request;

use crate::support::Server;
use crate::users::On;

/// 1,000 apps in 100 teams, and 97 users with a grant and a token each.
const CLUSTER: &str = "
    INSERT INTO teams (name) SELECT 'team' || n FROM generate_series(0, 99) n;
    INSERT INTO apps (id, name, team, meta, strategy, deploy_timeout)
        SELECT gen_random_uuid(), 'app' || n, 'team' || n % 100, '{\"gc.max_inactive_slug_releases\": \"10\"}',
            'all-at-once', 120
        FROM generate_series(1, 1000) n;
    INSERT INTO users (email) SELECT n || '@example.com' FROM generate_series(1, 97) n;
    INSERT INTO grants (user_id, team, role) SELECT id, 'team' || split_part(email, '@', 1), 'deployer' FROM users;
    INSERT INTO tokens (digest, user_id, name) SELECT sha256(email::bytea), id, 'ci' FROM users;";

/// `script/bench apps` runs this with more rounds.
#[tokio::test]
async fn users_list_their_apps_among_a_thousand() {
    let server = Server::start().await;
    server.sql(CLUSTER).await;
    let admin = server.user("admin", "cluster-admin", On::Cluster).await;
    let member = server.user("member", "viewer", On::Team("team0")).await;
    let auditor = server.user("auditor", "viewer", On::Team("team0")).await;
    server
        .sql(
            "INSERT INTO grants (user_id, team, role) SELECT id, name, 'viewer' FROM users, teams
             WHERE email = 'auditor@example.com' ON CONFLICT DO NOTHING; ANALYZE",
        )
        .await;
    let mut callers = [
        ("cluster key", &server.http, 1000),
        ("cluster admin", &admin.http, 1000),
        ("viewer of all teams", &auditor.http, 1000),
        ("viewer of one team", &member.http, 10),
    ]
    .map(|caller| (caller, Vec::new()));
    for ((name, http, count), _) in &callers {
        let apps: Vec<controller_api::App> = http.get_json("/apps").await.unwrap();
        assert_eq!(apps.len(), *count, "{name}");
    }
    let rounds = std::env::var("ROUNDS").map_or(1, |text| text.parse().unwrap());
    for round in 0..rounds {
        // Each round begins with another caller.
        for turn in 0..callers.len() {
            let ((_, http, _), times) = &mut callers[(round + turn) % 4];
            let start = Instant::now();
            http.send(Request::get("/apps")).await.unwrap().bytes().await.unwrap();
            times.push(start.elapsed().as_secs_f64() * 1000.0);
        }
    }
    let medians = callers.map(|((name, ..), mut times)| {
        times.sort_by(f64::total_cmp);
        (name, times[times.len() / 2])
    });
    for (name, median) in medians {
        println!("{name}: {median:.2} ms, ratio {:.2}", median / medians[0].1);
    }
    server.stop().await;
}
