//! The HTTP server: maps request paths to files and sends them.

use std::fs::Metadata;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{
    ACCEPT, ACCEPT_RANGES, ALLOW, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_TYPE, ETAG, IF_NONE_MATCH, IF_RANGE, LOCATION, RANGE, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use kit_tasks::{Running, Tasks};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncSeekExt as _};
use tokio::net::TcpListener;
use tokio_util::io::ReaderStream;

use crate::compression::{self, Compressed};
use crate::range::{self, Part};
use crate::settings::Settings;
use crate::{hashed, media, pattern};

/// The longest path that is looked up.
const MAX_PATH: usize = 4096;
/// Configuration files that are never served.
const CONFIG_FILES: [&str; 3] = ["Procfile", "Staticfile", "static.json"];
/// The one hidden directory that is served, at the top.
const WELL_KNOWN: &str = ".well-known";
/// The `Cache-Control` of a file whose name changes with its content.
const IMMUTABLE: HeaderValue = HeaderValue::from_static("public, max-age=31536000, immutable");

/// An error while starting the server.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot listen on {0}")]
    Listen(SocketAddr, #[source] io::Error),
    #[error("cannot open the directory {}", .0.display())]
    Root(PathBuf, #[source] io::Error),
}

#[derive(Debug)]
struct Site {
    settings: Settings,
    /// The canonical path of the root directory.
    root: PathBuf,
    compressed: Compressed,
}

/// Serves a site.
///
/// # Errors
/// If the directory does not exist or the address is in use.
pub async fn start(
    settings: Settings,
    listen: SocketAddr,
    tasks: &Tasks,
) -> Result<Running, StartError> {
    let root = settings.root.canonicalize();
    let root = root.map_err(|error| StartError::Root(settings.root.clone(), error))?;
    let failed = |error| StartError::Listen(listen, error);
    let listener = TcpListener::bind(listen).await.map_err(failed)?;
    let compressed = Compressed::default();
    let site = Arc::new(Site { settings, root, compressed });
    let router = Router::new().fallback(handle).with_state(site);
    kit_http::serve(&tasks.child("site"), listener, router).map_err(failed)
}

async fn handle(
    State(site): State<Arc<Site>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    if let Some(find_redirect) = site.find_redirect(&uri, &headers) {
        return find_redirect;
    }
    if method != Method::GET && method != Method::HEAD {
        return (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET, HEAD")]).into_response();
    }
    let request = FileRequest { headers: &headers, with_body: method == Method::GET };
    let mut response = match site.look_up(uri.path()) {
        Found::File(path) => site.send(&path, StatusCode::OK, &request).await,
        Found::Hashed(path) => immutable(site.send(&path, StatusCode::OK, &request).await),
        Found::Navigation(page) => {
            let mut response = if accepts_html(&headers) {
                site.send(&page, StatusCode::OK, &request).await
            } else {
                site.not_found(&request).await
            };
            response.headers_mut().append(VARY, HeaderValue::from_static("accept"));
            response
        }
        Found::Directory => moved(&uri),
        Found::Missing => site.not_found(&request).await,
    };
    site.add_headers(uri.path(), response.headers_mut());
    response
}

#[derive(Debug)]
struct FileRequest<'a> {
    headers: &'a HeaderMap,
    with_body: bool,
}

/// The result of looking up a request path.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    File(PathBuf),
    /// A file whose name changes with its content.
    Hashed(PathBuf),
    /// The fallback page for a path like `/packages/chart.js`, which is a route only if a browser navigates to it.
    Navigation(PathBuf),
    /// A directory with an index, requested without the trailing slash that its relative links need.
    Directory,
    Missing,
}

impl Site {
    /// Returns the redirect to HTTPS, to the canonical host or to a moved path, if one applies. The scheme comes from
    /// the router's `X-Forwarded-Proto`.
    fn find_redirect(&self, uri: &Uri, request: &HeaderMap) -> Option<Response> {
        let text = |name: &str| request.get(name).and_then(|value| value.to_str().ok());
        let scheme = text("x-forwarded-proto").unwrap_or("http");
        let host = text("host").unwrap_or_default();
        let Settings { https_only, canonical_host, redirects, .. } = &self.settings;
        let name = canonical_host.as_deref().unwrap_or(host);
        let is_insecure = *https_only && scheme == "http" && text("x-forwarded-proto").is_some();
        if !host.is_empty() && (is_insecure || name != host) {
            let scheme = if *https_only { "https" } else { scheme };
            // Drop the port, which is the HTTP port.
            let name = if is_insecure { name.split(':').next().unwrap_or(name) } else { name };
            return Some(redirect(301, &format!("{scheme}://{name}{uri}")));
        }
        let (url, status) = redirects.get(match uri.path().trim_end_matches('/') {
            "" => "/",
            path => path,
        })?;
        Some(redirect(*status, url))
    }

