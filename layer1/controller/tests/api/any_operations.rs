//! Who sees and cancels operations of each kind. No worker runs, so the stored operations stay as they are.

use controller_api::{AnyOperation, AuditFilter, OperationKind, OperationRequest};
use fixture::{On, TestCluster, User};
use serde_json::json;

/// Stores a running operation with its task. `columns` and `values` are those of its table.
async fn insert(
    cluster: &TestCluster,
    table: &str,
    columns: &str,
    values: &str,
    mut report: serde_json::Value,
) {
    let id = kit_ids::OperationId::random();
    let common = json!({"id": id, "status": "running", "author": "ann", "created_at": "2020-01-01T00:00:00Z"});
    report.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
    cluster
        .sql(&format!(
            r#"INSERT INTO {table} (id, principal, report, progress {columns}) VALUES ('{id}', '{{}}', '{report}', '{{"stage": "first"}}' {values});
               INSERT INTO worker_jobs (task, run_at, due_at) VALUES ('{{"id": "{id}"}}', 'infinity', now())"#
        ))
        .await;
}

/// The team `red` has the app `shop`, the project `blog` with two services, and one running operation of each kind.
async fn start() -> TestCluster {
    let cluster = TestCluster::start_without_worker().await;
    for app in ["shop", "blog-web", "blog-db"] {
        cluster.team_app("red", app).await;
    }
    cluster.team("blue").await;
    let add = OperationRequest::new(OperationKind::Add, "postgres");
    cluster.api().start_operation("shop", &add).await.unwrap();
    let restore = json!({"kind": "app", "source": "shop", "target": "copy", "only": ["postgres"], "from": "2020-01-01T00:00:00Z"});
    insert(&cluster, "restores", ", request, team", ", '{}', 'red'", restore).await;
    cluster.post("/groups", r#"{"name": "blog", "team": "red"}"#).await.ok();
    for service in ["web", "db"] {
        cluster.put(&format!("/apps/blog-{service}/group"), r#"{"group": "blog"}"#).await.ok();
    }
    let project = r#"INSERT INTO compose_projects SELECT id, '{}' FROM groups;
        INSERT INTO compose_services
        SELECT group_id, name, id, '{"kind": "service", "label": "", "is_orphan": false, "is_stale": false, "routes": []}'
        FROM apps WHERE group_id IS NOT NULL"#;
    cluster.sql(project).await;
    let up = json!({"project": "blog", "action": "up", "steps": [{"service": "web", "text": "Created"}]});
    insert(
        &cluster,
        "compose_operations",
        ", team, group_id",
        ", 'red', (SELECT id FROM groups)",
        up,
    )
    .await;
    insert(&cluster, "backup_setups", "", "", json!({"messages": []})).await;
    cluster
}

async fn listed(user: &User, app: Option<&str>) -> Vec<AnyOperation> {
    user.api().any_operations(app).await.unwrap()
}

#[tokio::test]
async fn each_kind_has_its_own_roles() {
    let cluster = start().await;
    let root = cluster.user("root", "cluster-admin", On::Cluster).await;
    let all = listed(&root, None).await;
    let line = |it: &AnyOperation| {
        format!("{}: {} ({:?}, {:?})", it.target(), it.action, it.team, it.stage)
    };
    assert_eq!(
        Vec::from_iter(all.iter().map(line)),
        [
            r#"cluster: set up continuous backup (None, Some("first"))"#,
            r#"blog: compose up (Some("red"), Some("first"))"#,
            r#"copy: restore postgres of shop from 2020-01-01T00:00:00Z (Some("red"), Some("first"))"#,
            r#"shop: add postgres (Some("red"), Some("provision"))"#,
        ]
    );
    let of_project = cluster.user("all-services", "deployer", On::App("blog-web")).await;
    cluster.grant(&of_project.email, "deployer", On::App("blog-db")).await;
    let admin = cluster.user("admin", "admin", On::Team("red")).await;
    let callers = [
        (cluster.user("stranger", "admin", On::Team("blue")).await, [404, 404, 404, 404]),
        (cluster.user("service", "admin", On::App("blog-web")).await, [404, 404, 404, 404]),
        (cluster.user("viewer", "viewer", On::Team("red")).await, [404, 403, 404, 403]),
        (cluster.limited_token(&root, "admin", On::App("shop")).await, [404, 404, 404, 200]),
        (of_project, [404, 200, 404, 404]),
        (cluster.user("deployer", "deployer", On::Team("red")).await, [404, 200, 404, 403]),
        (cluster.limited_token(&admin, "admin", On::Team("red")).await, [404, 200, 200, 200]),
        (root, [200, 200, 200, 200]),
    ];
    for (user, statuses) in &callers {
        let seen = listed(user, None).await;
        for (operation, status) in all.iter().zip(*statuses) {
            let case = format!("{} and {}", user.email, operation.action);
            let path = format!("/operations/{}", operation.id);
            let can_cancel = seen.iter().find(|it| it.id == operation.id).map(|it| it.can_cancel);
            assert_eq!(can_cancel, (status != 404).then_some(status == 200), "{case}");
            assert_eq!(user.get(&path).await.status == 404, status == 404, "{case}");
            assert_eq!(user.post(&format!("{path}/cancel"), "").await.status, status, "{case}");
        }
    }
    // The first request counts.
    let compose = cluster.api().any_operation(&all[1].id).await.unwrap();
    assert_eq!(compose.canceled_by.as_deref(), Some("all-services@example.com"));
    assert_eq!((compose.messages.len(), all[1].messages.len()), (1, 0));

    let entries = admin.api().audit_entries(&AuditFilter::default()).await.unwrap();
    let entries = serde_json::to_string(&entries).unwrap();
    let is_audited = all.iter().map(|it| entries.contains(it.id.as_str()));
    assert_eq!(Vec::from_iter(is_audited), [false, true, true, true], "{entries}");
    for (app, id) in [("shop", &all[3].id), ("blog-db", &all[1].id)] {
        assert_eq!(Vec::from_iter(listed(&admin, Some(app)).await.iter().map(|it| &it.id)), [id]);
    }
}

#[tokio::test]
async fn messages_about_hidden_apps_and_operations_of_a_former_team_are_hidden() {
    let cluster = start().await;
    let messages = "jsonb_agg(jsonb_build_object('text', name, 'is_warning', false, 'app', id))";
    let report = format!("report || jsonb_build_object('messages', (SELECT {messages} FROM apps))");
    cluster.sql(&format!("UPDATE operations SET report = {report}")).await;
    let viewer = cluster.user("viewer", "viewer", On::App("shop")).await;
    let id = listed(&viewer, None).await.remove(0).id;
    let messages = viewer.api().any_operation(&id).await.unwrap().messages;
    assert_eq!(Vec::from_iter(messages.iter().map(|it| &it.text)), ["shop"]);

    let down = json!({"project": "old", "action": "down", "steps": []});
    insert(&cluster, "compose_operations", ", team", ", 'green'", down).await;
    cluster.team("green").await;
    let heir = cluster.user("heir", "admin", On::Team("green")).await;
    assert_eq!(listed(&heir, None).await, []);
}

#[tokio::test]
async fn a_full_list_keeps_running_operations_and_counts_no_hidden_ones() {
    let cluster = start().await;
    let finished = r#"INSERT INTO restores (id, team, request, principal, report, finished_at)
        SELECT gen_random_uuid(), 'blue', request, principal, report || '{"status": "complete"}', now()
        FROM restores, generate_series(1, 101)"#;
    cluster.sql(finished).await;
    let all = cluster.api().any_operations(None).await.unwrap();
    assert_eq!((all.len(), all.iter().filter(|it| it.can_cancel).count()), (100, 4));
    cluster.sql("UPDATE operations SET finished_at = now()").await;
    let admin = cluster.user("admin", "admin", On::Team("red")).await;
    assert_eq!(listed(&admin, None).await.len(), 3);
}
