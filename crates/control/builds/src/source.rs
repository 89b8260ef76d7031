//! Checks the addresses and names that reach git or a Dockerfile. Pure.

use flynn_store::{Result, invalid};
use flynn_types::source::{EXAMPLES, Source, SourceKind};
use url::Url;

pub fn check(source: &Source) -> Result<()> {
    let location = source.location.as_str();
    match source.kind {
        SourceKind::Git => check_git(location, &source.branch),
        SourceKind::Image if is_word(location, "._-/:@") => Ok(()),
        SourceKind::Image => Err(invalid("", format!("{location:?} is not the name of an image, such as nginx:1.29"))),
        SourceKind::Example if EXAMPLES.contains(&location) => Ok(()),
        SourceKind::Example => {
            Err(invalid("", format!("there is no example {location:?}: use {}", EXAMPLES.join(" or "))))
        }
        SourceKind::Push => Err(invalid("kind", "must be git, image or example")),
    }
}

pub fn check_git(address: &str, branch: &str) -> Result<()> {
    if branch.starts_with('-') || branch.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c)) {
        return Err(invalid("", format!("{branch:?} is not the name of a branch")));
    }

    let is_valid = match Url::parse(address) {
        // Viewers see the address. For GitHub, the user's name alone can be a token.
        Ok(url) if url.password().is_some() || (url.scheme() != "ssh" && !url.username().is_empty()) => {
            return Err(invalid(
                "",
                "a git address must have no user or password: connect a private repository by its SSH address",
            ));
        }
        Ok(url) => {
            ["https://", "http://", "ssh://", "git://"].iter().any(|start| address.starts_with(start)) && url.has_host()
        }
        Err(_) => address.split_once(':').is_some_and(|(server, _)| server.contains('@') && is_word(server, "._-@")),
    };
    if !is_valid || address.contains(|c: char| c.is_control() || c.is_whitespace()) {
        return Err(invalid(
            "",
            format!("{address:?} is not the address of a git repository: https://…, ssh://… or git@…"),
        ));
    }
    Ok(())
}

fn is_word(text: &str, punctuation: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_remote_addresses_without_secrets_reach_git() {
        for address in ["https://example.com/a/b.git", "git@example.com:a/b.git", "ssh://git@example.com:2222/a"] {
            assert!(check_git(address, "feature/größe").is_ok(), "{address}");
        }
        for address in
            ["", "/tmp/a", "file:///a", "ext::sh", "http:a", "-o@a:b", "./a@b:c", "https://t0ken@a/b", "https://a/\n"]
        {
            assert!(check_git(address, "").is_err(), "{address}");
        }
        assert!(check_git("https://example.com/a", "--upload-pack=x").is_err());
    }

    #[test]
    fn the_name_of_an_image_cannot_add_to_its_dockerfile() {
        for (location, is_valid) in
            [("example.com:5000/a/b@sha256:0a", true), ("a\nRUN b", false), ("$A", false), ("--x", false)]
        {
            let source = Source { kind: SourceKind::Image, location: location.into(), ..Source::default() };
            assert_eq!(check(&source).is_ok(), is_valid, "{location}");
        }
    }
}
