//! Options of `flynn route add` and `flynn route update` that apply before a request reaches the app.

use controller_api::{BasicUser, HttpSettings, Network, OtherRoutes, duration};
use kit_units::parse_binary_size;

use crate::context::Context;
use crate::error::Error;

/// Redirects, limits and access.
#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    /// Request a certificate automatically; an uploaded one is served until it is issued
    #[arg(long, conflicts_with = "no_auto_certificate")]
    pub(super) auto_certificate: bool,
    /// Do not request a certificate automatically
    #[arg(long)]
    no_auto_certificate: bool,
    /// Redirect HTTP to HTTPS, once the domain has a certificate
    #[arg(long, conflicts_with = "no_https_redirect")]
    https_redirect: bool,
    /// Do not redirect HTTP to HTTPS
    #[arg(long)]
    no_https_redirect: bool,
    /// Max age of the Strict-Transport-Security header, such as 1h or 1y; 0 disables it
    #[arg(long, value_name = "duration", value_parser = duration::seconds::<u32>)]
    hsts: Option<u32>,
    /// Time limit for the app's response, such as 90s; 0 uses the router's default
    #[arg(long, value_name = "duration", value_parser = duration::seconds::<u32>)]
    response_timeout: Option<u32>,
    /// Maximum request body size, for example 10MB; 0 for no limit
    #[arg(long, value_name = "size")]
    max_body: Option<String>,
    /// Allow only these networks, for example 10.0.0.0/8,192.0.2.7; `all` allows every client
    #[arg(long, value_name = "networks")]
    allow: Option<String>,
    /// Require basic auth and add this user; the generated password is shown once
    #[arg(long, value_name = "name")]
    add_user: Option<String>,
    /// Remove a basic auth user
    #[arg(long, value_name = "name")]
    remove_user: Option<String>,
    /// Open the route to everybody, although the app's other routes have a password or an allow list
    #[arg(long, conflicts_with_all = ["allow", "add_user", "remove_user"])]
    pub(super) public: bool,
    /// Whether the app's other routes get the same change of users or networks: follow or keep
    #[arg(long, value_name = "choice")]
    pub(super) other_routes: Option<OtherRoutes>,
    // The password of the added user.
    #[arg(skip = hex::encode(rand::random::<[u8; 16]>()))]
    password: String,
}

impl Flags {
    /// Whether the flags say who may use the route.
    pub(super) fn changes_access(&self) -> bool {
        self.restricts() || self.other_routes.is_some()
    }

    /// Whether the flags name users or networks.
    pub(super) fn restricts(&self) -> bool {
        self.allow.is_some() || self.add_user.is_some() || self.remove_user.is_some()
    }

    /// Prints the added user's password, once the route has it.
    pub(super) fn show_password(&self, context: &mut Context<'_>) -> Result<(), Error> {
        let Some(name) = &self.add_user else { return Ok(()) };
        context.stderr(format!("Password of {name}: {}", self.password))
    }

    /// Applies the flags. Returns `None` if nothing changes.
    pub(super) fn apply(
        &self,
        present: Option<&HttpSettings>,
    ) -> Result<Option<HttpSettings>, Error> {
        let before = present.cloned().unwrap_or_default();
        let mut settings = before.clone();
        let switch = |now: &mut Option<bool>, on: bool, off: bool| {
            if on || off {
                *now = Some(on);
            }
        };
        switch(&mut settings.auto_certificate, self.auto_certificate, self.no_auto_certificate);
        switch(&mut settings.https_redirect, self.https_redirect, self.no_https_redirect);
        let limit = |now: &mut Option<u32>, given: Option<u32>| {
            if let Some(given) = given {
                *now = Some(given).filter(|given| *given > 0);
            }
        };
        limit(&mut settings.hsts, self.hsts);
        limit(&mut settings.response_timeout, self.response_timeout);
        if let Some(text) = &self.max_body {
            settings.max_body = size(text)?;
        }
        if let Some(text) = &self.allow {
            settings.allow = networks(text)?;
        }
        if let Some(name) = &self.remove_user {
            remove_user(&mut settings, name)?;
        }
        if let Some(name) = &self.add_user {
            settings.users.retain(|user| user.name != *name);
            settings.users.push(BasicUser::new(name, &self.password, rand::random()));
        }
        if self.public {
            settings.allow.clear();
            settings.users.clear();
            settings.public = true;
        }
        settings.other_routes = self.other_routes;
        Ok((settings != before).then_some(settings))
    }
}

pub fn size(text: &str) -> Result<Option<u64>, Error> {
    let size = parse_binary_size(text).and_then(|size| u64::try_from(size).ok());
    let invalid =
        || Error::msg(format!("invalid size {text:?}")).hint("for example --max-body 10MB");
    size.map(|size| Some(size).filter(|size| *size > 0)).ok_or_else(invalid)
}

pub fn networks(text: &str) -> Result<Vec<Network>, Error> {
    if text == "all" {
        return Ok(Vec::new());
    }
    let items = text.split([',', ' ']).filter(|item| !item.is_empty());
    let network = |item: &str| {
        let invalid = |_| {
            Error::msg(format!("invalid IP address or network {item:?}"))
                .hint("for example --allow 10.0.0.0/8")
        };
        item.parse().map_err(invalid)
    };
    let all: Vec<Network> = items.map(network).collect::<Result<_, _>>()?;
    if all.is_empty() {
        Err(Error::msg("--allow requires a list of networks or `all`"))
    } else {
        Ok(all)
    }
}

fn remove_user(settings: &mut HttpSettings, name: &str) -> Result<(), Error> {
    let count = settings.users.len();
    settings.users.retain(|user| user.name != name);
    if settings.users.len() == count {
        return Err(Error::msg(format!("the route has no user {name}")));
    }
    Ok(())
}
