//! Users and groups of an image: `USER` may name them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Longest file of users or groups that is read, in bytes.
const LONGEST: u64 = 1 << 20;

/// The users and groups that a layer has; `None` where it leaves those of the layers below.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Accounts {
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<BTreeMap<String, (u32, u32)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<BTreeMap<String, u32>>,
}

/// Whom a job runs as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
}

/// A name that the image does not explain.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the image runs as {what} {name:?}, but its {file} does not have it")]
pub struct UnknownUser {
    what: &'static str,
    name: String,
    file: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Of {
    Users,
    Groups,
}

fn file(path: &[u8]) -> Option<Of> {
    match path {
        b"etc/passwd" => Some(Of::Users),
        b"etc/group" => Some(Of::Groups),
        _ => None,
    }
}

impl Accounts {
    /// Whether a file with these names is to be read.
    pub(crate) fn wanted<'a>(&self, mut names: impl Iterator<Item = &'a &'a [u8]>, length: u64) -> Option<Of> {
        if length > LONGEST { None } else { names.find_map(|name| file(name)) }
    }

    /// Lines of `passwd(5)` or `group(5)`.
    pub(crate) fn take(&mut self, of: Of, text: &[u8]) {
        let text = String::from_utf8_lossy(text);
        let lines = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
        match of {
            Of::Users => {
                let user = |line: Vec<&str>| {
                    let [name, _, uid, gid, ..] = line[..] else { return None };
                    Some((name.to_owned(), (uid.parse().ok()?, gid.parse().ok()?)))
                };
                self.users = Some(lines.filter_map(user).collect());
            }
            Of::Groups => {
                let group = |line: Vec<&str>| {
                    let [name, _, gid, ..] = line[..] else { return None };
                    Some((name.to_owned(), gid.parse().ok()?))
                };
                self.groups = Some(lines.filter_map(group).collect());
            }
        }
    }

    pub(crate) fn hide(&mut self, path: &[u8]) {
        if let Some(of) = file(path) {
            self.take(of, b"");
        }
    }

    /// The accounts of an image whose layers have these, bottom first.
    pub fn of_image(layers: impl IntoIterator<Item = Self>) -> Self {
        layers.into_iter().fold(Self::default(), |below, layer| Self {
            users: layer.users.or(below.users),
            groups: layer.groups.or(below.groups),
        })
    }

    /// Whom `USER` means: names or numbers, `user` or `user:group`. Without a group, it is the user's own.
    ///
    /// # Errors
    /// A name is not known.
    pub fn find(&self, user: &str) -> Result<User, UnknownUser> {
        let (user, group) = user.split_once(':').map_or((user, None), |(user, group)| (user, Some(group)));
        let users = self.users.iter().flatten();
        let (uid, own) = match user.parse() {
            Ok(uid) => (uid, users.map(|(_, own)| own).find(|own| own.0 == uid).map_or(0, |own| own.1)),
            Err(_) if user.is_empty() => (0, 0),
            Err(_) => {
                let known = self.users.as_ref().and_then(|users| users.get(user)).copied();
                known.ok_or_else(|| UnknownUser { what: "user", name: user.to_owned(), file: "/etc/passwd" })?
            }
        };
        let gid = match group.filter(|group| !group.is_empty()).map(|group| (group, group.parse())) {
            None => own,
            Some((_, Ok(gid))) => gid,
            Some((group, Err(_))) => {
                let known = self.groups.as_ref().and_then(|groups| groups.get(group)).copied();
                known.ok_or_else(|| UnknownUser { what: "group", name: group.to_owned(), file: "/etc/group" })?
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
        let (mut below, mut above) = (Accounts::default(), Accounts::default());
        below.take(Of::Users, b"root:x:0:0::/root:/bin/sh\nold:x:7:7::/:\n");
        below.take(Of::Groups, b"root:x:0:\nstaff:x:50:node\n");
        above.take(Of::Users, b"root:x:0:0::/root:/bin/sh\nbroken\nnode:x:1000:1001::/home/node:/bin/sh\n");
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