    /// Adds the app's custom headers for a path. They override the defaults.
    fn add_headers(&self, path: &str, headers: &mut HeaderMap) {
        for (pattern, all) in &self.settings.headers {
            if pattern::matches(pattern, path) {
                headers.extend(all.iter().map(|(name, value)| (Some(name.clone()), value.clone())));
            }
        }
    }

    fn look_up(&self, path: &str) -> Found {
        let Some(relative) = relative(path) else { return Found::Missing };
        let is_directory = path.ends_with('/');
        if let Some(found) = self.inside(&relative) {
            if found.is_file() && !is_directory {
                let name = relative.file_name().unwrap_or_default().to_string_lossy();
                let is_built = self.settings.built_files.contains(name.as_ref());
                let is_hashed = hashed::is_hashed(&relative, is_built);
                return if is_hashed { Found::Hashed(found) } else { Found::File(found) };
            }
            let index = relative.join("index.html");
            if let Some(index) = self.page(Some(&index)) {
                return if is_directory { Found::File(index) } else { Found::Directory };
            }
        }
        let html = (!is_directory).then(|| PathBuf::from(format!("{}.html", relative.display())));
        let page = match self.settings.clean_urls {
            Some(true) => self.page(html.as_deref()).or_else(|| self.route(path)),
            Some(false) => self.route(path),
            None => self.route(path).or_else(|| self.page(html.as_deref())),
        };
        if let Some(page) = page {
            return Found::File(page);
        }
        match self.page(self.settings.fallback.as_deref()) {
            Some(page) if is_directory || !media::is_asset(&relative) => Found::File(page),
            Some(page) if !hashed::is_hashed(&relative, true) => Found::Navigation(page),
            _ => Found::Missing,
        }
    }

    fn route(&self, path: &str) -> Option<PathBuf> {
        let mut routes = self.settings.routes.iter();
        let (_, file) = routes.find(|(pattern, _)| pattern::matches(pattern, path))?;
        self.page(Some(file))
    }

    async fn not_found(&self, request: &FileRequest<'_>) -> Response {
        match self.page(self.settings.error_page.as_deref()) {
            Some(page) => self.send(&page, StatusCode::NOT_FOUND, request).await,
            None => (StatusCode::NOT_FOUND, "404 page not found\n").into_response(),
        }
    }

    fn page(&self, relative: Option<&Path>) -> Option<PathBuf> {
        self.inside(relative?).filter(|page| page.is_file())
    }

    /// Resolves a path, following links. Returns `None` if it is missing or outside the root.
    fn inside(&self, relative: &Path) -> Option<PathBuf> {
        let real = self.root.join(relative).canonicalize().ok()?;
        real.starts_with(&self.root).then_some(real)
    }

    async fn send(&self, path: &Path, status: StatusCode, request: &FileRequest<'_>) -> Response {
        let opened = async {
            let file = tokio::fs::File::open(path).await?;
            let metadata = file.metadata().await?;
            Ok::<_, io::Error>((file, metadata))
        };
        let Ok((file, metadata)) = opened.await else {
            return StatusCode::NOT_FOUND.into_response();
        };
        let kind = media::content_type(path);
        let may_compress = compression::is_compressible(&kind, metadata.len());
        let part = requested_part(status, &metadata, request);
        let compressed =
            may_compress && part == Part::Whole && compression::accepts_gzip(request.headers);
        let tag = etag(&metadata, compressed);
        let is_cached = tag.as_ref().is_some_and(|tag| etag_matches(request.headers, tag));
        let mut response = if status == StatusCode::OK && is_cached {
            StatusCode::NOT_MODIFIED.into_response()
        } else if compressed {
            match self.compressed.file(path).await {
                Ok(bytes) => {
                    whole(status, bytes.len() as u64, request, || Body::from(bytes.clone()))
                }
                Err(_) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
            }
        } else {
            match part {
                Part::Whole => whole(status, metadata.len(), request, || stream(file)),
                Part::Bytes { first, last } => partial(file, first, last, metadata.len()).await,
                Part::Unsatisfiable => return not_satisfiable(metadata.len()),
            }
        };
        let headers = response.headers_mut();
        let mut set = |name, value| drop(headers.insert(name, HeaderValue::from_static(value)));
        set(CACHE_CONTROL, "no-cache");
        set(ACCEPT_RANGES, "bytes");
        if may_compress {
            set(VARY, "accept-encoding");
        }
        if compressed {
            set(CONTENT_ENCODING, "gzip");
        }
        for (name, value) in [(CONTENT_TYPE, Some(kind)), (ETAG, tag)] {
            if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
                headers.insert(name, value);
            }
        }
        response
    }
}

