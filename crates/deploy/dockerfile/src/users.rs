//! Looks up users and groups in the image's `/etc`.

use std::path::Path;

/// The user of a command, or the owner of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) home: String,
}

/// Resolves `user` or `user:group`, as names or numbers. The group defaults to the user's primary group.
pub(crate) fn find(text: &str, etc: &Path) -> Result<User, String> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let user = if user.is_empty() { "0" } else { user };
    let defined = lines(&etc.join("passwd")).into_iter().find_map(|line| {
        let [name, _, uid, gid, _, home, ..] = &line[..] else { return None };
        let found = User { uid: uid.parse().ok()?, gid: gid.parse().ok()?, home: home.clone() };
        (name == user || uid == user).then_some(found)
    });
    // `root` also works in images without `/etc/passwd`.
    let number = if user == "root" { "0" } else { user };
    let unnamed = || number.parse().ok().map(|uid| User { uid, gid: 0, home: "/".into() });
    let mut found = defined.or_else(unnamed).ok_or_else(|| format!("the image has no user {user}"))?;
    if !group.is_empty() {
        let mut groups = lines(&etc.join("group")).into_iter();
        let defined = groups.find(|line| line.len() > 2 && line[0] == group).and_then(|line| line[2].parse().ok());
        found.gid = defined.or_else(|| group.parse().ok()).ok_or_else(|| format!("the image has no group {group}"))?;
    }
    Ok(found)
}

/// A missing file counts as empty.
fn lines(path: &Path) -> Vec<Vec<String>> {
    let text = std::fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&text).lines().map(|line| line.split(':').map(str::to_owned).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_names_or_numbers() {
        let etc = tempfile::tempdir().unwrap();
        std::fs::write(etc.path().join("passwd"), "root:x:0:0::/root:/bin/sh\nnode:x:1000:1001::/home/node:/bin/sh\n")
            .unwrap();
        std::fs::write(etc.path().join("group"), "staff:x:50:node\n").unwrap();
        for (text, uid, gid, home) in [
            ("", 0, 0, "/root"),
            ("node", 1000, 1001, "/home/node"),
            ("1000:staff", 1000, 50, "/home/node"),
            ("7", 7, 0, "/"),
            ("7:8", 7, 8, "/"),
        ] {
            assert_eq!(find(text, etc.path()), Ok(User { uid, gid, home: home.into() }), "{text}");
        }
        let root = User { uid: 0, gid: 0, home: "/".into() };
        assert_eq!(find("root", Path::new("/nowhere")), Ok(root));
        assert!(find("old", etc.path()).is_err() && find("0:old", etc.path()).is_err());
    }
}
