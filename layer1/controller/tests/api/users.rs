//! Teams, users and tokens for tests. They are written with SQL, which avoids the cost of password hashes.

use http::Method;
use kit_http::{Client, Request};
use sha2::{Digest as _, Sha256};

use crate::support::{Answer, Server, client, send};

/// What a role is granted on. Apps are given by name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum On<'a> {
    Cluster,
    Team(&'a str),
    App(&'a str),
}

/// A client with a token.
pub(crate) struct User {
    pub(crate) email: String,
    pub(crate) token: String,
    pub(crate) http: Client,
}

impl On<'_> {
    /// The values of the columns `team` and `app_id`.
    fn columns(self) -> String {
        match self {
            Self::Cluster => "NULL, NULL".to_owned(),
            Self::Team(team) => format!("'{team}', NULL"),
            Self::App(app) => {
                format!("NULL, (SELECT id FROM apps WHERE name = '{app}' AND deleted_at IS NULL)")
            }
        }
    }
}

impl Server {
    /// Creates a team unless it exists.
    pub(crate) async fn team(&self, name: &str) {
        self.sql(&format!("INSERT INTO teams (name) VALUES ('{name}') ON CONFLICT DO NOTHING"))
            .await;
    }

    /// Creates an app, and its team if necessary. Returns the app's ID.
    pub(crate) async fn team_app(&self, team: &str, name: &str) -> String {
        self.team(team).await;
        self.post("/apps", &format!(r#"{{"name":"{name}","team":"{team}"}}"#)).await.field("id")
    }

    /// Creates the user `NAME@example.com` with one grant, logged in.
    pub(crate) async fn user(&self, name: &str, role: &str, on: On<'_>) -> User {
        let email = format!("{name}@example.com");
        if let On::Team(team) = on {
            self.team(team).await;
        }
        self.sql(&format!("INSERT INTO users (email) VALUES ('{email}')")).await;
        self.grant(&email, role, on).await;
        self.token(&email, true, "NULL, NULL, NULL").await
    }

    pub(crate) async fn grant(&self, email: &str, role: &str, on: On<'_>) {
        self.sql(&format!(
            "INSERT INTO grants (user_id, role, team, app_id) \
             VALUES ((SELECT id FROM users WHERE email = '{email}'), '{role}', {})",
            on.columns()
        ))
        .await;
    }

    /// Creates a token of `owner` that is limited to a role and a scope.
    pub(crate) async fn limited_token(&self, owner: &User, role: &str, on: On<'_>) -> User {
        self.token(&owner.email, false, &format!("'{role}', {}", on.columns())).await
    }

    async fn token(&self, email: &str, is_session: bool, limit: &str) -> User {
        let token = format!("flynn_{}", hex::encode(rand::random::<[u8; 32]>()));
        let digest = hex::encode(Sha256::digest(&token));
        let name = &digest[..8];
        self.sql(&format!(
            "INSERT INTO tokens (digest, user_id, name, is_session, role, team, app_id) VALUES \
             ('\\x{digest}', (SELECT id FROM users WHERE email = '{email}'), '{name}', {is_session}, {limit})"
        ))
        .await;
        User { email: email.to_owned(), http: client(&self.running, &token), token }
    }
}

impl User {
    pub(crate) fn api(&self) -> controller_api::Client {
        controller_api::Client::from_http(self.http.clone())
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: &str) -> Answer {
        let mut request = Request::new(method, path);
        if !body.is_empty() {
            request = request.body(body.to_owned());
        }
        send(&self.http, request).await
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.send(Method::GET, path, "").await
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> Answer {
        self.send(Method::POST, path, body).await
    }

    pub(crate) async fn put(&self, path: &str, body: &str) -> Answer {
        self.send(Method::PUT, path, body).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Answer {
        self.send(Method::DELETE, path, "").await
    }
}