/// The requested range. It is ignored if `If-Range` names another version of the file.
fn requested_part(status: StatusCode, metadata: &Metadata, request: &FileRequest<'_>) -> Part {
    let text = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
    let is_same = text(IF_RANGE).is_none_or(|tag| Some(tag) == etag(metadata, false).as_deref());
    match text(RANGE).filter(|_| status == StatusCode::OK && request.with_body && is_same) {
        Some(header) => range::part(header, metadata.len()),
        None => Part::Whole,
    }
}

/// Files in the slugs of version 0.6.0 and earlier have no date, and a size alone does not identify their content.
fn etag(metadata: &Metadata, compressed: bool) -> Option<String> {
    let modified = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    let form = if compressed { "-gzip" } else { "" };
    let tag = format!("\"{:x}-{:x}{form}\"", metadata.len(), modified.as_nanos());
    (!modified.is_zero()).then_some(tag)
}

fn immutable(mut response: Response) -> Response {
    if response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED {
        response.headers_mut().insert(CACHE_CONTROL, IMMUTABLE);
    }
    response
}

/// Browsers name HTML when they navigate, but not when they load a script, style or image.
fn accepts_html(request: &HeaderMap) -> bool {
    let mut values = request.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.any(|value| value.contains("text/html"))
}

fn whole(
    status: StatusCode,
    length: u64,
    request: &FileRequest<'_>,
    body: impl FnOnce() -> Body,
) -> Response {
    let body = if request.with_body { body() } else { Body::empty() };
    (status, [(CONTENT_LENGTH, HeaderValue::from(length))], body).into_response()
}

fn stream(file: impl AsyncRead + Send + 'static) -> Body {
    Body::from_stream(ReaderStream::with_capacity(file, 64 << 10))
}

async fn partial(mut file: tokio::fs::File, first: u64, last: u64, length: u64) -> Response {
    if file.seek(io::SeekFrom::Start(first)).await.is_err() {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    }
    let count = last - first + 1;
    let headers = [
        (CONTENT_LENGTH, count.to_string()),
        (CONTENT_RANGE, format!("bytes {first}-{last}/{length}")),
    ];
    (StatusCode::PARTIAL_CONTENT, headers, stream(file.take(count))).into_response()
}

fn not_satisfiable(length: u64) -> Response {
    let range = [(CONTENT_RANGE, format!("bytes */{length}"))];
    (StatusCode::RANGE_NOT_SATISFIABLE, range).into_response()
}

fn redirect(status: u16, to: &str) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::MOVED_PERMANENTLY);
    match HeaderValue::from_str(to) {
        Ok(location) => (status, [(LOCATION, location)]).into_response(),
        Err(_) => StatusCode::NOT_FOUND.into_response(),
    }
}

fn etag_matches(request: &HeaderMap, tag: &str) -> bool {
    let known = request.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    let mut tags = known.flat_map(|value| value.split(','));
    tags.any(|known| known.trim().trim_start_matches("W/") == tag || known.trim() == "*")
}

