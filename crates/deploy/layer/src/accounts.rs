//! Users and groups of an image: `USER` may name them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Larger `passwd` and `group` files are ignored.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// A layer's users and groups. `None` inherits those of the lower layers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Accounts {
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<BTreeMap<String, (u32, u32)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<BTreeMap<String, u32>>,
}

/// The user and group of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
}

/// A user or group name that the image does not define.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the image runs as {kind} {name:?}, but its {file} does not have it")]
pub struct UnknownUser {
    kind: &'static str,
    name: String,
    file: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum AccountFile {
    Users,
    Groups,
}

fn file(path: &[u8]) -> Option<AccountFile> {
    match path {
        b"etc/passwd" => Some(AccountFile::Users),
        b"etc/group" => Some(AccountFile::Groups),
        _ => None,
    }
}

impl Accounts {
    /// Returns which account file an entry with these names is, if any.
    pub(crate) fn classify<'a>(
        &self,
        mut names: impl Iterator<Item = &'a &'a [u8]>,
        length: u64,
    ) -> Option<AccountFile> {
        if length > MAX_FILE_SIZE { None } else { names.find_map(|name| file(name)) }
    }

    /// Parses `passwd(5)` or `group(5)`.
    pub(crate) fn load(&mut self, file_kind: AccountFile, text: &[u8]) {
        let text = String::from_utf8_lossy(text);
        let lines = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
        match file_kind {
            AccountFile::Users => {
                let user = |line: Vec<&str>| {
                    let [name, _, uid, gid, ..] = line[..] else { return None };
                    Some((name.to_owned(), (uid.parse().ok()?, gid.parse().ok()?)))
                };
                self.users = Some(lines.filter_map(user).collect());
            }
            AccountFile::Groups => {
                let group = |line: Vec<&str>| {
                    let [name, _, gid, ..] = line[..] else { return None };
                    Some((name.to_owned(), gid.parse().ok()?))
                };
                self.groups = Some(lines.filter_map(group).collect());
            }
        }
    }

    pub(crate) fn hide(&mut self, path: &[u8]) {
        if let Some(file_kind) = file(path) {
            self.load(file_kind, b"");
        }
    }

    /// Merges the accounts of an image's layers, bottom first.
    pub fn of_image(layers: impl IntoIterator<Item = Self>) -> Self {
        layers.into_iter().fold(Self::default(), |below, layer| Self {
            users: layer.users.or(below.users),
            groups: layer.groups.or(below.groups),
        })
    }

    /// Resolves `user` or `user:group`, as names or numbers. The group defaults to the user's primary group.
    ///
    /// # Errors
    /// Fails if a name is unknown.
    pub fn find(&self, user: &str) -> Result<User, UnknownUser> {
        let (user, group) = user.split_once(':').map_or((user, None), |(user, group)| (user, Some(group)));
        let users = self.users.iter().flatten();
        let (uid, primary) = match user.parse() {
            Ok(uid) => {
                (uid, users.map(|(_, primary)| primary).find(|primary| primary.0 == uid).map_or(0, |primary| primary.1))
            }
            Err(_) if user.is_empty() => (0, 0),
            Err(_) => {
                let entry = self.users.as_ref().and_then(|users| users.get(user)).copied();
                entry.ok_or_else(|| UnknownUser { kind: "user", name: user.to_owned(), file: "/etc/passwd" })?
            }
        };
        let gid = match group.filter(|group| !group.is_empty()).map(|group| (group, group.parse())) {
            None => primary,
            Some((_, Ok(gid))) => gid,
            Some((group, Err(_))) => {
                let entry = self.groups.as_ref().and_then(|groups| groups.get(group)).copied();
                entry.ok_or_else(|| UnknownUser { kind: "group", name: group.to_owned(), file: "/etc/group" })?
            }
        };
        Ok(User { uid, gid })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_as_docker_finds_them() {
        let mut below = Accounts::default();
        let mut above = Accounts::default();
        below.load(AccountFile::Users, b"root:x:0:0::/root:/bin/sh\nold:x:7:7::/:\n");
        below.load(AccountFile::Groups, b"root:x:0:\nstaff:x:50:node\n");
        above.load(AccountFile::Users, b"root:x:0:0::/root:/bin/sh\nbroken\nnode:x:1000:1001::/home/node:/bin/sh\n");
        let image = Accounts::of_image([below, above]);
        for (text, uid, gid) in [
            ("", 0, 0),
            ("node", 1000, 1001),
            ("1000", 1000, 1001),
            ("1234", 1234, 0),
            ("node:staff", 1000, 50),
            ("5:6", 5, 6),
            (":staff", 0, 50),
        ] {
            assert_eq!(image.find(text), Ok(User { uid, gid }), "{text}");
        }
        let unknown = image.find("old").unwrap_err().to_string();
        assert_eq!(unknown, r#"the image runs as user "old", but its /etc/passwd does not have it"#);
        assert!(image.find("node:old").is_err());
    }
}
