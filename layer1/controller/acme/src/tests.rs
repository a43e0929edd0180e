//! Orders from the test authority, with its errors.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Uri;
use kit_tasks::Tasks;
use parking_lot::Mutex;

use crate::test_server::{Faults, TestAuthority};
use crate::{Authority, Cause, ChallengeKind, Issued, OrderError, Proof, Session};

const DOMAIN: &str = "shop.test";

/// An authority and a web server that answers its requests.
struct Setting {
    tasks: Tasks,
    authority: TestAuthority,
    client: Authority,
    answers: Arc<Mutex<Option<Proof>>>,
}

impl Setting {
    async fn start() -> Self {
        let (tasks, answers) = (Tasks::root("test"), Arc::<Mutex<Option<Proof>>>::default());
        let web = web_server(&tasks, answers.clone()).await;
        let authority = TestAuthority::start(&tasks).await;
        authority.check_at(web, web);
        let client = Authority::new(&authority.directory(), &["a@b.test".to_owned()], None);
        Self { tasks, authority, client: client.unwrap(), answers }
    }

    async fn session(&self) -> Session {
        self.client.session(None).await.unwrap().0
    }

    /// Orders a certificate, and answers with the proof if `is_answered`.
    async fn order(&self, session: &Session, is_answered: bool) -> Result<Issued, OrderError> {
        let pending = session.begin(DOMAIN, ChallengeKind::Http).await?;
        *self.answers.lock() = pending.proofs().first().cloned().filter(|_| is_answered);
        session.finish(pending).await
    }

    async fn stop(self) {
        self.tasks.shutdown(Duration::from_secs(10)).await;
    }
}

async fn web_server(tasks: &Tasks, answers: Arc<Mutex<Option<Proof>>>) -> SocketAddr {
    let serve = move |uri: Uri| async move {
        let proof = answers.lock().clone();
        let proof = proof.filter(|proof| uri.path().ends_with(&format!("/{}", proof.token)));
        proof.map_or_else(|| "hello".to_owned(), |proof| proof.key_authorization)
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    kit_http::serve(tasks, listener, Router::new().fallback(serve)).unwrap().addr()
}

#[tokio::test]
async fn a_slow_authority_that_refuses_nonces_issues_a_certificate() {
    let setting = Setting::start().await;
    let faults = Faults { pending_polls: 1, processing_polls: 1, ..Faults::default() };
    setting.authority.set_faults(faults);
    let (session, stored) = setting.client.session(None).await.unwrap();
    setting.authority.set_faults(Faults { bad_nonces: 2, ..faults });
    let issued = setting.order(&session, true).await.unwrap();
    let leaf = kit_tls::Leaf::from_pem(&issued.chain_pem).unwrap();
    assert_eq!(leaf.names, [DOMAIN]);
    kit_tls::Identity::from_pem(&issued.chain_pem, &issued.key_pem).unwrap();
    assert!(!format!("{issued:?}").contains("PRIVATE"));

    let (again, created) = setting.client.session(stored.as_deref()).await.unwrap();
    assert_eq!(created, None, "the stored account is used");
    setting.order(&again, true).await.unwrap();
    assert_eq!(setting.authority.accounts(), 1);
    setting.stop().await;
}

#[tokio::test]
async fn a_domain_that_leads_elsewhere_is_told() {
    let setting = Setting::start().await;
    let session = setting.session().await;
    let error = setting.order(&session, false).await.unwrap_err();
    assert_eq!(error.cause, Cause::Validation);
    let text = "shop.test resolves to another server: the answer is another";
    assert_eq!(error.to_string(), text);
    setting.stop().await;
}

#[tokio::test]
async fn the_time_to_wait_comes_with_the_refusal() {
    let setting = Setting::start().await;
    let session = setting.session().await;
    let wait = Duration::from_secs(7200);
    setting.authority.set_faults(Faults { rate_limit: Some(wait), ..Faults::default() });
    let error = setting.order(&session, true).await.unwrap_err();
    assert_eq!((error.cause, error.retry_after), (Cause::RateLimited, Some(wait)));
    setting.authority.set_faults(Faults { forgets_accounts: true, ..Faults::default() });
    let error = setting.order(&session, true).await.unwrap_err();
    assert!(error.is_account_unknown, "{error:?}");
    setting.stop().await;
}

#[tokio::test]
async fn an_authority_that_is_away_is_told() {
    let setting = Setting::start().await;
    let directory = setting.authority.directory();
    setting.stop().await;
    let client = Authority::new(&directory, &[], None).unwrap();
    let error = client.session(None).await.unwrap_err();
    assert_eq!(error.cause, Cause::Unreachable);
    assert!(error.text.contains("127.0.0.1"), "{error}");
}