/// Redirects to the path with a trailing slash. Leading slashes are collapsed, since `//` would name another host.
fn moved(uri: &Uri) -> Response {
    let path = uri.path().trim_start_matches('/');
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    match HeaderValue::from_str(&format!("/{path}/{query}")) {
        Ok(location) => (StatusCode::MOVED_PERMANENTLY, [(LOCATION, location)]).into_response(),
        Err(_) => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Converts a request path to a relative file path. Returns `None` for `..`, hidden files and configuration files.
fn relative(path: &str) -> Option<PathBuf> {
    if path.len() > MAX_PATH {
        return None;
    }
    let mut relative = PathBuf::new();
    for part in path.split('/').filter(|part| !part.is_empty()) {
        let part = decode(part)?;
        // `.well-known` holds public files such as ACME challenges.
        let is_hidden =
            part.starts_with('.') && !(part == WELL_KNOWN && relative.as_os_str().is_empty());
        let is_forbidden = is_hidden || part.contains(['/', '\0', '\\']);
        if is_forbidden {
            return None;
        }
        relative.push(part);
    }
    let is_own = CONFIG_FILES.iter().any(|own| relative == Path::new(own));
    (!is_own).then_some(relative)
}

/// Decodes percent escapes. Returns `None` if they are malformed.
fn decode(text: &str) -> Option<String> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            decoded.push(byte);
            continue;
        }
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let (high, low) = (digit(bytes.next()?)?, digit(bytes.next()?)?);
        decoded.push(u8::try_from(high * 16 + low).ok()?);
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kit_http::{Client, Request};
    use proptest::prelude::*;
    use std::fs;
    use std::time::Duration;

    fn files(root: &Path) {
        fs::create_dir_all(root.join("docs")).unwrap();
        fs::create_dir_all(root.join("empty")).unwrap();
        for name in [
            "index.html",
            "about.html",
            "docs/index.html",
            "a b.txt",
            ".env",
            "Procfile",
            "404.html",
        ] {
            fs::write(root.join(name), format!("this is {name}")).unwrap();
        }
        std::os::unix::fs::symlink("/etc/hostname", root.join("out")).unwrap();
    }

    #[tokio::test]
    async fn the_etag_follows_the_date_and_an_undated_file_has_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = fs::File::create(dir.path().join("index.html")).unwrap();
        let settings = Settings { root: dir.path().to_owned(), ..Settings::default() };
        let tasks = Tasks::root("test");
        let running = start(settings, ([127, 0, 0, 1], 0).into(), &tasks).await.unwrap();
        let client = Client::new(&format!("http://{}", running.addr())).unwrap();

        let mut tags = Vec::new();
        for date in [0, 1, 2] {
            file.set_modified(UNIX_EPOCH + Duration::from_secs(date)).unwrap();
            let response = client.send_raw(Request::get("/")).await.unwrap();
            tags.push(response.headers().get(ETAG).cloned());
        }

        assert!(matches!(&tags[..], [None, Some(old), Some(new)] if old != new), "{tags:?}");
        running.stop(Duration::from_secs(30)).await;
    }

    #[tokio::test]
    async fn only_public_files_are_served() {
        let dir = tempfile::tempdir().unwrap();
        files(dir.path());
        let settings = Settings {
            root: dir.path().to_owned(),
            error_page: Some("404.html".into()),
            ..Settings::default()
        };
        let tasks = Tasks::root("test");
        let running = start(settings, ([127, 0, 0, 1], 0).into(), &tasks).await.unwrap();
        let client = Client::new(&format!("http://{}", running.addr())).unwrap();
        for (path, status, text) in [
            ("/", 200, "this is index.html"),
            ("/about", 200, "this is about.html"),
            ("/docs/", 200, "this is docs/index.html"),
            ("/docs", 200, "this is docs/index.html"),
            ("/a%20b.txt", 200, "this is a b.txt"),
            ("/.env", 404, "this is 404.html"),
            ("/%2e%2e/%2e%2e/etc/passwd", 404, "this is 404.html"),
            ("/docs/..%2f.env", 404, "this is 404.html"),
            ("/Procfile", 404, "this is 404.html"),
            ("/out", 404, "this is 404.html"),
            ("/empty/", 404, "this is 404.html"),
            ("/about.html/", 404, "this is 404.html"),
        ] {
            let response = client.send_raw(Request::get(path)).await.unwrap();
            assert_eq!(response.status().as_u16(), status, "{path}");
            assert_eq!(response.bytes().await.unwrap(), text, "{path}");
        }
        let first = client.send_raw(Request::get("/")).await.unwrap();
        assert_eq!(first.headers()["content-type"], "text/html; charset=utf-8");
        let tag = first.headers()["etag"].to_str().unwrap().to_owned();
        let again = Request::get("/").header(IF_NONE_MATCH, &tag).unwrap();
        assert_eq!(client.send_raw(again).await.unwrap().status().as_u16(), 304);
        let head = client.send_raw(Request::new(Method::HEAD, "/")).await.unwrap();
        assert_eq!(head.headers()["content-length"], "18");
        let post = client.send_raw(Request::new(Method::POST, "/")).await.unwrap();
        assert_eq!(post.status().as_u16(), 405);
        running.stop(Duration::from_secs(30)).await;
    }

    #[tokio::test]
    async fn ranges_gzip_and_custom_headers_work() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("site/.well-known")).unwrap();
        let text = "body { color: red }\n".repeat(500);
        for (name, text) in [
            (
                "static.json",
                r#"{"root": "site",
                "headers": {"/**.css": {"Cache-Control": "max-age=60", "X-Own": "1"}},
                "redirects": {"/old": {"url": "/new", "status": 302}}}"#,
            ),
            ("site/.well-known/security.txt", "contact"),
            ("site/clip.mp4", "0123456789"),
            ("site/style.css", &text),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let settings = Settings::load(dir.path()).unwrap();
        let tasks = Tasks::root("test");
        let running = start(settings, ([127, 0, 0, 1], 0).into(), &tasks).await.unwrap();
        let client = Client::new(&format!("http://{}", running.addr())).unwrap();
        let get = async |path: &str, name: &'static str, value: &str| {
            let name = axum::http::HeaderName::from_static(name);
            let request = Request::get(path).header(name, value).unwrap();
            client.send_raw(request).await.unwrap()
        };
        let known = client.send_raw(Request::get("/.well-known/security.txt")).await.unwrap();
        assert_eq!(known.bytes().await.unwrap(), "contact");

        let part = get("/clip.mp4", "range", "bytes=0-1").await;
        assert_eq!(part.status().as_u16(), 206);
        assert_eq!(part.headers()["content-range"], "bytes 0-1/10");
        assert_eq!(part.bytes().await.unwrap(), "01");
        assert_eq!(get("/clip.mp4", "range", "bytes=10-").await.status().as_u16(), 416);

        let plain = client.send_raw(Request::get("/style.css")).await.unwrap();
        assert_eq!(plain.headers()["cache-control"], "max-age=60");
        assert_eq!(plain.headers()["x-own"], "1");
        let packed = get("/style.css", "accept-encoding", "gzip, br").await;
        assert_eq!(packed.headers()["content-encoding"], "gzip");
        assert_ne!(packed.headers()["etag"], plain.headers()["etag"]);
        assert_eq!(plain.bytes().await.unwrap(), text.as_str());
        let mut unpacked = String::new();
        let packed = packed.bytes().await.unwrap();
        assert!(packed.len() < text.len() / 10);
        std::io::Read::read_to_string(
            &mut flate2::read::GzDecoder::new(packed.as_ref()),
            &mut unpacked,
        )
        .unwrap();
        assert_eq!(unpacked, text);

        running.stop(Duration::from_secs(30)).await;
    }

    #[test]
    fn requests_are_redirected() {
        let dir = tempfile::tempdir().unwrap();
        let json = r#"{"root": "/", "https_only": true, "canonical_host": "a.test",
            "redirects": {"/old": {"url": "/new", "status": 302}}}"#;
        fs::write(dir.path().join("static.json"), json).unwrap();
        let settings = Settings::load(dir.path()).unwrap();
        let (root, compressed) = (dir.path().to_owned(), Compressed::default());
        let site = Site { settings, root, compressed };
        for (path, scheme, host, want) in [
            ("/old/", "https", "a.test", Some((302, "/new"))),
            ("/a?b=c", "http", "a.test:8080", Some((301, "https://a.test/a?b=c"))),
            ("/a", "https", "www.a.test", Some((301, "https://a.test/a"))),
            ("/a", "https", "a.test", None),
        ] {
            let name = axum::http::HeaderName::from_static;
            let headers = [(name("x-forwarded-proto"), scheme), (name("host"), host)];
            let headers = headers.map(|(name, value)| (name, value.parse().unwrap()));
            let response =
                site.find_redirect(&path.parse().unwrap(), &HeaderMap::from_iter(headers));
            let found = response.as_ref().map(|response| {
                (response.status().as_u16(), response.headers()["location"].to_str().unwrap())
            });
            assert_eq!(found, want, "{path} {scheme} {host}");
        }
    }

    /// Serves files that contain their own name. Each case is a path, an `Accept` header and the expected response.
    async fn check_responses(settings: &[(&str, &str)], cases: &[(&str, &str, &str)]) {
        let dir = tempfile::tempdir().unwrap();
        let names = [
            "index.html",
            "about.html",
            "about/team.html",
            "assets/index-D8b4DHJx.js",
            "assets/copied-D8b4DHJx.js",
        ];
        for (name, text) in names.map(|name| (name, name)).iter().chain(settings) {
            let file = dir.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        fs::write(dir.path().join(".built-files"), "index.html\nindex-D8b4DHJx.js").unwrap();
        let fallback = Some("index.html".into());
        let settings = Settings { fallback, ..Settings::load(dir.path()).unwrap() };
        let tasks = Tasks::root("test");
        let running = start(settings, ([127, 0, 0, 1], 0).into(), &tasks).await.unwrap();
        let client = Client::new(&format!("http://{}", running.addr())).unwrap();
        for (path, accept, want) in cases {
            let request = Request::get(path).header(ACCEPT, accept).unwrap();
            let response = client.send_raw(request).await.unwrap();
            let status = response.status().as_u16();
            let caching = response.headers().get(CACHE_CONTROL);
            let caching = caching.map_or("-", |value| value.to_str().unwrap()).to_owned();
            let body = response.bytes().await.unwrap();
            let body = String::from_utf8_lossy(&body);
            assert_eq!(format!("{status} {} {caching}", body.trim()), *want, "{path} {accept}");
        }
        running.stop(Duration::from_secs(30)).await;
    }

    const INDEX: &str = "200 index.html no-cache";
    const ABOUT: &str = "200 about.html no-cache";
    const MISSING: &str = "404 404 page not found -";

    #[tokio::test]
    async fn the_fallback_serves_routes_but_not_assets() {
        let cases = [
            ("/any/where", "*/*", INDEX),
            ("/users/jane.doe", "*/*", INDEX),
            ("/packages/chart.js", "text/html,*/*;q=0.8", INDEX),
            ("/assets/OLD.js", "*/*", MISSING),
            ("/favicon.ico", "image/*,*/*;q=0.8", MISSING),
            ("/assets/index-Ck2PqL0a.js", "text/html", MISSING),
            ("/.env", "text/html", MISSING),
            ("/about", "*/*", ABOUT),
        ];
        check_responses(&[], &cases).await;
    }

    #[tokio::test]
    async fn only_hashed_files_are_immutable() {
        let hashed = "200 assets/index-D8b4DHJx.js public, max-age=31536000, immutable";
        let cases = [
            ("/assets/index-D8b4DHJx.js", "*/*", hashed),
            ("/assets/copied-D8b4DHJx.js", "*/*", "200 assets/copied-D8b4DHJx.js no-cache"),
        ];
        check_responses(&[], &cases).await;
    }

    #[tokio::test]
    async fn explicit_settings_take_precedence() {
        let json = r#"{"root": ".", "routes": {"/**": "index.html"},
            "headers": {"/assets/index-D*": {"Cache-Control": "no-store"}}}"#;
        let cases = [
            ("/about", "*/*", INDEX),
            ("/_app/immutable/a.Ck2PqL0a.js", "*/*", INDEX),
            ("/assets/index-D8b4DHJx.js", "*/*", "200 assets/index-D8b4DHJx.js no-store"),
        ];
        check_responses(&[("static.json", json)], &cases).await;
        for (file, text, want) in [
            (
                "static.json",
                r#"{"root": ".", "clean_urls": true, "routes": {"/**": "index.html"}}"#,
                ABOUT,
            ),
            ("static.json", r#"{"root": ".", "clean_urls": false}"#, INDEX),
            ("Staticfile", "pushstate: enabled", INDEX),
        ] {
            check_responses(&[(file, text)], &[("/about", "*/*", want)]).await;
        }
    }

    proptest! {
        #[test]
        fn no_path_escapes_the_root(path in "(/(\\.|\\.\\.|%2e|%2F|a|%00|%|%zz|\\\\)*){0,6}") {
            if let Some(relative) = relative(&path) {
                let is_plain = |part| matches!(part, std::path::Component::Normal(_));
                prop_assert!(relative.components().all(is_plain), "{path}");
            }
        }
    }
}
