//! The requests of the authorization test: at least one for each endpoint. The roles are stated here independently of
//! the route table. Placeholders such as `$release` are defined in `world`.

use super::case::Needs::{
    Admin, Anybody, ClusterAdmin, Deployer, Nothing, Password, TeamAdmin, TeamDeployer, TeamViewer,
    Viewer,
};
use super::case::{Case, case};

const JSON: &str = "application/json";

pub(super) fn all() -> Vec<Case> {
    let topics = [
        apps, releases, builds, forges, processes, routes, resources, volumes, drains, alerts,
        accounts, sso, teams, cluster,
    ];
    topics.into_iter().flat_map(|topic: fn() -> Vec<Case>| topic()).collect()
}

fn apps() -> Vec<Case> {
    vec![
        case("GET /events", Viewer).accept(JSON),
        case("GET /events?app_id=$app", Viewer).accept(JSON),
        case("GET /events?object_id=$release", Viewer).accept(JSON).filter(),
        case("GET /events/$event", Viewer),
        case("GET /apps", Viewer),
        case("POST /apps", TeamAdmin).body(r#"{"name": "new", "team": "$team"}"#),
        case("GET /groups", Viewer),
        case("POST /groups", TeamAdmin).body(r#"{"name": "new", "team": "$team"}"#),
        case("GET /groups/$group", TeamViewer),
        case("DELETE /groups/$group", TeamAdmin),
        case("GET /compose", Viewer),
        case("GET /compose/$group", TeamViewer),
        case("GET /compose/$group/source", TeamDeployer).status(409),
        case("GET /compose/$group/variables", TeamDeployer),
        case("POST /compose/$group/plan", TeamDeployer).body(r#"{"action": "down"}"#),
        case("POST /compose/$group/operations", TeamDeployer).body(r#"{"action": "down"}"#),
        case("GET /compose/$group/operations/$composing", TeamViewer),
        case("DELETE /compose/$group/operations/$composing", TeamDeployer),
        case("GET /compose/$group/definition", TeamDeployer),
        case("POST /compose/new/import", TeamAdmin)
            .body(r#"{"team": "$team", "definition": {"format": 1, "data": {}}}"#)
            .status(400),
        case("POST /compose/$group/import/start", TeamAdmin)
            .body(r#"{"definition": {"format": 1, "data": {}}}"#)
            .status(409),
        case("GET /deleted-projects", Viewer),
        case("POST /deleted-projects/$operation/restore", TeamAdmin).status(409),
        case("GET /templates", Anybody),
        case("GET /catalog", Anybody).status(400),
        case("GET /catalog/notes", Anybody).status(400),
        case("PUT /apps/$app/group", TeamDeployer).body(r#"{"group": "$group"}"#),
        case("DELETE /apps/$app/group", TeamDeployer),
        case("PATCH /apps/$app/host-aliases", Deployer).body(r#"{"set": {"db": "URL"}}"#),
        case("GET /apps/$app", Viewer),
        case("GET /apps/$app_id", Viewer),
        case("POST /apps/$app", Deployer).body(r#"{"strategy": "one-by-one"}"#),
        case("DELETE /apps/$app", Admin),
        case("GET /apps/$app/info", Viewer),
        case("GET /apps/$app/role", Viewer),
        case("GET /apps/$app/status", Viewer),
        case("GET /app-statuses", Viewer),
        case("POST /apps/$app/meta", Deployer).body(r#"{"meta": {"a": "b"}}"#),
        case("POST /apps/$app/rename", Admin).body(r#"{"name": "renamed"}"#),
        case("GET /apps/$app/consents", Viewer),
        case("POST /apps/$app/consents", Deployer).body(r#"{"risk": "public-site"}"#),
        case("DELETE /apps/$app/consents/temporary-sqlite", Deployer),
    ]
}

fn releases() -> Vec<Case> {
    let release = r#"{"app_id": "$app_id", "artifacts": ["$artifact"], "env": {"KEY": "SECRET-shopapp-set"}}"#;
    let artifact = r#"{"type": "file", "uri": "http://blobstore.discoverd/new"}"#;
    vec![
        case("GET /releases", Viewer),
        case("POST /releases", Deployer).body(release),
        case("GET /releases/$release", Viewer),
        case("GET /apps/$app/releases", Viewer),
        case("GET /apps/$app/releases/$release", Viewer),
        case("DELETE /apps/$app/releases/$old_release", Deployer),
        case("GET /apps/$app/release", Viewer),
        case("PUT /apps/$app/release", Deployer).body(r#"{"id": "$old_release"}"#),
        case("GET /apps/$app/releases/$old_release/rollback", Viewer),
        case("POST /apps/$app/gc", Deployer),
        case("POST /apps/$app/deploy", Deployer)
            .body(r#"{"id": "$old_release", "base": "$release"}"#),
        // An app cannot be promoted to itself.
        case("POST /apps/$app/promote", Deployer)
            .body(r#"{"from": "$app", "release": "$release"}"#)
            .status(400),
        case("POST /apps/$app/promote", TeamDeployer).body(r#"{"from": "siblingapp"}"#),
        case("GET /apps/$app/deployments", Viewer),
        case("GET /deployments/$deployment", Viewer),
        case("POST /apps/$app/deployments/$deployment/cancel", Deployer).body("{}").status(409),
        case("GET /artifacts", Viewer),
        case("POST /artifacts?app=$app", ClusterAdmin).body(artifact).for_builds(),
        case("GET /artifacts/$artifact", Viewer),
        // There is no blob store.
        case("GET /apps/$app/artifacts/$artifact/layers/$layer", Deployer).status(503),
        case("POST /apps/$app/artifacts", Deployer).body("not an archive").status(400),
        case("GET /apps/$app/run-image", Deployer),
        case("GET /apps/$app/database-tools/$app", Deployer).status(404),
    ]
}

fn builds() -> Vec<Case> {
    let key = r#"{"key": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti"}"#;
    let unknown = "0e000000-0000-4000-8000-000000000000";
    vec![
        case("POST /apps/$app/deploy-build", Deployer)
            .body(r#"{"build": {"artifact": "$artifact", "env": {"KEY": "SECRET-shopapp-set"}}}"#),
        case("GET /apps/$app/source", Viewer),
        case("POST /apps/$app/redeploy", Deployer),
        // The release records no source.
        case("POST /apps/$app/rebuild", Deployer).status(400),
        case("GET /apps/$app/builds", Viewer),
        case("POST /apps/$app/builds", Deployer)
            .body(r#"{"git": {"url": "https://me:SECRET-new@git.example.com/new.git"}}"#),
        case("POST /apps/$app/setup", Deployer)
            .body(r#"{"env": {"KEY": "SECRET-new"}, "build": {"image": "nginx"}}"#),
        case("POST /apps/$app/builds/archive", Deployer).body("not an archive").status(400),
        case("POST /apps/$app/pushes", Deployer).body("{}"),
        case("GET /apps/$app/builds/$build", Viewer),
        case("GET /apps/$app/builds/$build/output", Viewer),
        case("DELETE /apps/$app/builds/$build", Deployer),
        // There is no blob store.
        case("DELETE /apps/$app/build-cache", Deployer).status(503),
        case("PUT /teams/$team/build-contexts/invalid", TeamDeployer).body("x").status(400),
        // The app has code.
        case("PUT /apps/$app/compose", TeamAdmin).body(r#"{"project": "new"}"#).status(409),
        case("GET /apps/$app/deploy-key", Deployer),
        case("POST /apps/$app/deploy-key", Admin),
        case("POST /build-claims", ClusterAdmin),
        case(&format!("PUT /build-claims/{unknown}"), ClusterAdmin).body("{}").status(409),
        case("GET /keys", Anybody),
        case("POST /keys", Password).body(key),
        case(&format!("DELETE /keys/{unknown}"), Password).status(404),
        case("GET /ssh", Anybody),
        case("GET /ssh/host-key", ClusterAdmin),
        case("POST /ssh/logins", ClusterAdmin).body(r#"{"fingerprint": "unknown"}"#).status(404),
        case("POST /ssh/logouts", ClusterAdmin).body(r#"{"secret": "SECRET-unknown"}"#),
    ]
}

fn processes() -> Vec<Case> {
    let job = r#"{"uuid": "$job", "app": "$app_id", "release": "$release", "state": "down"}"#;
    vec![
        case("GET /formations?active=true", Viewer),
        case("GET /formations?since=2020-01-01T00:00:00Z", ClusterAdmin).stream_until("0001-01-01"),
        case("GET /apps/$app/formations", Viewer),
        case("GET /apps/$app/formations/$release", Viewer),
        case("GET /apps/$app/formations/$release?expand=true", Viewer),
        case("PUT /apps/$app/formations/$release", Deployer).body(r#"{"processes": {"web": 2}}"#),
        case("DELETE /apps/$app/formations/$release", Deployer),
        case("PUT /apps/$app/scale/$release", Deployer)
            .body(r#"{"state": "pending", "new_processes": {"web": 2}}"#),
        case("POST /apps/$app/restart", Deployer).body(r#"{"target": "$job"}"#),
        case("GET /apps/$app/processes", Viewer),
        case("PUT /apps/$app/processes/web/check", Deployer).body(r#"{"path": "/up"}"#),
        case("DELETE /apps/$app/processes/web/check", Deployer),
        case("PUT /apps/$app/processes/web/stop-timeout", Deployer)
            .body(r#"{"stop_timeout": 5000000000}"#),
        case("DELETE /apps/$app/processes/web/stop-timeout", Deployer),
        case("GET /apps/$app/scaling", Viewer),
        case("PUT /apps/$app/scaling/web", Deployer).body(r#"{"sleep_after": 900000000000}"#),
        case("PUT /apps/$app/processes/web/ports/udp/53", Deployer),
        case("DELETE /apps/$app/processes/web/ports/udp/54", Deployer),
        case("PATCH /apps/$app/processes/web/run", Deployer).body(r#"{"set": {"user": "www"}}"#),
        case("GET /apps/$app/files", Deployer),
        case("PATCH /apps/$app/files", Deployer)
            .body(r#"{"set": [{"path": "/a", "content": "YQ=="}]}"#),
        case("PATCH /apps/$app/env", Deployer).body(r#"{"set": {"A": "SECRET-shopapp"}}"#),
        case("PATCH /apps/$app/processes/web/limits", Deployer).body(r#"{"cpu": 500}"#),
        case("PATCH /apps/$app/processes/web/volumes", Deployer).body(r#"{"add": {"/added": 0}}"#),
        case("GET /active-jobs", Viewer),
        case("GET /apps/$app/jobs", Viewer),
        case("POST /apps/$app/jobs", Deployer).body(
            r#"{"release": "$release", "release_env": true, "env": {"A": "SECRET-shopapp"}}"#,
        ),
        case("GET /apps/$app/jobs/$job", Viewer),
        case("PUT /apps/$app/jobs/$job", ClusterAdmin).body(job),
        case("DELETE /apps/$app/jobs/$job", Deployer),
        case("POST /apps/$app/jobs/$job/exec", Deployer)
            .body(r#"{"env": {"A": "SECRET-shopapp"}}"#)
            .upgrade(),
        case("POST /apps/$app/jobs/$job/exec-as", Deployer).body(r#"{"user": "root"}"#).upgrade(),
        case("POST /apps/$app/jobs/$job/copy", Deployer)
            .body(r#"{"direction": "download", "path": "/data"}"#)
            .upgrade(),
        case("GET /apps/$app/schedules", Viewer),
        case("POST /apps/$app/schedules", Deployer)
            .body(r#"{"schedule": "@daily", "command": "a"}"#),
        case("DELETE /apps/$app/schedules/$schedule", Deployer),
        case("POST /apps/$app/schedules/$schedule/pause", Deployer),
        case("POST /apps/$app/schedules/$schedule/resume", Deployer),
        case("GET /apps/$app/schedules/$schedule/runs", Viewer),
        case("POST /apps/$app/schedules/$schedule/runs", Deployer),
        case("GET /apps/$app/runs", Viewer),
        case("POST /apps/$app/runs", Deployer).body(r#"{"release": "$release", "retries": 1}"#),
        case("GET /apps/$app/runs/$run", Viewer),
        case("GET /apps/$app/runs/$run/output", Viewer),
        case("DELETE /apps/$app/runs/$run", Deployer),
        case("GET /apps/$app/log?job_id=$job", Viewer),
        case("GET /apps/$app/log", Viewer).stream_until("eof"),
        case("GET /apps/$app/log/search?source=app,flynn", Viewer).stream_until("eof"),
        case("GET /apps/$app/log/router", Viewer),
        case("PUT /apps/$app/log/router?wait=0", Admin).body(r#"{"enabled": true}"#),
        case("GET /scheduler-changes", ClusterAdmin),
        case("POST /scheduler-records", ClusterAdmin).body("[]"),
        case("POST /scheduler-turns", ClusterAdmin),
    ]
}

fn routes() -> Vec<Case> {
    vec![
        case("GET /routes", Viewer),
        case("GET /apps/$app/routes", Viewer),
        case("POST /apps/$app/routes", Admin).body(
            r#"{"type": "http", "domain": "new.example.org", "service": "$service",
                "certificate": {"routes": ["$route"]}}"#,
        ),
        case("GET /apps/$app/routes/http/$route", Viewer),
        case("PUT /apps/$app/routes/http/$route", Admin)
            .body(r#"{"type": "http", "domain": "$domain", "service": "$service"}"#),
        case("DELETE /apps/$app/routes/http/$route", Admin),
        // A domain cannot be moved to its own app.
        case("POST /apps/$app/routes/http/$route/move", Admin)
            .body(r#"{"app": "$app"}"#)
            .status(400),
        case("GET /apps/$app/routes/http/$route/check", Viewer),
        case("GET /apps/$app/routers?wait=0", Viewer),
        case("GET /apps/$app/maintenance", Viewer),
        case("PUT /apps/$app/maintenance?wait=0", Deployer).body(r#"{"enabled": true}"#),
    ]
}

fn resources() -> Vec<Case> {
    let operation = |members: &str| {
        case("POST /apps/$app/operations", Admin)
            .body(&format!(r#"{{"provider": "postgres", {members}}}"#))
    };
    let restore = r#"{"database": "$database", "at": "2020-01-01T00:00:00Z", "into": {"PGDATABASE": "$database"}}"#;
    vec![
        case("GET /providers", Anybody),
        case("POST /providers", ClusterAdmin)
            .body(r#"{"name": "new", "url": "http://user:SECRET-provider@new.discoverd/"}"#),
        case("GET /providers/postgres", Anybody),
        case("GET /providers/postgres/status", Anybody),
        case("GET /providers/broken/status", Anybody).status(500),
        case("POST /providers/postgres/start", Admin),
        case("GET /resources", Viewer),
        case("GET /providers/postgres/resources", Viewer),
        case("POST /providers/postgres/resources", Admin).body(r#"{"apps": ["$app"]}"#),
        case("POST /providers/postgres/resources", Admin)
            .body(r#"{"apps": ["$app"], "config": {"restore": "/databases/u:$removed"}}"#),
        case("GET /providers/postgres/removed-resources", Viewer),
        case("GET /providers/postgres/removed-resources?moved=true", Viewer),
        case("POST /providers/postgres/removed-resources/purge", Admin)
            .body(r#"{"id": "/databases/u:$removed"}"#),
        case("GET /providers/postgres/resources/$resource", Viewer),
        case(
            "PUT /providers/postgres/resources/0e000000-0000-4000-8000-000000000000",
            ClusterAdmin,
        )
        .body(r#"{"external_id": "new", "apps": ["$app"]}"#),
        case("DELETE /providers/postgres/resources/$resource?app=$app", Admin),
        // The resource is already attached.
        case("PUT /providers/postgres/resources/$resource/apps/$app", Admin).status(409),
        case("DELETE /providers/postgres/resources/$resource/apps/$app", Admin),
        case("GET /providers/postgres/resources/$resource/usage", Viewer),
        case("POST /providers/postgres/resources/$resource/credentials", Admin),
        case("GET /providers/postgres/resources/$resource/dump", Deployer),
        case("PUT /providers/postgres/resources/$resource/dump", Admin).body("a dump"),
        case("POST /providers/postgres/resources/$resource/copy", Admin)
            .body(r#"{"from": "$source"}"#),
        case("POST /providers/postgres/resources/$resource/load", Deployer).body("a dump"),
        // The resource is not a Redis database.
        case("GET /apps/$app/resources/$resource/settings", Viewer).status(400),
        case("PATCH /apps/$app/resources/$resource/settings", Admin).body("{}").status(400),
        case("GET /apps/$app/resources", Viewer),
        operation(r#""kind": "add""#),
        operation(r#""kind": "restore", "removed": "/databases/u:$removed""#),
        operation(r#""kind": "attach", "resource": "$source", "replace": "$resource""#),
        operation(r#""kind": "remove", "resource": "$resource""#),
        operation(r#""kind": "rotate", "resource": "$resource""#),
        operation(r#""kind": "fork", "resource": "$source", "replace": "$resource""#),
        operation(r#""kind": "recover", "database": "$database", "at": "2020-01-01T00:00:00Z""#),
        case("GET /apps/$app/operations", Viewer),
        case("GET /apps/$app/operations/$operation", Viewer),
        case("GET /operations", Viewer),
        case("GET /operations?app=$app", Viewer),
        case("GET /operations/$operation", Viewer),
        case("GET /operations/$composing", TeamViewer),
        case("POST /operations/$operation/cancel", Admin).status(409),
        case("POST /operations/$composing/cancel", TeamDeployer),
        case("GET /apps/$app/resources/$resource/info", Viewer),
        case("GET /apps/$app/resources/$resource/copies", Admin),
        case("GET /apps/$app/resources/$resource/sessions", Deployer),
        case("POST /apps/$app/resources/$resource/sessions/close", Deployer).body("{}"),
        case("GET /apps/$app/resources/$resource/slow-queries", Deployer),
        case("POST /apps/$app/resources/$resource/console-login", Deployer),
        // It has no URL, and is not on a team's server.
        case("GET /apps/$app/resources/$resource/urls", Deployer).status(400),
        case("GET /apps/$app/resources/$resource/log", Deployer).status(400),
        case("PUT /apps/$app/resources/$resource/read-only-login", Admin).status(400),
        case("DELETE /apps/$app/resources/$resource/read-only-login", Admin).status(400),
        case("POST /apps/$app/resources/$resource/reset", Admin),
        case("POST /apps/$app/resources/$resource/tunnel", Deployer).upgrade(),
        case("GET /database-servers", Viewer),
        case("GET /database-servers/$server", TeamViewer),
        case("PATCH /database-servers/$server", TeamAdmin).body("{}"),
        case("GET /database-servers/$server/settings", TeamViewer),
        case("PATCH /database-servers/$server/settings", TeamAdmin).body("{}"),
        case("DELETE /database-servers/$server", TeamAdmin),
        // It has no release.
        case("POST /database-servers/$server/start", ClusterAdmin).status(400),
        case("GET /databases/postgres", ClusterAdmin),
        case("POST /databases/postgres/failover", ClusterAdmin).body("{}"),
        // The fake server has no status, and there is no backup service.
        case("POST /databases/postgres/alone", ClusterAdmin).body("{}").status(409),
        case("GET /databases/postgres/backups", Viewer).status(503),
        case("POST /databases/postgres/restores", Admin).body(restore).status(503),
        case("GET /databases/postgres/restores/$database", Admin).status(503),
    ]
}

fn volumes() -> Vec<Case> {
    let volume = r#"{"id": "$volume", "host_id": "host0", "type": "data", "state": "created",
        "app": "$app_id", "release": "$release"}"#;
    vec![
        case("GET /volumes", Viewer),
        case("PUT /volumes/$volume", ClusterAdmin).body(volume),
        case("GET /apps/$app/volumes", Viewer),
        case("GET /apps/$app/volumes/persistent", Viewer),
        case("POST /apps/$app/volumes/claim", ClusterAdmin)
            .body(r#"{"release": "$release", "type": "web", "host": "host0"}"#),
        case("GET /apps/$app/volumes/$volume", Viewer),
        case("GET /apps/$app/volumes/$volume/files", Deployer),
        case("POST /apps/$app/volumes?release=$release&type=web&path=/new&host=host0", Admin)
            .body("files"),
        case("DELETE /apps/$app/volumes?type=web&path=/data", Admin),
        case("POST /apps/$app/volumes/restore?type=web&path=/removed", Admin),
        case("GET /apps/$app/volumes/orphaned", Admin),
        case("POST /apps/$app/volumes/adopt?from=gone&type=web&path=/data", Admin).status(400),
        case("POST /apps/$app/volumes/resize?type=web&path=/data", Admin)
            .body(r#"{"size": 2147483648}"#),
        // The ID in the path is ignored.
        case("PUT /apps/$app/volumes/any/decommission", Admin).body(r#"{"id": "$volume"}"#),
        // The cluster has one host.
        case("POST /apps/$app/volume-moves", ClusterAdmin)
            .body(r#"{"volume": "$volume"}"#)
            .status(400),
        case("GET /apps/$app/volume-moves", ClusterAdmin),
        case("GET /apps/$app/volume-moves/$operation", ClusterAdmin),
        case("POST /apps/$app/volume-moves/$operation/cancel", ClusterAdmin),
    ]
}

fn forges() -> Vec<Case> {
    let approval = format!(r#"{{"commit": "{}"}}"#, "a".repeat(40));
    vec![
        case("GET /apps/$app/forge", Viewer),
        case("POST /apps/$app/forge", Admin)
            .body(r#"{"url": "https://github.com/a/b"}"#)
            .status(409),
        case("PUT /apps/$app/forge", Admin).body(r#"{"preview_limit": 0}"#),
        case("DELETE /apps/$app/forge", Admin),
        case("POST /apps/$app/forge/builds", Deployer),
        case("POST /hooks/$link", Nothing).body("{}").status(401),
        case("GET /apps/$app/deploy-hook", Viewer),
        // The app has one, and the cluster has no dashboard.
        case("POST /apps/$app/deploy-hook", Admin).status(409),
        case("POST /apps/$app/deploy-hook/key", Admin).status(409),
        case("DELETE /apps/$app/deploy-hook", Admin),
        case("POST /deploy-hook", Nothing).status(401),
        case("GET /apps/$app/previews", Viewer),
        case("POST /apps/$app/previews/1/approval", Deployer).body(&approval),
        case("DELETE /apps/$app/previews/1", Deployer),
        case("GET /apps/$app/preview-env", Deployer),
        case("POST /apps/$app/preview-env", Deployer).body(r#"{"KEY": "SECRET-new"}"#),
        case("GET /teams/$team/github-apps", TeamAdmin),
        // The cluster has no dashboard.
        case("POST /teams/$team/github-manifests", TeamAdmin).body("{}").status(409),
        case("POST /teams/$team/github-apps", TeamAdmin)
            .body(r#"{"code": "a", "state": "b"}"#)
            .status(400),
        case("DELETE /teams/$team/github-apps/$github", TeamAdmin),
        // The App's key is invalid.
        case("GET /teams/$team/github-apps/$github/repositories", TeamAdmin).status(409),
    ]
}

fn alerts() -> Vec<Case> {
    let channel = r#"{"url": "https://198.51.100.7/SECRET-new"}"#;
    let existing = super::world::ALERT_CHANNEL;
    // The existing channels have an address that is not allowed, so their tests fail without a connection.
    vec![
        case("GET /apps/$app/alerts", Viewer),
        case("GET /apps/$app/alert-channels", Admin),
        case("POST /apps/$app/alert-channels", Admin).body(channel),
        case("PUT /apps/$app/alert-channels/$channel", Admin).body(r#"{"deployments": true}"#),
        case("DELETE /apps/$app/alert-channels/$channel", Admin),
        case("POST /apps/$app/alert-channels/$channel/test", Admin).status(409),
        case("GET /alerts", ClusterAdmin),
        case("GET /alert-channels", ClusterAdmin),
        case("POST /alert-channels", ClusterAdmin).body(channel),
        case(&format!("PUT /alert-channels/{existing}"), ClusterAdmin)
            .body(r#"{"deployments": true}"#),
        case(&format!("DELETE /alert-channels/{existing}"), ClusterAdmin),
        case(&format!("POST /alert-channels/{existing}/test"), ClusterAdmin).status(409),
    ]
}

fn accounts() -> Vec<Case> {
    let password = r#"{"password": "SECRET-password"}"#;
    vec![
        case("POST /login", Nothing)
            .body(r#"{"email": "person@example.com", "password": "SECRET-password"}"#),
        case("POST /logout", Password),
        case("GET /whoami", Anybody).for_builds(),
        case("PUT /account/password", Password)
            .body(r#"{"password": "SECRET-password", "new_password": "SECRET-password-2"}"#),
        case("GET /account/credentials", Password),
        case("DELETE /account/credentials", Password),
        case("POST /account/totp", Password).body(password),
        // The account has no second factor.
        case("POST /account/totp/confirm", Password).body(r#"{"totp": "123456"}"#).status(409),
        case("POST /account/totp/recovery-codes", Password).body(password).status(409),
        case("POST /account/totp/disable", Password).body(password).status(409),
        case("GET /tokens", Viewer),
        case("POST /tokens", Deployer)
            .body(r#"{"name": "new", "app": "$app", "role": "deployer"}"#)
            .unlimited(),
        case("POST /tokens", TeamViewer)
            .body(r#"{"name": "new", "team": "$team", "role": "viewer"}"#)
            .unlimited(),
        case("POST /tokens", Anybody).body(r#"{"name": "new"}"#).unlimited(),
        case("DELETE /tokens/$token", Admin).private(),
        case("GET /users", Viewer),
        case("GET /users/$user", Admin).private(),
        case("DELETE /users/$user", ClusterAdmin),
        case("POST /users/$user/reset", ClusterAdmin),
        case("GET /invitations", Viewer),
        case("POST /invitations", Admin)
            .body(r#"{"email": "new@example.com", "app": "$app", "role": "admin"}"#)
            .unlimited(),
        case("POST /invitations", TeamAdmin)
            .body(r#"{"email": "new@example.com", "team": "$team", "role": "viewer"}"#)
            .unlimited(),
        case("POST /invitations", ClusterAdmin)
            .body(r#"{"email": "new@example.com", "role": "cluster-admin"}"#)
            .unlimited(),
        case("DELETE /invitations/$invitation", Admin).private(),
        case("GET /invite", Nothing),
        case("POST /invite/inspect", Nothing).body(r#"{"code": "$app-code"}"#),
        case("POST /invite/accept", Nothing)
            .body(r#"{"code": "$app-code", "password": "SECRET-password"}"#),
        case("GET /dashboard", Anybody),
        case("POST /setup/link", ClusterAdmin).status(409),
        case("POST /setup/inspect", Nothing).body(r#"{"code": "setup"}"#).status(409),
        case("POST /setup/accept", Nothing)
            .body(r#"{"code": "setup", "email": "new@example.com", "password": "SECRET-password"}"#)
            .status(409),
    ]
}

/// The cluster has no identity provider and no dashboard.
fn sso() -> Vec<Case> {
    let login = r#"{"email": "person@example.com", "password": "SECRET-password"}"#;
    vec![
        case("GET /login/methods", Nothing),
        case("GET /sso", ClusterAdmin),
        case("PUT /sso", ClusterAdmin)
            .body(r#"{"issuer": "none", "client_id": "flynn", "client_secret": "SECRET-new"}"#)
            .status(400)
            .unlimited(),
        case("DELETE /sso", ClusterAdmin).status(404).unlimited(),
        case("DELETE /sso/identities/new@example.com", ClusterAdmin).status(404).unlimited(),
        case("POST /sso/start", Nothing).status(409),
        case("POST /sso/finish", Nothing)
            .body(r#"{"secret": "SECRET-new", "state": "a", "code": "b"}"#)
            .status(403),
        case("POST /sso/link", Nothing)
            .body(&format!(r#"{{"secret": "SECRET-new", "login": {login}}}"#))
            .status(403),
        case("POST /invite/claim", Password).body(r#"{"code": "unknown"}"#).status(404),
        case("POST /login/requests", Nothing).status(409),
        case(&format!("PUT /login/approvals/{}", "a".repeat(64)), Password),
        case("POST /login/redeem", Nothing).body(r#"{"secret": "SECRET-new"}"#),
        case("GET /apps/$app/trust-rules", Admin),
        case("POST /apps/$app/trust-rules", Admin)
            .body(r#"{"name": "new", "issuer": "https://ci.invalid", "audience": "a", "subject": "b"}"#)
            .unlimited(),
        case("DELETE /apps/$app/trust-rules/ci", Admin),
        case("POST /login/exchange", Nothing)
            .body(r#"{"app": "unknown", "token": "SECRET-new"}"#)
            .status(403),
    ]
}

fn teams() -> Vec<Case> {
    let role = r#"{"role": "deployer"}"#;
    vec![
        case("GET /teams", Viewer),
        case("POST /teams", ClusterAdmin).body(r#"{"name": "new"}"#),
        case("GET /teams/$team", TeamViewer),
        case("DELETE /teams/empty", ClusterAdmin),
        case("PUT /teams/$team/members/$member", TeamAdmin).body(role).unlimited(),
        case("DELETE /teams/$team/members/$member", TeamAdmin),
        case("GET /teams/$team/env", TeamViewer),
        case("PATCH /teams/$team/env", TeamDeployer).body(r#"{"write_only": {"A": "SECRET-new"}}"#),
        case("GET /apps/$app/shared-env", Viewer),
        case("GET /apps/$app/write-only-values?ids=", ClusterAdmin).status(403),
        case("GET /teams/$team/quota", TeamViewer),
        case("PUT /teams/$team/quota", ClusterAdmin).body(r#"{"apps": 5}"#),
        case("GET /apps/$app/access", Admin),
        case("PUT /apps/$app/access/$user", Admin).body(role).unlimited(),
        case("DELETE /apps/$app/access/$user", Admin),
        // The app has a drain.
        case("PUT /apps/$app/team", TeamAdmin).body(r#"{"team": "spare"}"#).status(409),
        case("PUT /apps/$app/team", TeamAdmin).body(r#"{"team": "$team"}"#),
        case("GET /cluster-admins", ClusterAdmin),
        case("PUT /cluster-admins/$user", ClusterAdmin).body(r#"{"role": "cluster-admin"}"#),
        case("DELETE /cluster-admins/person@example.com", ClusterAdmin),
    ]
}

fn drains() -> Vec<Case> {
    let drain = r#"{"url": "https://198.51.100.7/SECRET-new", "headers": {"key": "SECRET-new"}}"#;
    let sink = r#"{"kind": "syslog", "config": {"url": "syslog://198.51.100.7", "template": "SECRET-new"}}"#;
    let existing = super::world::SINK;
    vec![
        case("GET /apps/$app/drains", Admin),
        case("POST /apps/$app/drains", Admin).body(drain),
        case("DELETE /apps/$app/drains/$drain", Admin),
        case("GET /drains", ClusterAdmin),
        case("POST /drains", ClusterAdmin).body(drain),
        case(&format!("DELETE /drains/{existing}"), ClusterAdmin),
        case("GET /sinks", ClusterAdmin),
        case("GET /sinks?since=2020-01-01T00:00:00Z", ClusterAdmin).stream_until(r#""id":"""#),
        case("POST /sinks", ClusterAdmin).body(sink),
        case(&format!("GET /sinks/{existing}"), ClusterAdmin),
        case(&format!("DELETE /sinks/{existing}"), ClusterAdmin),
        case("GET /egress/networks", ClusterAdmin),
        case("POST /egress/networks", ClusterAdmin).body(r#"{"network": "10.2.0.0/16"}"#),
        case("DELETE /egress/networks?network=10.1.0.1", ClusterAdmin),
    ]
}

fn cluster() -> Vec<Case> {
    vec![
        case("GET /hold", Anybody),
        case("DELETE /hold", ClusterAdmin).status(409),
        case("POST /authorize", Anybody).body(r#"{"action": "login"}"#),
        case("POST /authorize", Deployer).body(r#"{"action": "pull", "app": "$app"}"#),
        case("POST /authorize", Deployer).body(r#"{"action": "push", "app": "$app"}"#),
        case("POST /authorize", Admin).body(r#"{"action": "add-resource", "app": "$app"}"#),
        case("GET /audit?app=$app", Admin),
        case("GET /audit?count=1000", Admin),
        case("GET /audit/verify", ClusterAdmin),
        // No backup was made.
        case("GET /backup", ClusterAdmin).accept(JSON).status(404),
        case("GET /hosts", ClusterAdmin),
        case("GET /doctor", ClusterAdmin),
        case("GET /unsafe-apps", ClusterAdmin),
        case("GET /exposed-databases", ClusterAdmin),
        case("GET /metrics", Viewer),
        case("GET /metrics/apps", Viewer),
        case("GET /apps/$app/metrics", Viewer),
        case("GET /apps/$app/metrics/history?seconds=60", Viewer),
        case("GET /metrics/hosts", ClusterAdmin),
        case("GET /metrics/hosts/history", ClusterAdmin),
        case("GET /metrics/push", ClusterAdmin),
        // An accepted receiver would be contacted.
        case("PUT /metrics/push", ClusterAdmin).body(r#"{"url": "SECRET-new"}"#).status(400),
        case("DELETE /metrics/push", ClusterAdmin).status(404),
        case("GET /ca-cert", Nothing),
        case("GET /ping", Nothing),
        case("GET /.well-known/status", Anybody),
        case("GET /openapi.json", Anybody),
        case("GET /domain", Anybody),
        case("GET /domain/wildcard", ClusterAdmin),
        case("PUT /domain/wildcard", ClusterAdmin)
            .body(r#"{"provider": "none", "credentials": "SECRET-new"}"#)
            .status(400),
        case("DELETE /domain/wildcard", ClusterAdmin).status(404),
        case("PUT /domain", ClusterAdmin)
            .body(r#"{"old_domain": "other.test", "domain": "new.test"}"#)
            .status(400),
        // There is no blob store.
        case("POST /backup/outcomes", ClusterAdmin).body(r#"{"error": "no space"}"#),
        // There is no backup schedule, and none without a bucket.
        case("GET /backup/schedule", ClusterAdmin).status(404),
        case("PUT /backup/schedule", ClusterAdmin)
            .body(r#"{"settings": {"location": "/tmp"}, "variables": {}}"#)
            .status(400),
        case("DELETE /backup/schedule", ClusterAdmin).status(404),
        case("POST /backup/schedule/runs", ClusterAdmin).status(404),
        case("POST /backup/schedule/drills", ClusterAdmin).status(404),
        case("POST /backup/schedule/conversion", ClusterAdmin).status(404),
        case("GET /backup/schedule/sets", ClusterAdmin),
        case("POST /backup/schedule/checks", ClusterAdmin).status(412),
        case("GET /apps/$app/backups", TeamAdmin),
        case("POST /apps/$app/backups", TeamAdmin).status(412),
        case("PUT /apps/$app/backups/policy", TeamAdmin).body("{}"),
        case("GET /compose/$group/backups", TeamAdmin),
        case("POST /compose/$group/backups", TeamAdmin).status(412),
        case("PUT /compose/$group/backups/policy", TeamAdmin).body("{}"),
        case("POST /backup/setups", ClusterAdmin).body(r#"{"location": "relative"}"#).status(400),
        case("GET /backups?kind=app&name=$app", Viewer).filter(),
        case("GET /backups/deleted", Viewer),
        case("GET /restores", Viewer),
        case("POST /restores", TeamAdmin)
            .body(r#"{"kind": "app", "source": "$app"}"#)
            .private()
            .status(400),
        case("POST /restores/preview", TeamAdmin)
            .body(r#"{"kind": "app", "source": "$app"}"#)
            .private()
            .status(400),
        case("POST /imports", TeamAdmin).body(
            r#"{"name": "imported", "team": "$team", "apps": [{"documents": {"app.json": {}}}]}"#,
        ),
        case("POST /clones", TeamAdmin).body(r#"{"kind": "app", "source": "$app", "name": "new"}"#),
        case("POST /app-descriptions", TeamAdmin)
            .body(r#"{"name": "described", "team": "$team", "source": "a test"}"#),
        case("POST /recoveries", TeamAdmin).body(r#"{"app": "$app"}"#).private().status(409),
        case("POST /recoveries/preview", TeamAdmin)
            .body(r#"{"app": "$app"}"#)
            .private()
            .status(409),
        case("GET /restores/$operation", TeamAdmin).private().status(404),
        case("POST /restores/$operation/undo", TeamAdmin).private().status(404),
        case("GET /blob-storage", ClusterAdmin).status(503),
        case("PUT /blob-storage", ClusterAdmin).body(r#"{"location": "postgres"}"#).status(503),
        case("GET /cluster-key", ClusterAdmin),
        case("POST /cluster-key/rotate", ClusterAdmin).body(r#"{"grace_seconds": 60}"#),
        case("POST /cluster-key/disable", ClusterAdmin),
        // The key is not disabled.
        case("POST /cluster-key/enable", ClusterAdmin).status(409),
        case("GET /encryption", ClusterAdmin),
        case("POST /encryption/enable", ClusterAdmin),
        case("POST /encryption/rotate", ClusterAdmin),
        case("POST /encryption/disable", ClusterAdmin),
    ]
}
