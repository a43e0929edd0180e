//! Single sign-on, logins through a browser and the tokens of CI jobs, against the fixture's identity provider.

mod approvals;
mod exchange;
mod logins;
mod settings;

use std::fmt::Debug;

use controller_api::{Client, ClientError, GroupMapping, IssuedToken, Login, Role, SsoSettings};
use fixture::oidc::Provider;

use crate::support::{Server, client};
use crate::users::PASSWORD;

struct World {
    server: Server,
    provider: Provider,
    /// They admit example.com, and map the groups `ops` and `devs`.
    settings: SsoSettings,
}

impl World {
    async fn start() -> Self {
        let server = Server::start().await;
        server.register_dashboard().await;
        server.team("shop").await;
        let provider = Provider::start(&server).await;
        let mappings = vec![
            GroupMapping { group: "ops".to_owned(), team: None, role: Role::ClusterAdmin },
            GroupMapping {
                group: "devs".to_owned(),
                team: Some("shop".to_owned()),
                role: Role::Deployer,
            },
        ];
        let settings = SsoSettings { mappings, ..provider.settings() };
        server.api().set_sso(&settings).await.unwrap();
        Self { server, provider, settings }
    }

    async fn log_in(&self, name: &str, groups: &[&str]) -> Client {
        self.provider.set_user(name, groups);
        holder(&self.server, &self.provider.log_in(&self.server).await.unwrap().session.unwrap())
    }

    async fn stop(self) {
        let entries = self.server.get("/audit").await;
        assert!(entries.status == 200 && !entries.body.contains("SECRET"), "{entries:?}");
        self.server.stop().await;
    }
}

fn holder(server: &Server, issued: &IssuedToken) -> Client {
    Client::from_http(client(&server.running, &issued.secret))
}

fn password_login(email: &str) -> Login {
    Login { email: email.to_owned(), password: PASSWORD.to_owned(), ..Login::default() }
}

/// The caller's roles, as `TEAM:ROLE`.
async fn roles(client: &Client) -> Vec<String> {
    let grants = client.whoami().await.unwrap().user.unwrap().grants.into_iter();
    grants.map(|grant| format!("{}:{}", grant.team.unwrap_or_default(), grant.role)).collect()
}

#[track_caller]
fn assert_refused<T: Debug>(result: Result<T, ClientError>, text: &str) {
    let error = result.expect_err(text);
    assert!(error.api().is_some_and(|it| it.message.contains(text)), "{text}: {error:?}");
}
