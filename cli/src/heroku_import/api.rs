//! Reads an app from Heroku's Platform API. It sends only GET requests, and the token goes to no other server.

use std::collections::BTreeMap;

use http::header::{ACCEPT, AUTHORIZATION, RANGE};
use http::{StatusCode, Uri};
use kit_http::{Client, Proxy, Request, encode_component};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::connection::public_trust;
use crate::connection::retry::Retries;
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::image::is_loopback;

const DEFAULT_URL: &str = "https://api.heroku.com";
const TOKEN_HINT: &str = "set it with `export HEROKU_API_KEY=$(heroku auth:token)`";
const MAX_PAGES: usize = 100;
const MAX_RESPONSE: usize = 4 << 20;

/// Everything that an import reads. It contains secrets.
pub(super) struct HerokuApp {
    pub(super) app: App,
    pub(super) variables: BTreeMap<String, Option<String>>,
    pub(super) formation: Vec<Formation>,
    pub(super) sizes: Vec<DynoSize>,
    pub(super) addons: Vec<Addon>,
    pub(super) attachments: Vec<Attachment>,
    pub(super) buildpacks: Vec<Installation>,
    pub(super) domains: Vec<Domain>,
    pub(super) drains: Vec<Drain>,
}

#[derive(Deserialize)]
pub(super) struct App {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) build_stack: Named,
    pub(super) space: Option<Named>,
    pub(super) internal_routing: Option<bool>,
}

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) name: String,
}

#[derive(Deserialize)]
pub(super) struct Formation {
    #[serde(rename = "type")]
    pub(super) process_type: String,
    pub(super) quantity: u32,
    #[serde(default)]
    pub(super) size: String,
}

#[derive(Deserialize)]
pub(super) struct DynoSize {
    pub(super) name: String,
    /// The unit is 1024 MB.
    pub(super) memory: f64,
}

/// In an attachment, it has only its name and its owner.
#[derive(Deserialize)]
pub(super) struct Addon {
    pub(super) name: String,
    pub(super) app: Named,
    pub(super) plan: Option<Named>,
    /// Its variables in the app that owns it.
    #[serde(default)]
    pub(super) config_vars: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct Attachment {
    /// The prefix of its variables.
    pub(super) name: String,
    pub(super) addon: Addon,
}

#[derive(Deserialize)]
pub(super) struct Installation {
    pub(super) ordinal: u32,
    pub(super) buildpack: Buildpack,
}

#[derive(Deserialize)]
pub(super) struct Buildpack {
    pub(super) url: String,
}

#[derive(Deserialize)]
pub(super) struct Domain {
    pub(super) hostname: String,
    pub(super) kind: String,
}

#[derive(Deserialize)]
pub(super) struct Drain {
    pub(super) url: String,
    pub(super) addon: Option<Named>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    message: String,
}

pub(super) struct Heroku {
    http: Client,
    authorization: String,
}

impl Heroku {
    pub(super) fn new(environment: &Environment) -> Result<Self> {
        let get = |name: &str| {
            environment.variables.get(name).map(|it| it.trim()).filter(|it| !it.is_empty())
        };
        let token = get("HEROKU_API_KEY")
            .ok_or_else(|| Error::msg("HEROKU_API_KEY is not set").hint(TOKEN_HINT))?;
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::msg("invalid HEROKU_API_KEY: expected one word").hint(TOKEN_HINT));
        }
        let url = get("HEROKU_API_URL").unwrap_or(DEFAULT_URL);
        let parsed = url.parse::<Uri>().unwrap_or_default();
        let builder = Client::builder(url).max_body(MAX_RESPONSE);
        let builder = match parsed.scheme_str() {
            Some("https") => builder.proxy(Proxy::from_env()).tls(public_trust()?),
            Some("http") if parsed.authority().is_some_and(|it| is_loopback(it.as_str())) => {
                builder
            }
            _ => return Err(Error::msg("invalid HEROKU_API_URL: expected an https:// URL")),
        };
        Ok(Self {
            http: builder.build()?.without_redirects(),
            authorization: format!("Bearer {token}"),
        })
    }

    pub(super) async fn read(&self, name: &str) -> Result<HerokuApp> {
        let path = format!("/apps/{}", encode_component(name));
        let app: App = self.get(&path, None).await?.0;
        // Apps of these stacks have no classic buildpacks.
        let buildpacks = match app.build_stack.name.as_str() {
            "container" | "cnb" => Vec::new(),
            _ => self.list(&format!("{path}/buildpack-installations")).await?,
        };
        Ok(HerokuApp {
            app,
            variables: self.get(&format!("{path}/config-vars"), None).await?.0,
            formation: self.list(&format!("{path}/formation")).await?,
            sizes: self.list("/dyno-sizes").await?,
            addons: self.list(&format!("{path}/addons")).await?,
            attachments: self.list(&format!("{path}/addon-attachments")).await?,
            buildpacks,
            domains: self.list(&format!("{path}/domains")).await?,
            drains: self.list(&format!("{path}/log-drains")).await?,
        })
    }

    async fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>> {
        let mut items = Vec::new();
        let mut range = None;
        for _ in 0..MAX_PAGES {
            let (page, next) = self.get::<Vec<T>>(path, range.as_deref()).await?;
            items.extend(page);
            if next.is_none() {
                return Ok(items);
            }
            range = next;
        }
        Err(Error::msg(format!("could not read {path} from Heroku: it has over {MAX_PAGES} pages")))
    }

    /// Returns the response, and the range of the next page if there is one.
    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        range: Option<&str>,
    ) -> Result<(T, Option<String>)> {
        let what = format!("could not read {path} from Heroku");
        let mut retries = Retries::new();
        let response = loop {
            let mut request = Request::get(path)
                .header(ACCEPT, "application/vnd.heroku+json; version=3")?
                .header(AUTHORIZATION, &self.authorization)?;
            if let Some(range) = range {
                request = request.header(RANGE, range)?;
            }
            let result = self.http.send_raw(request).await;
            if !retries.after(&result).await {
                break result.map_err(Error::about(&what))?;
            }
        };
        let status = response.status();
        let next = response.headers().get("next-range").and_then(|it| it.to_str().ok());
        let next = next.filter(|_| status == StatusCode::PARTIAL_CONTENT).map(str::to_owned);
        let body = response.bytes().await.map_err(Error::about(&what))?;
        if !status.is_success() {
            let message = serde_json::from_slice::<ErrorResponse>(&body)
                .map_or_else(|_| format!("status {status}"), |it| it.message);
            let error = Error::msg(format!("{what}: {message}"));
            return Err(match status {
                StatusCode::UNAUTHORIZED => {
                    error.hint(format!("HEROKU_API_KEY is invalid: {TOKEN_HINT}"))
                }
                StatusCode::NOT_FOUND => error.hint("`heroku apps --all` lists your apps"),
                _ => error,
            });
        }
        // The parser's message may quote a secret.
        let invalid = |error: serde_json::Error| {
            Error::msg(format!("{what}: unexpected JSON at column {}", error.column()))
        };
        Ok((serde_json::from_slice(&body).map_err(invalid)?, next))
    }
}
