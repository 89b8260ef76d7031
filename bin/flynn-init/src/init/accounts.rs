//! The users and groups of the image, which apply as they do in Docker.

use std::fs;

/// The texts of `/etc/passwd` and `/etc/group`.
pub(super) struct Accounts {
    users: String,
    groups: String,
}

impl Accounts {
    /// A missing file counts as empty.
    pub(super) fn read() -> Self {
        let [users, groups] = ["/etc/passwd", "/etc/group"].map(|path| fs::read_to_string(path).unwrap_or_default());
        Self { users, groups }
    }

    /// A number needs no entry, and a user without an entry has root's group.
    pub(super) fn find_user(&self, text: &str) -> Result<(u32, u32), String> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let (uid, mut gid) = find_entry(&self.users, user).map_or((user, "0"), |fields| (fields[2], fields[3]));
        if !group.is_empty() {
            gid = find_entry(&self.groups, group).map_or(group, |fields| fields[2]);
        }

        let uid = uid.parse().map_err(|_| format!("the image has no user {user:?}"))?;
        let gid = gid.parse().map_err(|_| format!("the image has no group {group:?}"))?;
        Ok((uid, gid))
    }

    pub(super) fn home_of(&self, uid: u32) -> &str {
        let home = find_entry(&self.users, &uid.to_string()).and_then(|fields| fields.get(5).copied());
        home.filter(|home| !home.is_empty()).unwrap_or("/")
    }

    /// Returns the groups that list the user. A job that asks for another group than its user's own gets none of them.
    pub(super) fn further_groups_of(&self, uid: u32, gid: u32) -> Vec<u32> {
        let user = find_entry(&self.users, &uid.to_string()).filter(|fields| fields[3].parse() == Ok(gid));
        let Some(user) = user else { return Vec::new() };

        let groups = entries(&self.groups).filter(|fields| fields[3].split(',').any(|member| member == user[0]));
        groups.filter_map(|fields| fields[2].parse().ok()).collect()
    }
}

fn entries(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().map(|line| line.split(':').collect::<Vec<_>>()).filter(|fields| fields.len() >= 4)
}

/// Returns the fields of the line that has this name or number.
fn find_entry<'a>(table: &'a str, name_or_id: &str) -> Option<Vec<&'a str>> {
    entries(table).find(|fields| fields[0] == name_or_id || fields[2] == name_or_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts() -> Accounts {
        let users = "root:x:0:0::/root:/bin/sh\nnode:x:1000:1001::/home/node:/bin/sh".to_owned();
        Accounts { users, groups: "staff:x:50:\nwww-data:x:33:nginx,node\nother:x:34:nodejs".to_owned() }
    }

    #[test]
    fn a_user_is_named_as_in_docker() {
        for (text, expected) in [
            ("node", Ok((1000, 1001))),
            ("1000", Ok((1000, 1001))),
            ("node:staff", Ok((1000, 50))),
            ("7", Ok((7, 0))),
            ("7:8", Ok((7, 8))),
            ("ann", Err("the image has no user \"ann\"")),
            ("node:wheel", Err("the image has no group \"wheel\"")),
        ] {
            assert_eq!(accounts().find_user(text), expected.map_err(str::to_owned), "{text}");
        }
    }

    #[test]
    fn a_job_has_the_home_and_the_groups_of_its_user() {
        let accounts = accounts();

        assert_eq!([0, 1000, 7].map(|uid| accounts.home_of(uid)), ["/root", "/home/node", "/"]);
        assert_eq!(accounts.further_groups_of(1000, 1001), [33]);
        assert!(accounts.further_groups_of(1000, 50).is_empty() && accounts.further_groups_of(7, 0).is_empty());
    }
}
