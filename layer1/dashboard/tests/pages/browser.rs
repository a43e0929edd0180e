//! A dashboard in front of a test cluster, and a visitor who has logged in to it.

use std::net::SocketAddr;
use std::path::Path;

use fixture::{On, PASSWORD, TestCluster};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const ORIGIN: &str = "https://dashboard.example.test";

pub(crate) struct Site {
    pub(crate) cluster: TestCluster,
    /// The directory of the command-line clients, at first empty.
    pub(crate) clients: tempfile::TempDir,
    pub(crate) addr: SocketAddr,
}

/// It sends its session cookie, and follows no redirects.
pub(crate) struct Browser {
    addr: SocketAddr,
    session: String,
    /// The cookie of a login at the identity provider, as it was set.
    sso: String,
    form_token: String,
}

#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) status: u16,
    /// The target of a redirect.
    pub(crate) location: String,
    /// The message that the page after a redirect shows.
    pub(crate) notice: String,
    pub(crate) body: String,
    session: String,
    sso: String,
}

/// Starts a dashboard. A cluster can have several, with different origins.
pub(crate) async fn serve(cluster: &TestCluster, clients: &Path, origin: &str) -> SocketAddr {
    let url = |name: &str| (name == "DASHBOARD_URL").then(|| origin.to_owned());
    let mut config = dashboard::Config::from_env(url).unwrap();
    config.listen = "127.0.0.1:0".parse().unwrap();
    config.controller_url = cluster.url();
    config.clients = clients.to_owned();
    config.manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs").into();
    dashboard::start(config, &cluster.tasks).await.unwrap().addr()
}

impl Site {
    pub(crate) async fn start() -> Self {
        Self::start_at(ORIGIN).await
    }

    /// For a real browser, because [`Browser`] has a fixed origin.
    pub(crate) async fn start_at(origin: &str) -> Self {
        let cluster = TestCluster::start().await;
        let clients = tempfile::tempdir().unwrap();
        let addr = serve(&cluster, clients.path(), origin).await;
        Self { cluster, clients, addr }
    }

    /// Registers a log aggregator with these routes.
    pub(crate) async fn start_aggregator(&self, routes: axum::Router) {
        let addr = fixture::serve(&self.cluster.tasks, routes).await;
        let instance = discoverd_api::Instance::new("tcp", &addr.to_string());
        let instance = instance.with_meta("http_port", &addr.port().to_string());
        self.cluster.discoverd.register("logaggregator", instance);
    }

    /// Registers a router that responds at once that it cannot confirm routes. Without one, each change of a route
    /// waits 20 seconds for a router to appear.
    pub(crate) async fn start_router(&self) {
        let addr = fixture::serve(&self.cluster.tasks, axum::Router::new()).await.to_string();
        self.cluster.discoverd.register("router-api", discoverd_api::Instance::new("http", &addr));
    }

    /// A visitor who has not logged in.
    pub(crate) fn stranger(&self) -> Browser {
        Browser {
            addr: self.addr,
            session: String::new(),
            sso: String::new(),
            form_token: String::new(),
        }
    }

    /// Creates the user `NAME@example.com` with one grant, who logs in with the form.
    pub(crate) async fn login(&self, name: &str, role: &str, on: On<'_>) -> Browser {
        let user = self.cluster.user(name, role, on).await;
        self.cluster.set_password(&user).await;
        let mut browser = self.stranger();
        browser.form_token = browser.get("/login").await.field("_token");
        let page = browser.post("/login", &[("email", &user.email), ("password", PASSWORD)]).await;
        assert_eq!(page.status, 303, "{page:?}");
        browser.session = page.session;
        browser.form_token = browser.get("/account").await.field("_token");
        browser
    }
}

impl Browser {
    /// Stores the cookies that a response has set, and gets the form token for them.
    pub(crate) async fn keep_cookies(&mut self, page: &Page) {
        if !page.session.is_empty() {
            self.session.clone_from(&page.session);
        }
        self.sso.clone_from(&page.sso);
        self.form_token = self.get("/login").await.field("_token");
    }

    pub(crate) async fn get(&self, path: &str) -> Page {
        self.send("GET", path, "").await
    }

    /// Submits a form with these fields and the session's form token.
    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Page {
        let fields = [&[("_token", self.form_token.as_str())], fields].concat();
        self.send("POST", path, &serde_urlencoded::to_string(fields).unwrap()).await
    }

    /// Sends a file as `assets/upload.js` does.
    pub(crate) async fn upload(&self, path: &str, fields: &[(&str, &str)], file: &str) -> Page {
        let fields = [&[("_token", self.form_token.as_str())], fields].concat();
        let header = format!("Upload-Fields: {}\r\n", serde_urlencoded::to_string(fields).unwrap());
        Self::read(self.request_with("POST", path, &header, file).await, "POST", path).await
    }

    /// Sends a request, and leaves the response unread.
    pub(crate) async fn request(&self, method: &str, path: &str, body: &str) -> TcpStream {
        self.request_with(method, path, "", body).await
    }

    async fn request_with(&self, method: &str, path: &str, headers: &str, body: &str) -> TcpStream {
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: dashboard.example.test\r\nOrigin: {ORIGIN}\r\n\
             {headers}X-Forwarded-Proto: https\r\nCookie: __Host-session={}; __Host-sso={}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
            self.session,
            self.sso,
            body.len()
        );
        let mut stream = TcpStream::connect(self.addr).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> Page {
        Self::read(self.request(method, path, body).await, method, path).await
    }

    /// HTTP/1.0 has no chunks, so the body is all that follows the head.
    async fn read(mut stream: TcpStream, method: &str, path: &str) -> Page {
        let mut response = Vec::new();
        let read = tokio::time::timeout(fixture::DEADLINE, stream.read_to_end(&mut response)).await;
        read.unwrap_or_else(|_| panic!("no response to {method} {path}")).unwrap();
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let header = |start| head.lines().find_map(|line| line.strip_prefix(start)).unwrap_or("");
        let cookie = |start| {
            let value = header(start).split(';').next().unwrap();
            percent_encoding::percent_decode_str(value).decode_utf8().unwrap().into_owned()
        };
        Page {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            location: header("location: ").to_owned(),
            notice: cookie("set-cookie: __Host-notice="),
            session: cookie("set-cookie: __Host-session="),
            sso: header("set-cookie: __Host-sso=").split(';').next().unwrap().to_owned(),
            body: body.to_owned(),
        }
    }
}

impl Page {
    /// All values of an attribute, such as the targets of the links for `href`.
    pub(crate) fn attributes(&self, name: &str) -> Vec<String> {
        self.body.split(&format!(" {name}=\"")).skip(1).map(attribute_value).collect()
    }

    /// The value of the first hidden field with this name.
    pub(crate) fn field(&self, name: &str) -> String {
        let field = self.body.split_once(&format!("name=\"{name}\" value=\""));
        attribute_value(field.unwrap_or_else(|| panic!("no field {name}: {self:?}")).1)
    }
}

/// The text up to the closing quote, without the escapes of templates.
fn attribute_value(rest: &str) -> String {
    let escapes = [
        ("&#34;", "\""),
        ("&#39;", "'"),
        ("&#60;", "<"),
        ("&#62;", ">"),
        ("&amp;", "&"),
        ("&#38;", "&"),
    ];
    let value = rest.split('"').next().unwrap().to_owned();
    escapes.iter().fold(value, |value, (escape, text)| value.replace(escape, text))
}
