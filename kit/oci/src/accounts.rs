//! Resolves an image's USER with the image's own `/etc/passwd` and `/etc/group`.

use crate::map_id;

/// An unresolved USER: names or numeric IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub name: String,
    /// `None` selects the user's own groups.
    pub group: Option<String>,
}

impl User {
    /// Reads `NAME[:GROUP]`.
    pub fn parse(text: &str) -> Self {
        let (name, group) = text.split_once(':').unwrap_or((text, ""));
        let group = Some(group.to_owned()).filter(|group| !group.is_empty());
        Self { name: name.to_owned(), group }
    }
}

/// The resolved identity of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserIds {
    pub uid: u32,
    pub gid: u32,
    /// The IDs of the supplementary groups.
    pub groups: Vec<u32>,
    /// The home directory, or `/` if the user has none.
    pub home: String,
}

/// A user or group name that the image does not define.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid USER: {kind} {name:?} not found in the image's /etc/{file}")]
pub struct UnknownUser {
    kind: &'static str,
    name: String,
    file: &'static str,
}

/// The contents of an image's account files; empty if a file is missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Accounts<'a> {
    pub passwd: &'a str,
    pub group: &'a str,
}

struct Account<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

struct Group<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

impl Accounts<'_> {
    /// Resolves a user as Docker does: names must exist, numeric IDs need not. High IDs are [mapped](map_id).
    pub fn resolve(&self, user: &User) -> Result<UserIds, UnknownUser> {
        let wanted = if user.name.is_empty() { "0" } else { &user.name };
        let number = parse_id(wanted);
        let account = self.accounts().find(|it| it.name == wanted || Some(it.uid) == number);
        let uid = account.as_ref().map(|it| it.uid).or(number);
        let uid = uid.ok_or_else(|| unknown("user", wanted, "passwd"))?;
        let home = account.as_ref().map_or("/", |it| it.home);
        let (gid, groups) = match &user.group {
            Some(group) => (self.gid(group)?, Vec::new()),
            None => (
                account.as_ref().map_or(0, |it| it.gid),
                account.as_ref().map(|it| self.groups_of(it)).unwrap_or_default(),
            ),
        };
        let home = if home.is_empty() { "/" } else { home }.to_owned();
        Ok(UserIds { uid, gid, groups, home })
    }

    fn gid(&self, wanted: &str) -> Result<u32, UnknownUser> {
        let number = parse_id(wanted);
        let group = self.groups().find(|it| it.name == wanted || Some(it.gid) == number);
        let gid = group.map(|it| it.gid).or(number);
        gid.ok_or_else(|| unknown("group", wanted, "group"))
    }

    fn groups_of(&self, account: &Account<'_>) -> Vec<u32> {
        let has = |group: &Group<'_>| group.members.split(',').any(|name| name == account.name);
        self.groups().filter(has).map(|group| group.gid).filter(|gid| *gid != account.gid).collect()
    }

    fn accounts(&self) -> impl Iterator<Item = Account<'_>> {
        self.passwd.lines().filter_map(|line| {
            let fields: Vec<_> = line.split(':').collect();
            let [name, _, uid, gid, _, home, ..] = fields.as_slice() else { return None };
            Some(Account { name, uid: parse_id(uid)?, gid: parse_id(gid)?, home })
        })
    }

    fn groups(&self) -> impl Iterator<Item = Group<'_>> {
        self.group.lines().filter_map(|line| {
            let mut fields = line.split(':');
            let (name, gid) = (fields.next()?, fields.nth(1)?);
            Some(Group { name, gid: parse_id(gid)?, members: fields.next().unwrap_or_default() })
        })
    }
}

fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().map(map_id)
}

fn unknown(kind: &'static str, name: &str, file: &'static str) -> UnknownUser {
    UnknownUser { kind, name: name.to_owned(), file }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCOUNTS: Accounts<'static> = Accounts {
        passwd: "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/false\nbroken\n",
        group: "root:x:0:\nweb:x:34:\nlog:x:4:syslog,web\n",
    };

    #[test]
    fn high_ids_are_mapped() {
        // Layers that an older version converted have the original IDs.
        for passwd in ["app:x:1000650000:65536::/app:", "app:x:65207:65411::/app:"] {
            let accounts = Accounts { passwd, group: "npm:x:1516583083:app" };
            for user in ["app", "1000650000"] {
                let found = accounts.resolve(&User::parse(user)).unwrap();
                assert_eq!((found.uid, found.gid, found.groups), (65_207, 65_411, vec![65_015]));
            }
        }
        let found = Accounts::default().resolve(&User::parse("1000650000:65536")).unwrap();
        assert_eq!((found.uid, found.gid), (65_207, 65_411));
    }

    #[test]
    fn users_resolve_as_in_docker() {
        for (text, want) in [
            ("", Some((0, 0, "/root", vec![]))),
            ("web", Some((33, 34, "/srv", vec![4]))),
            ("33", Some((33, 34, "/srv", vec![4]))),
            ("web:log", Some((33, 4, "/srv", vec![]))),
            ("1000", Some((1000, 0, "/", vec![]))),
            ("1000:1001", Some((1000, 1001, "/", vec![]))),
            ("nobody", None),
            ("web:nobody", None),
        ] {
            let found = ACCOUNTS.resolve(&User::parse(text)).ok();
            let want = want.map(|(uid, gid, home, groups)| UserIds {
                uid,
                gid,
                groups,
                home: home.to_owned(),
            });
            assert_eq!(found, want, "{text}");
        }
        let error = Accounts::default().resolve(&User::parse("app")).unwrap_err();
        let want = "invalid USER: user \"app\" not found in the image's /etc/passwd";
        assert_eq!(error.to_string(), want);
    }
}
