//! Domains of routes, in the one form that browsers send. Pure.

use std::net::IpAddr;

use url::Host;

/// Whether `text` is a DNS name that can have subdomains and certificates.
pub fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        (1..=63).contains(&label.len()) && label.chars().all(fits) && !label.starts_with('-') && !label.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

/// Whether the name is this domain, or lies below it.
pub fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Longest part between dots, and longest name, in DNS (RFC 1035 section 2.3.4).
pub const MAX_LABEL_LEN: usize = 63;
const MAX_NAME_LEN: usize = 253;

/// Returns the domain as requests name it: `bücher.example` is `xn--bcher-kva.example` there. Others stay as they are.
///
/// # Errors
/// Fails if no request could ever match the domain.
pub fn canonical(domain: &str) -> Result<String, String> {
    let (wildcard, name) = domain.strip_prefix("*.").map_or(("", domain), |name| ("*.", name));
    if domain == "*" || name.parse::<IpAddr>().is_ok() {
        return Ok(domain.to_owned());
    }
    let examples = "shop.example.com, *.example.com or *";
    if let Some(wrong) = name.chars().find(|c| is_forbidden(*c)) {
        let hint = match wrong {
            ':' if name.contains("://") => ", without https:// before it",
            ':' => ". The port of a route has its own field",
            _ => "",
        };
        return Err(format!("must be a name such as {examples}, not {domain:?}: a name has no {wrong:?}{hint}"));
    }
    let name = if name.is_ascii() {
        name.to_owned()
    } else {
        match Host::parse(name) {
            Ok(Host::Domain(ascii)) => ascii,
            _ => return Err(format!("{domain:?} has characters that no domain has")),
        }
    };
    let labels = name.strip_suffix('.').unwrap_or(&name);
    if labels.split('.').any(str::is_empty) {
        return Err(format!("must be a name such as {examples}, not {domain:?}: something is missing at a dot"));
    }
    if labels.len() > MAX_NAME_LEN || labels.split('.').any(|label| label.len() > MAX_LABEL_LEN) {
        return Err(format!(
            "must have at most {MAX_LABEL_LEN} characters between two dots, and {MAX_NAME_LEN} in all: others cannot be \
             looked up"
        ));
    }
    Ok(format!("{wildcard}{name}"))
}

/// Whether `c` cannot occur in the host of a URL (`url.spec.whatwg.org`, "forbidden domain code point").
fn is_forbidden(c: char) -> bool {
    c.is_control() || c.is_whitespace() || r##"*#%/:<>?@[\]^`{|}""##.contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_get_the_form_that_browsers_send() {
        let long = format!("{}.example", "a".repeat(64));
        for (domain, expected) in [
            ("shop.example.com", Ok("shop.example.com")),
            ("A.org.", Ok("A.org.")),
            ("localhost", Ok("localhost")),
            ("_acme.example.com", Ok("_acme.example.com")),
            ("*.example.com", Ok("*.example.com")),
            ("*", Ok("*")),
            ("10.0.0.1", Ok("10.0.0.1")),
            ("::1", Ok("::1")),
            ("xn--bcher-kva.example", Ok("xn--bcher-kva.example")),
            ("bücher.example", Ok("xn--bcher-kva.example")),
            ("BÜCHER.example", Ok("xn--bcher-kva.example")),
            ("*.straße.example", Ok("*.xn--strae-oqa.example")),
            ("例え。jp", Ok("xn--r8jz45g.jp")),
            ("http://shop.example.com", Err("without https://")),
            ("shop.example.com:8080", Err("its own field")),
            ("shop example.com", Err("' '")),
            ("a.*.com", Err("'*'")),
            ("shop..com", Err("a dot")),
            (".com", Err("a dot")),
            ("*.", Err("a dot")),
            ("", Err("a dot")),
            (&long, Err("63")),
        ] {
            match (canonical(domain), expected) {
                (Ok(name), expected) => assert_eq!(Ok(&*name), expected, "{domain}"),
                (Err(reason), Err(part)) => assert!(reason.contains(part), "{domain}: {reason}"),
                (Err(reason), Ok(_)) => panic!("{domain}: {reason}"),
            }
        }
    }
}
