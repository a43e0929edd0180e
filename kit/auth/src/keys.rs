//! The keys of a service, and their comparison in constant time.

use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

use crate::Credentials;

/// The keys that a service accepts. Debug output does not contain them.
#[derive(Clone)]
pub struct Keys {
    keys: Vec<String>,
    /// The keys of build tokens, if they have their own.
    build: Vec<String>,
}

impl Keys {
    /// Parses a comma-separated list such as `AUTH_KEY`. Empty keys are ignored.
    pub fn parse(list: &str) -> Self {
        let keys = list.split(',').map(str::trim).filter(|key| !key.is_empty());
        Self { keys: keys.map(str::to_owned).collect(), build: Vec::new() }
    }

    /// Signs and verifies build tokens with the keys of this list (`BUILD_KEY`) only. They give no
    /// other access. An empty list changes nothing, as on a platform that is not updated yet.
    #[must_use]
    pub fn with_build_keys(self, list: &str) -> Self {
        Self { build: Self::parse(list).keys, ..self }
    }

    /// Whether there are no keys. All credentials are refused then.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The first key, which a service uses for its own requests.
    pub fn first(&self) -> Option<&str> {
        self.keys.first().map(String::as_str)
    }

    /// Whether `key` is one of these keys. It is compared with all keys in constant time. Digests
    /// are compared, so that the time does not depend on lengths. An empty key is never accepted.
    pub fn contains(&self, key: &str) -> bool {
        let given = Sha256::digest(key);
        let same = |known: &String| Sha256::digest(known).ct_eq(&given);
        let any = self.keys.iter().map(same).fold(Choice::from(0), |any, same| any | same);
        bool::from(any) && !key.is_empty()
    }

    /// Whether credentials contain one of these keys. The user name is ignored. Bearer tokens are
    /// not accepted.
    pub fn accept(&self, credentials: &Credentials) -> bool {
        match credentials {
            Credentials::Basic { password, .. } => self.contains(password),
            Credentials::Bearer(_) => false,
        }
    }

    /// All keys, without those of build tokens.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().map(String::as_str)
    }

    /// The keys of build tokens. The first one signs.
    pub fn build_keys(&self) -> impl Iterator<Item = &str> {
        let keys = if self.build.is_empty() { &self.keys } else { &self.build };
        keys.iter().map(String::as_str)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({} keys)", self.keys.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_keys_of_the_list_are_accepted() {
        let keys = Keys::parse("one, two,,three ");
        for good in ["one", "two", "three"] {
            assert!(keys.contains(good), "{good}");
        }
        for bad in ["", "on", "onee", "one,two", " one", "ONE", ","] {
            assert!(!keys.contains(bad), "{bad:?}");
        }
        assert_eq!(keys.first(), Some("one"));
    }

    #[test]
    fn without_keys_all_credentials_are_refused() {
        for list in ["", ",", " , "] {
            let keys = Keys::parse(list);
            assert!(keys.is_empty());
            assert!(!keys.contains("") && !keys.contains(","));
        }
    }

    #[test]
    fn debug_output_contains_no_keys() {
        assert_eq!(format!("{:?}", Keys::parse("secret")), "Keys(1 keys)");
    }
}
