//! Leads a value that a user has written, such as a URL with added options, from a database to its restored copy. Pure.

use std::collections::BTreeMap;

type Env = BTreeMap<String, String>;

/// The ends of the names of the variables that differ between two databases in one server.
const CREDENTIALS: [&str; 4] = ["USER", "DATABASE", "PASSWORD", "PWD"];
/// A shorter text could occur in a variable by chance. Providers choose 32 digits.
const MIN_CREDENTIAL_LEN: usize = 16;

/// The variables of a database and of its successor.
#[derive(Clone, Copy, Debug)]
pub struct Redirect<'a> {
    pub old: &'a Env,
    pub new: &'a Env,
}

impl Redirect<'_> {
    /// Replaces the URLs of the database that have its password. Their schemes and added options stay.
    pub fn urls(self, value: &str) -> String {
        let mut redirected = value.to_owned();
        for (name, url) in self.old {
            let Some(old) = without_scheme(url).filter(|address| self.has_password(address)) else { continue };
            let Some(new) = self.new.get(name).and_then(|url| without_scheme(url)) else { continue };
            redirected = redirected.replace(old, new);
        }
        redirected
    }

    /// Like [`Self::urls`], and also replaces credentials in any other form, with the server beside them.
    ///
    /// If the app has no other database in the old server, the name of that server alone stands for the database too.
    pub fn credentials(self, value: &str, is_alone_in_server: bool) -> String {
        let mut redirected = self.urls(value);
        for (name, old) in self.old {
            let is_credential = CREDENTIALS.iter().any(|end| name.ends_with(end)) && old.len() >= MIN_CREDENTIAL_LEN;
            if let Some(new) = self.new.get(name).filter(|_| is_credential) {
                redirected = redirected.replace(old, new);
            }
        }

        match host_of(self.old).zip(host_of(self.new)) {
            Some((old, new)) if redirected != value || is_alone_in_server => redirected.replace(old, new),
            _ => redirected,
        }
    }

    fn has_password(self, text: &str) -> bool {
        let mut passwords = self.old.iter().filter(|(name, _)| name.ends_with("PASSWORD") || name.ends_with("PWD"));
        passwords.any(|(_, password)| !password.is_empty() && text.contains(password))
    }
}

/// Returns the server that the variables of a database name.
pub fn host_of(env: &Env) -> Option<&String> {
    env.iter().find(|(name, _)| name.ends_with("HOST")).map(|(_, host)| host).filter(|host| !host.is_empty())
}

fn without_scheme(url: &str) -> Option<&str> {
    url.split_once("://").map(|(_, address)| address)
}
