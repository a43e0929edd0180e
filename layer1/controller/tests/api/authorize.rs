//! `POST /authorize`, called as gitreceive and the registry call it.

use controller_api::{Action, AuthorizeRequest, Denial, Requester};

use crate::support::Server;
use crate::users::On;

#[tokio::test]
async fn each_action_needs_its_role() {
    let server = Server::start().await;
    server.team_app("shop", "demo").await;
    let system = r#"{"name":"system","team":"shop","meta":{"flynn-system-app":"true"}}"#;
    assert_eq!(server.post("/apps", system).await.status, 200);
    // The base64 form of ":key".
    let mut callers = vec![
        ("Basic OmtleQ==".to_owned(), "ok ok ok ok ok 404"),
        ("Bearer key".to_owned(), "401 401 401 401 401 401"),
    ];
    for (name, role, team, want) in [
        ("stranger", "admin", "blog", "ok 404 404 404 404 404"),
        ("viewer", "viewer", "shop", "ok 403 403 403 404 404"),
        ("deployer", "deployer", "shop", "ok ok ok 403 404 404"),
        ("admin", "admin", "shop", "ok ok ok ok 404 404"),
    ] {
        let user = server.user(name, role, On::Team(team)).await;
        callers.push((format!("Bearer {}", user.token), want));
    }
    for (credential, want) in callers {
        let client = server.api().on_behalf_of(&Requester::new(&credential, "192.0.2.1").unwrap());
        let mut results = Vec::new();
        for (action, app) in [
            (Action::Login, None),
            (Action::Pull, Some("demo")),
            (Action::Push, Some("demo")),
            (Action::AddResource, Some("demo")),
            (Action::Push, Some("system")),
            (Action::Push, Some("missing")),
        ] {
            let result = client.authorize(&AuthorizeRequest::new(action, app)).await;
            results.push(match result.map_err(|error| Denial::from_error(&error).unwrap()) {
                Ok(allowed) => {
                    assert_eq!(allowed.app.map(|app| app.name).as_deref(), app);
                    "ok"
                }
                Err(Denial::Unauthorized) => "401",
                Err(Denial::Forbidden(message)) => {
                    assert!(message.contains("requires the role"), "{message}");
                    "403"
                }
                Err(Denial::NotFound) => "404",
            });
        }
        assert_eq!(results.join(" "), want);
    }
    for body in [r#"{"action":"push"}"#, r#"{"action":"push","app":1}"#, r#"{"action":"x"}"#, "{}"]
    {
        assert_eq!(server.post("/authorize", body).await.status, 400, "{body}");
    }
    server.stop().await;
}
