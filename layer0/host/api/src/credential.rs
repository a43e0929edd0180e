//! The host credential: what proves to a host's API that a call comes from the same cluster.
//!
//! All hosts have the same one. It consists of several keys: callers send one of them, and hosts
//! also accept the one before and the one after. So hosts and callers may learn of a rotation in
//! any order.

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kit_http::{Client, KeySource};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::client::PORT;

/// The variable with the URL of a system job's own host, where the job gets the key.
pub const HOST_API_VARIABLE: &str = "FLYNN_HOST_API";

/// The position of the key that callers send; keys are ordered from the newest to the oldest.
const SENT: usize = 1;
/// How many of the newest keys hosts accept.
const ACCEPTED: usize = 3;
/// How many keys are kept, for hosts that were off during rotations.
const KEPT: usize = 16;
/// Maximum length of a key.
const MAX_KEY: usize = 128;

/// How long a key is used before it is looked up again.
const LIFETIME: Duration = Duration::from_secs(60);
/// The same if the host has none or does not answer.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time limit for the own host's answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The credential with its keys, as hosts exchange it. Debug output does not contain the keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// Increases with every change.
    pub generation: u64,
    /// Drawn at random with every change, so that two hosts can see whether theirs are the same.
    pub id: String,
    /// Whether hosts refuse calls without it. It is false until a bootstrap, a join or an update, because new hosts
    /// have no common key with which they could agree on one. It never becomes false again.
    pub required: bool,
    /// From the newest to the oldest.
    pub keys: Vec<String>,
}

impl Credential {
    /// The first credential of a cluster, which is not required yet. `random` returns a new text at
    /// each call.
    pub fn first(mut random: impl FnMut() -> String) -> Self {
        let id = random();
        let keys = std::iter::repeat_with(random).take(ACCEPTED).collect();
        Self { generation: 0, id, required: false, keys }
    }

    /// The same after a change.
    #[must_use]
    pub fn changed(&self, change: CredentialChange, mut random: impl FnMut() -> String) -> Self {
        let mut changed = self.clone();
        match change {
            CredentialChange::Require => changed.required = true,
            CredentialChange::Rotate => {
                changed.keys.insert(0, random());
                changed.keys.truncate(KEPT);
            }
        }
        changed.generation += 1;
        changed.id = random();
        changed
    }

    /// The key that callers send.
    pub fn sent(&self) -> &str {
        self.keys.get(SENT).map_or("", String::as_str)
    }

    /// The keys that hosts accept.
    pub fn accepted(&self) -> &[String] {
        &self.keys[..self.keys.len().min(ACCEPTED)]
    }

    /// Keys of which a host with this credential or an older one accepts at least one.
    pub fn also_for_older(&self) -> impl Iterator<Item = &str> {
        let older = self.keys.iter().skip(ACCEPTED).step_by(ACCEPTED);
        std::iter::once(self.sent()).chain(older.map(String::as_str))
    }

    /// Whether a host with the other credential must get this one. Of two first ones, which hosts
    /// draw before they know each other, all choose the same.
    pub fn replaces(&self, other: &CredentialStatus) -> bool {
        (self.generation, &self.id) > (other.generation, &other.id)
    }

    /// Whether it can be used: others may have sent it.
    pub fn is_valid(&self) -> bool {
        let usable = |key: &String| {
            (1..=MAX_KEY).contains(&key.len()) && key.bytes().all(|b| b.is_ascii_alphanumeric())
        };
        (ACCEPTED..=KEPT).contains(&self.keys.len())
            && self.keys.iter().all(usable)
            && usable(&self.id)
    }

    /// What may be shown of it.
    pub fn status(&self) -> CredentialStatus {
        let (generation, id, required) = (self.generation, self.id.clone(), self.required);
        CredentialStatus { generation, id, required }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.status(), f)
    }
}

/// The answer of `GET /host/credential`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialStatus {
    pub generation: u64,
    pub id: String,
    pub required: bool,
}

/// A change of the credential of all hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CredentialChange {
    /// Hosts refuse calls without it from now on.
    Require,
    /// A new key; the oldest that was accepted no longer is.
    Rotate,
}

/// The body of `POST /host/credential`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialOrder {
    pub change: CredentialChange,
    /// Make the change even if some hosts are not ready for it.
    #[serde(default)]
    pub force: bool,
}

