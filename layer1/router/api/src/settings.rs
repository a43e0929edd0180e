//! Settings of HTTP routes that apply before a request reaches its app: HTTPS, limits and access.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::Network;
use crate::refusal::RouteRefusal;

/// The maximum of each list.
const MAX_ENTRIES: usize = 256;
/// The longest `response_timeout`, which is the router's own limit.
const MAX_TIMEOUT: u32 = 600;
/// The longest `hsts`: two years, as browsers' preload lists recommend.
const MAX_HSTS: u32 = 63_072_000;
const MAX_NAME: usize = 64;

/// Redirects, limits and access of an HTTP route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpSettings {
    /// `false`: the controller requests no certificate for the domain. `true`, in requests only: it requests one now,
    /// which replaces an uploaded certificate once it is issued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_certificate: Option<bool>,
    /// In updates only: removes the uploaded certificate at once, and allows a change that leaves the domain without a
    /// valid certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove_certificate: bool,
    /// Whether requests by HTTP are redirected to HTTPS once the domain has a certificate of its own. Unless it is
    /// `false`, the controller sets it when the domain gets a valid certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub https_redirect: Option<bool>,
    /// For how many seconds browsers must use HTTPS only (`Strict-Transport-Security`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hsts: Option<u32>,
    /// Seconds from the head of a request to the head of its response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<u32>,
    /// The largest body of a request in bytes. Requests that do not state a length are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_body: Option<u64>,
    /// The networks whose clients may use the route; all if it is empty. An update of the settings must include this
    /// member if the route has networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<Network>,
    /// Who may use the route with a password (basic authentication); everybody if it is empty. An update of the
    /// settings must include this member if the route has users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<BasicUser>,
    /// Whether the route is open on purpose. Otherwise a new one inherits `allow` and `users` from the app's other
    /// routes. An update that sets it removes both.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub public: bool,
    /// In requests only: what a change of `allow` or `users` does to the other routes that it concerns. Without it, a
    /// request that needs this choice is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_routes: Option<OtherRoutes>,
}

/// Whether a change of a route's restrictions applies to the routes that do not follow it by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OtherRoutes {
    /// They get the same change.
    Follow,
    /// They stay as they are, and open ones become `public`.
    Keep,
}

impl std::str::FromStr for OtherRoutes {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "follow" => Ok(Self::Follow),
            "keep" => Ok(Self::Keep),
            _ => Err("expected follow or keep"),
        }
    }
}

impl HttpSettings {
    /// Whether the settings change nothing.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether only some addresses or users may use the route.
    pub fn restricts_access(&self) -> bool {
        !self.allow.is_empty() || !self.users.is_empty()
    }

    pub(crate) fn check(&self) -> Result<(), RouteRefusal> {
        let refuse = |reason| Err(RouteRefusal::Invalid(reason));
        if self.hsts.is_some_and(|seconds| seconds > MAX_HSTS) {
            return refuse("hsts must be at most 63072000 seconds (two years)");
        }
        if self.response_timeout.is_some_and(|seconds| seconds == 0 || seconds > MAX_TIMEOUT) {
            return refuse("response_timeout must be 1 to 600 seconds");
        }
        if self.allow.len() > MAX_ENTRIES || self.users.len() > MAX_ENTRIES {
            return refuse("allow and users must have at most 256 entries each");
        }
        if !self.users.iter().all(BasicUser::is_valid) {
            return refuse(
                "a user needs a name of 1 to 64 characters without a colon, and a hexadecimal salt and digest",
            );
        }
        Ok(())
    }
}

/// A user of a route. The password is stored as a salted digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BasicUser {
    pub name: String,
    /// Random hexadecimal digits, different for each password.
    pub salt: String,
    /// SHA-256 of `SALT:PASSWORD`, in hexadecimal. Empty except for cluster admins; an update with an empty one keeps
    /// the password.
    pub digest: String,
}

impl BasicUser {
    /// A user with this password. The digest is quick to compute, since the router does so for every request:
    /// only long random passwords are safe in it.
    pub fn new(name: &str, password: &str, salt: [u8; 16]) -> Self {
        let salt = hex::encode(salt);
        let digest = digest(&salt, password.as_bytes());
        Self { name: name.to_owned(), salt, digest }
    }

    /// Whether name and password are this user's. The time it takes says nothing about either.
    pub fn is(&self, name: &[u8], password: &[u8]) -> bool {
        let is_name = self.name.as_bytes().ct_eq(name);
        let is_password = self.digest.as_bytes().ct_eq(digest(&self.salt, password).as_bytes());
        (is_name & is_password).into()
    }

    fn is_valid(&self) -> bool {
        let is_hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
        (1..=MAX_NAME).contains(&self.name.chars().count())
            && !self.name.contains(|character: char| character == ':' || character.is_control())
            && self.digest.len() == 64
            && is_hex(&self.digest)
            && self.salt.len() <= 64
            && is_hex(&self.salt)
    }
}

fn digest(salt: &str, password: &[u8]) -> String {
    let digest = Sha256::new().chain_update(salt).chain_update(b":").chain_update(password);
    hex::encode(digest.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Route;

    #[test]
    fn a_user_needs_name_and_password() {
        let user = BasicUser::new("ann", "secret", [7; 16]);
        assert!(user.is(b"ann", b"secret"));
        for (name, password) in [("ann", "Secret"), ("bob", "secret"), ("", ""), ("ann", "")] {
            assert!(!user.is(name.as_bytes(), password.as_bytes()), "{name} {password}");
        }
        assert_ne!(user.digest, BasicUser::new("ann", "secret", [8; 16]).digest);
    }

    #[test]
    fn settings_out_of_range_are_refused() {
        let user = |name: &str| BasicUser::new(name, "secret", [7; 16]);
        let with = HttpSettings::default;
        for (settings, is_fine) in [
            (with(), true),
            (HttpSettings { hsts: Some(MAX_HSTS), ..with() }, true),
            (HttpSettings { hsts: Some(MAX_HSTS + 1), ..with() }, false),
            (HttpSettings { response_timeout: Some(0), ..with() }, false),
            (HttpSettings { response_timeout: Some(30), ..with() }, true),
            (HttpSettings { users: vec![user("ann")], ..with() }, true),
            (HttpSettings { users: vec![user("a:b")], ..with() }, false),
            (HttpSettings { users: vec![user("")], ..with() }, false),
            (HttpSettings { users: vec![user("ann"); MAX_ENTRIES + 1], ..with() }, false),
        ] {
            let route = Route { settings: Some(settings), ..Route::http("a.example", "web") };
            assert_eq!(route.check().is_ok(), is_fine, "{route:?}");
        }
    }

    #[test]
    fn settings_are_written_as_they_were_read() {
        let json = r#"{"https_redirect":true,"hsts":300,"allow":["10.0.0.0/8","::1"]}"#;
        let settings: HttpSettings = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&settings).unwrap(), json);
        assert!(serde_json::from_str::<HttpSettings>(r#"{"allow":["x"]}"#).is_err());
        assert!(HttpSettings::default().is_default() && !settings.is_default());
    }
}
