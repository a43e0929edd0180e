//! What the server passes to the hook about the push it belongs to: git starts the hook, so all of it travels in
//! the environment.

use controller_api::Requester;
use kit_ids::AppId;
use kit_units::Bytes;

use crate::blobs::Version;

const APP: &str = "RECEIVE_APP";
/// Also read by the receiver, which marks its build job with it.
pub(crate) const PUSH: &str = "RECEIVE_PUSH";
/// The credential of the person who pushes. The programs that the hook starts do not inherit it (`Git::command`).
const AUTHORIZATION: &str = "RECEIVE_AUTHORIZATION";
const ADDRESS: &str = "RECEIVE_ADDRESS";
const SEEN: &str = "RECEIVE_SEEN";
const LIMIT: &str = "RECEIVE_LIMIT";
const TERMINAL: &str = "RECEIVE_TERMINAL";

/// A push, with what its hook needs to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PushContext {
    pub(crate) app: AppId,
    pub(crate) requester: Requester,
    /// The push's own id.
    pub(crate) push: String,
    /// The stored repository that the working copy was made of.
    pub(crate) seen: Version,
    /// How large the repository may be.
    pub(crate) limit: Bytes,
    /// Whether the person who pushes looks at a terminal.
    pub(crate) has_terminal: bool,
}

impl PushContext {
    pub(crate) fn variables(&self) -> [(&'static str, String); 7] {
        let seen = match &self.seen {
            Version::Missing => String::new(),
            Version::Tag(tag) => format!("={tag}"),
        };
        let [authorization, address] = self.requester.parts();
        [
            (APP, self.app.to_string()),
            (AUTHORIZATION, authorization.to_owned()),
            (ADDRESS, address.to_owned()),
            (PUSH, self.push.clone()),
            (SEEN, seen),
            (LIMIT, self.limit.0.to_string()),
            (TERMINAL, if self.has_terminal { "1" } else { "" }.to_owned()),
        ]
    }

    /// Reads the variables again; none when something is missing.
    pub(crate) fn read(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let seen = variable(SEEN)?;
        Some(Self {
            app: variable(APP)?.parse().ok()?,
            requester: Requester::new(&variable(AUTHORIZATION)?, &variable(ADDRESS)?)?,
            push: variable(PUSH)?,
            seen: match seen.strip_prefix('=') {
                Some(tag) => Version::Tag(tag.to_owned()),
                None => Version::Missing,
            },
            limit: Bytes(variable(LIMIT)?.parse().ok()?),
            has_terminal: variable(TERMINAL).is_some_and(|value| !value.is_empty()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_handed_over_arrives() {
        for (seen, has_terminal) in [
            (Version::Missing, true),
            (Version::Tag(String::new()), false),
            (Version::Tag("\"a=b\"".to_owned()), true),
        ] {
            let given = PushContext {
                app: AppId::random(),
                requester: Requester::new("Bearer secret", "192.0.2.1").unwrap(),
                push: "p".to_owned(),
                seen,
                limit: Bytes::gib(5),
                has_terminal,
            };
            assert!(!format!("{given:?}").contains("secret"));
            let variables = given.variables();
            let read = |name: &str| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| value.clone())
            };
            assert_eq!(PushContext::read(read), Some(given));
        }
        assert_eq!(PushContext::read(|_| None), None);
    }
}