/// The answer of `GET /host/credential/key`, which only the host's own processes and system jobs
/// get.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialKey {
    pub key: String,
}

impl fmt::Debug for CredentialKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialKey").finish_non_exhaustive()
    }
}

/// Gets the key from the host on which this process runs.
#[derive(Debug)]
pub struct OwnHost {
    url: String,
    known: Mutex<Option<(Instant, Option<String>)>>,
}

impl OwnHost {
    /// The host named by the environment of system jobs, else the daemon of this machine.
    pub fn from_env() -> Self {
        let url = std::env::var(HOST_API_VARIABLE).ok().filter(|url| !url.is_empty());
        Self::at(url.unwrap_or_else(|| format!("http://127.0.0.1:{PORT}")))
    }

    /// The host at this URL.
    pub fn at(url: String) -> Self {
        Self { url, known: Mutex::new(None) }
    }

    async fn look_up(&self) -> Option<String> {
        let client = Client::builder(&self.url).request_timeout(TIMEOUT).build().ok()?;
        let answer = client.get_json::<CredentialKey>("/host/credential/key").await;
        answer.ok().map(|answer| answer.key)
    }

    /// Keeps the key it had if the host does not answer.
    async fn current(&self, refused: Option<&str>) -> Option<String> {
        let mut known = self.known.lock().await;
        if let Some((until, key)) = known.as_ref()
            && Instant::now() < *until
            && refused.is_none_or(|refused| refused != key.as_deref().unwrap_or_default())
        {
            return key.clone();
        }
        let found = self.look_up().await;
        let lifetime = if found.is_some() { LIFETIME } else { RETRY_DELAY };
        let key = found.or_else(|| known.take().and_then(|(_, key)| key));
        *known = Some((Instant::now() + lifetime, key.clone()));
        key
    }
}

impl KeySource for OwnHost {
    fn key<'a>(&'a self, refused: Option<&'a str>) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.current(refused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered() -> impl FnMut() -> String {
        let mut number = 0;
        move || {
            number += 1;
            format!("k{number}")
        }
    }

    /// Whether a host with `host` accepts what a caller with `caller` sends.
    fn accepts(host: &Credential, caller: &Credential) -> bool {
        host.accepted().iter().any(|key| key == caller.sent())
    }

    #[test]
    fn calls_succeed_before_during_and_after_a_rotation() {
        let mut random = numbered();
        let before = Credential::first(&mut random);
        let after = before.changed(CredentialChange::Rotate, &mut random);
        assert!(before.is_valid() && after.is_valid());
        for (host, caller) in
            [(&before, &before), (&before, &after), (&after, &before), (&after, &after)]
        {
            assert!(accepts(host, caller), "{host:?} {caller:?}");
        }
        let later = after.changed(CredentialChange::Rotate, &mut random);
        assert!(!accepts(&later, &before), "a stolen key is useless after two rotations");
    }

    #[test]
    fn a_host_that_was_off_accepts_one_of_the_kept_keys() {
        let mut random = numbered();
        let old = Credential::first(&mut random);
        let mut now = old.clone();
        for rotations in 1..=KEPT - ACCEPTED {
            now = now.changed(CredentialChange::Rotate, &mut random);
            let known = |key: &str| old.accepted().iter().any(|accepted| accepted == key);
            assert!(now.also_for_older().any(known), "after {rotations} rotations");
            assert!(now.replaces(&old.status()) && !old.replaces(&now.status()));
        }
        assert!(now.is_valid());
    }

    #[test]
    fn two_first_credentials_have_one_order_and_no_key_is_shown() {
        let mut random = numbered();
        let (one, other) = (Credential::first(&mut random), Credential::first(&mut random));
        assert!(one.replaces(&other.status()) != other.replaces(&one.status()));
        assert!(!one.replaces(&one.status()));
        assert!(!format!("{one:?}").contains(one.sent()), "{one:?}");
        let required = one.changed(CredentialChange::Require, &mut random);
        assert!(required.required && required.keys == one.keys && required.replaces(&one.status()));
        let text = r#"{"change":"rotate"}"#;
        let order: CredentialOrder = serde_json::from_str(text).unwrap();
        assert_eq!((order.change, order.force), (CredentialChange::Rotate, false));
        for keys in [vec![], vec!["a".to_owned(); 2], vec!["a,b".to_owned(); 3]] {
            assert!(!Credential { keys, ..one.clone() }.is_valid());
        }
    }
}
