//! Open requests end when their caller loses access.

use controller_api::{EventFilter, EventStream, EventsFrom};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{DEADLINE, Server};
use crate::users::{On, User};

async fn open(user: &User, app: Option<&str>) -> EventStream {
    let filter = EventFilter { app: app.map(str::to_owned), ..EventFilter::default() };
    user.api().stream_events(&filter, EventsFrom::Now).await.unwrap()
}

async fn assert_ends(mut stream: EventStream, why: &str) {
    let ended = async { while let Some(Ok(_)) = stream.next_event().await {} };
    // Shorter than the periodic check, so only a notification or the expiry can end the stream in time.
    let limit = std::time::Duration::from_secs(25);
    assert!(tokio::time::timeout(limit, ended).await.is_ok(), "still open after: {why}");
}

#[tokio::test]
async fn streams_end_with_their_grant() {
    let server = Server::start().await;
    server.team_app("shop", "shop").await;
    server.team_app("blog", "blog").await;
    let bystander = server.user("bystander", "viewer", On::App("blog")).await;
    let mut unaffected = open(&bystander, Some("blog")).await;
    let own = "user_id = (SELECT id FROM users WHERE email = 'EMAIL')";
    for (number, (app, change)) in [
        (Some("shop"), format!("DELETE FROM grants WHERE {own}")),
        (None, format!("DELETE FROM grants WHERE {own}")),
        (Some("shop"), format!("UPDATE grants SET role = 'viewer' WHERE {own}")),
        (Some("shop"), format!("DELETE FROM tokens WHERE {own}")),
        (Some("shop"), "DELETE FROM users WHERE email = 'EMAIL'".to_owned()),
        (Some("shop"), "UPDATE apps SET team = 'blog' WHERE name = 'shop'".to_owned()),
    ]
    .into_iter()
    .enumerate()
    {
        let user = server.user(&format!("user{number}"), "deployer", On::Team("shop")).await;
        let stream = open(&user, app).await;
        server.sql(&change.replace("EMAIL", &user.email)).await;
        assert_ends(stream, &change).await;
    }

    let user = server.user("expiring", "viewer", On::App("blog")).await;
    let stream = open(&user, Some("blog")).await;
    let expire = format!("UPDATE tokens SET expires_at = now() + interval '1 second' WHERE {own}");
    server.sql(&expire.replace("EMAIL", &user.email)).await;
    assert_ends(stream, "the expiry").await;
    let refused = user.get("/apps").await;
    assert!(refused.status == 401 && refused.body.contains("flynn login"), "{refused:?}");

    server.post("/apps/blog/meta", r#"{"meta":{"a":"b"}}"#).await;
    let event = tokio::time::timeout(DEADLINE, unaffected.next_event()).await.unwrap();
    assert!(matches!(event, Some(Ok(_))), "{event:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_delayed_body_cannot_reach_the_next_app_of_that_name() {
    let server = Server::start().await;
    server.team_app("shop", "contested").await;
    let user = server.user("admin", "admin", On::Team("shop")).await;
    let body = r#"{"meta":{"owner":"shop"}}"#;
    let mut socket = tokio::net::TcpStream::connect(server.running.addr()).await.unwrap();
    let head = format!(
        "POST /apps/contested/meta HTTP/1.1\r\nHost: controller\r\nAuthorization: Bearer {}\r\n\
         Content-Type: application/json\r\nExpect: 100-continue\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        user.token,
        body.len()
    );
    socket.write_all(head.as_bytes()).await.unwrap();
    // The server asks for the body after it has authorized the request.
    let mut interim = [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()];
    socket.read_exact(&mut interim).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&interim), "HTTP/1.1 100 Continue\r\n\r\n");

    server.sql("UPDATE apps SET deleted_at = now()").await;
    server.team_app("blog", "contested").await;
    socket.write_all(body.as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    assert!(!server.get("/apps/contested").await.body.contains("owner"));
    server.stop().await;
}
