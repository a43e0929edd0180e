//! Keeps the MySQL databases of different apps off the same replicas, where they could reach each other. A new database
//! gets a dedicated server wherever it would have replicas.

use controller_api::{App, ConsentRequired, ServerKind, UnsafeApp};
use kit_pg::GenericClient;

use super::size;
use crate::apps::consent;
use crate::apps::protection::shared_mysql::{RISK, apps_without_consent, is_mysql};
use crate::error::Result;

/// Whether the team's MySQL server, which a new database would get, has replicas.
pub(super) async fn has_replicated_server(db: &impl GenericClient, team: &str) -> Result<bool> {
    for server in super::list(db).await? {
        if is_mysql(&server)
            && server.team_name() == team
            && server.server_kind() == Some(ServerKind::Team)
            && size::of_server(db, &server).await?.replicas > 1
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses a database of `owner` on a server with replicas and another app's database.
pub(super) async fn check_new_database(
    db: &impl GenericClient,
    server: &App,
    owner: &App,
) -> Result<()> {
    let others = apps_without_consent(db, server).await?;
    if others.iter().all(|app| *app == owner.name)
        || size::of_server(db, server).await?.replicas <= 1
    {
        return Ok(());
    }
    let text = format!(
        "server {} has replicas, on which {} and its other apps could reach each other's databases: use --dedicated, \
         or ask a cluster admin for consent",
        server.name, owner.name
    );
    Err(consent::refusal(server, RISK, "", &text))
}

/// The apps that share a team's replicated server. `doctor` has its own rule for the server that all teams share.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let mut found = Vec::new();
    for server in super::list(db).await? {
        let apps = apps_without_consent(db, &server).await?;
        if apps.len() <= 1 || size::of_server(db, &server).await?.replicas <= 1 {
            continue;
        }
        let required =
            ConsentRequired { app: server.name.clone(), risk: RISK, subject: String::new() };
        found.extend(apps.into_iter().map(|app| UnsafeApp {
            problem: format!(
                "other apps can reach its MySQL database on the replicas of server {}",
                server.name
            ),
            fix: format!("Run `flynn -a {app} mysql move --dedicated`. {required}"),
            app,
        }));
    }
    Ok(found)
}
