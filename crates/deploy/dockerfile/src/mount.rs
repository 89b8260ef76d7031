//! What `RUN --mount` asks for.

use std::collections::BTreeMap;

use serde::Serialize;

/// Where secrets are that name no other place.
const SECRETS: &str = "/run/secrets/";

/// Files that are there while a command runs, and do not belong to the image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mount {
    /// Where the command finds them; empty where it does not.
    pub target: String,
    pub what: Mounted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Mounted {
    /// A folder that has in the next build what is in it after this one, by its name.
    Cache(String),
    /// An empty folder.
    Scratch,
    /// Files of the code, or of another stage or an image.
    Files { from: Option<String>, source: String },
    /// What people keep from the image.
    Secret(Secret),
}

/// One of the app's variables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Secret {
    pub name: String,
    /// What the command's own variable with it is called.
    pub variable: Option<String>,
    pub is_required: bool,
    /// User and group whose file it is.
    pub owner: (u32, u32),
    pub mode: u32,
}

impl Mount {
    /// Reads the value of the flag.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let options = text.split(',').map(|option| option.split_once('=').unwrap_or((option, "")));
        let mut options = Options(options.collect());
        let kind = options.take(&["type"]).unwrap_or_else(|| "bind".to_owned());
        let target = options.take(&["target", "dst", "destination"]);
        let needed = target.clone().ok_or_else(|| format!("--mount={text} has no target"));
        let mount = match kind.as_str() {
            "cache" => {
                // Whoever the command runs as may use it, and no other build does so at the same time.
                options.pass_over(&["mode", "uid", "gid", "sharing"]);
                let target = needed?;
                Self { what: Mounted::Cache(options.take(&["id"]).unwrap_or_else(|| target.clone())), target }
            }
            "tmpfs" => {
                options.pass_over(&["size"]);
                Self { target: needed?, what: Mounted::Scratch }
            }
            "bind" => {
                // What is written there is gone with the command in any case.
                options.pass_over(&["rw", "readwrite", "ro", "readonly"]);
                let (from, source) = (options.take(&["from"]), options.take(&["source", "src"]).unwrap_or_default());
                Self { target: needed?, what: Mounted::Files { from, source } }
            }
            "secret" => secret(target, &mut options)?,
            "ssh" => {
                return Err(format!("RUN --mount={text} is not supported: give the key to it by --mount=type=secret"));
            }
            _ => return Err(format!("RUN --mount={text} is not supported")),
        };
        match options.0.keys().next() {
            None => Ok(mount),
            Some(other) => Err(format!("RUN --mount=type={kind} with {other:?} is not supported")),
        }
    }
}

fn secret(target: Option<String>, options: &mut Options<'_>) -> Result<Mount, String> {
    let of_target = || target.as_deref().and_then(|target| target.rsplit('/').next()).map(str::to_owned);
    let name = options.take(&["id"]).or_else(of_target).ok_or("a secret needs an id")?;
    let variable = options.take(&["env"]);
    let mut number = |name, radix, usual| match options.take(&[name]) {
        None => Ok(usual),
        Some(text) => u32::from_str_radix(&text, radix).map_err(|_| format!("{name}={text} is no number")),
    };
    let (owner, mode) = ((number("uid", 10, 0)?, number("gid", 10, 0)?), number("mode", 8, 0o400)?);
    let is_required = options.take(&["required"]).is_some_and(|value| value != "false");
    // As a variable alone, unless both are asked for.
    let usual = || if variable.is_some() { String::new() } else { format!("{SECRETS}{name}") };
    let target = target.unwrap_or_else(usual);
    Ok(Mount { target, what: Mounted::Secret(Secret { name, variable, is_required, owner, mode }) })
}

struct Options<'a>(BTreeMap<&'a str, &'a str>);

impl Options<'_> {
    /// The value of an option with several names.
    fn take(&mut self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.0.remove::<str>(name)).map(str::to_owned)
    }

    /// Takes options that change nothing here.
    fn pass_over(&mut self, names: &[&str]) {
        self.0.retain(|name, _| !names.contains(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_say_what_is_there_and_where() {
        let mount = |target: &str, what| Ok(Mount { target: target.into(), what });
        let secret = |name: &str, variable: Option<&str>| Secret {
            name: name.into(),
            variable: variable.map(str::to_owned),
            is_required: false,
            owner: (0, 0),
            mode: 0o400,
        };
        for (text, wanted) in [
            ("type=cache,target=/c,sharing=locked,uid=7", mount("/c", Mounted::Cache("/c".into()))),
            ("type=cache,id=apt,dst=/c", mount("/c", Mounted::Cache("apt".into()))),
            ("type=tmpfs,target=/t", mount("/t", Mounted::Scratch)),
            ("target=.,rw", mount(".", Mounted::Files { from: None, source: String::new() })),
            (
                "type=bind,from=a,source=/b,target=/c",
                mount("/c", Mounted::Files { from: Some("a".into()), source: "/b".into() }),
            ),
            ("type=secret,id=KEY", mount("/run/secrets/KEY", Mounted::Secret(secret("KEY", None)))),
            ("type=secret,id=KEY,env=TOKEN", mount("", Mounted::Secret(secret("KEY", Some("TOKEN"))))),
            (
                "type=secret,target=/etc/key,required,mode=0440,gid=5",
                mount(
                    "/etc/key",
                    Mounted::Secret(Secret { is_required: true, owner: (0, 5), mode: 0o440, ..secret("key", None) }),
                ),
            ),
            ("type=cache", Err("--mount=type=cache has no target".into())),
            ("type=x", Err("RUN --mount=type=x is not supported".into())),
            ("type=cache,target=/c,from=a", Err("RUN --mount=type=cache with \"from\" is not supported".into())),
        ] {
            assert_eq!(Mount::parse(text), wanted, "{text}");
        }
    }
}
