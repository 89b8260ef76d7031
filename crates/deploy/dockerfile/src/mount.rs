//! Parses `RUN --mount`. The serialized form is part of the cache keys.

use std::collections::BTreeMap;

use serde::Serialize;

/// The default directory of secrets.
const SECRETS: &str = "/run/secrets/";

/// Files that exist only while a command runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mount {
    /// The mount point. Empty for a secret that is only an environment variable.
    pub target: String,
    #[serde(rename = "what")]
    pub kind: MountKind,
    /// It does not change a layer, so it is no part of the cache key.
    #[serde(skip)]
    pub cache_access: CacheAccess,
}

/// The options `uid`, `gid` and `mode` of a cache, which may hold variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheAccess {
    pub uid: Option<String>,
    pub gid: Option<String>,
    pub mode: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum MountKind {
    /// A directory that persists between builds, with its id.
    Cache(String),
    /// An empty directory.
    #[serde(rename = "Scratch")]
    Tmpfs,
    /// Files of the code, or of another stage or an image.
    #[serde(rename = "Files")]
    Bind { from: Option<String>, source: String },
    /// A value that must stay out of the image.
    Secret(SecretMount),
}

/// Exposes one of the app's environment variables to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SecretMount {
    pub name: String,
    /// The command's environment variable that receives the value.
    pub variable: Option<String>,
    pub is_required: bool,
    /// The file's user and group.
    pub owner: (u32, u32),
    pub mode: u32,
}

impl Mount {
    fn new(target: String, kind: MountKind) -> Self {
        Self { target, kind, cache_access: CacheAccess::default() }
    }

    /// Reads the value of the flag.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let options = text.split(',').map(|option| option.split_once('=').unwrap_or((option, "")));
        let mut options = Options(options.collect());
        let mount_type = options.take(&["type"]).unwrap_or_else(|| "bind".to_owned());
        let target = options.take(&["target", "dst", "destination"]);
        let needed = target.clone().ok_or_else(|| format!("--mount={text} has no target"));
        let mount = match mount_type.as_str() {
            "cache" => {
                // No other build uses the cache at the same time.
                options.ignore(&["sharing"]);
                let [uid, gid, mode] = ["uid", "gid", "mode"].map(|name| options.take(&[name]));
                let target = needed?;
                let kind = MountKind::Cache(options.take(&["id"]).unwrap_or_else(|| target.clone()));
                Self { target, kind, cache_access: CacheAccess { uid, gid, mode } }
            }
            "tmpfs" => {
                options.ignore(&["size"]);
                Self::new(needed?, MountKind::Tmpfs)
            }
            "bind" => {
                // Writes are always discarded after the command.
                options.ignore(&["rw", "readwrite", "ro", "readonly"]);
                let from = options.take(&["from"]);
                let source = options.take(&["source", "src"]).unwrap_or_default();
                Self::new(needed?, MountKind::Bind { from, source })
            }
            "secret" => secret(target, &mut options)?,
            "ssh" => {
                return Err(format!("RUN --mount={text} is not supported: pass the key with --mount=type=secret"));
            }
            _ => return Err(format!("RUN --mount={text} is not supported")),
        };
        match options.0.keys().next() {
            None => Ok(mount),
            Some(other) => Err(format!("RUN --mount=type={mount_type} with {other:?} is not supported")),
        }
    }
}

fn secret(target: Option<String>, options: &mut Options<'_>) -> Result<Mount, String> {
    let of_target = || target.as_deref().and_then(|target| target.rsplit('/').next()).map(str::to_owned);
    let name = options.take(&["id"]).or_else(of_target).ok_or("a secret needs an id")?;
    let variable = options.take(&["env"]);
    let mut number = |name, radix, default| match options.take(&[name]) {
        None => Ok(default),
        Some(text) => parse_number(name, &text, radix),
    };
    let owner = (number("uid", 10, 0)?, number("gid", 10, 0)?);
    let mode = number("mode", 8, 0o400)?;
    let is_required = options.take(&["required"]).is_some_and(|value| value != "false");
    // With `env`, there is a file only if `target` is set too.
    let default = || if variable.is_some() { String::new() } else { format!("{SECRETS}{name}") };
    let target = target.unwrap_or_else(default);
    Ok(Mount::new(target, MountKind::Secret(SecretMount { name, variable, is_required, owner, mode })))
}

/// Reads the value of an option such as `uid` or `mode`.
pub(crate) fn parse_number(name: &str, text: &str, radix: u32) -> Result<u32, String> {
    u32::from_str_radix(text, radix).map_err(|_| format!("{name}={text} is not a number"))
}

struct Options<'a>(BTreeMap<&'a str, &'a str>);

impl Options<'_> {
    /// Removes and returns an option that has several aliases.
    fn take(&mut self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.0.remove::<str>(name)).map(str::to_owned)
    }

    /// Removes options that have no effect here.
    fn ignore(&mut self, names: &[&str]) {
        self.0.retain(|name, _| !names.contains(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_flags_are_parsed() {
        let mount = |target: &str, kind| Ok(Mount::new(target.into(), kind));
        let secret = |name: &str, variable: Option<&str>| SecretMount {
            name: name.into(),
            variable: variable.map(str::to_owned),
            is_required: false,
            owner: (0, 0),
            mode: 0o400,
        };
        for (text, expected) in [
            ("type=cache,target=/c,sharing=locked", mount("/c", MountKind::Cache("/c".into()))),
            ("type=cache,id=apt,dst=/c", mount("/c", MountKind::Cache("apt".into()))),
            ("type=tmpfs,target=/t", mount("/t", MountKind::Tmpfs)),
            ("target=.,rw", mount(".", MountKind::Bind { from: None, source: String::new() })),
            (
                "type=bind,from=a,source=/b,target=/c",
                mount("/c", MountKind::Bind { from: Some("a".into()), source: "/b".into() }),
            ),
            ("type=secret,id=KEY", mount("/run/secrets/KEY", MountKind::Secret(secret("KEY", None)))),
            ("type=secret,id=KEY,env=TOKEN", mount("", MountKind::Secret(secret("KEY", Some("TOKEN"))))),
            (
                "type=secret,target=/etc/key,required,mode=0440,gid=5",
                mount(
                    "/etc/key",
                    MountKind::Secret(SecretMount {
                        is_required: true,
                        owner: (0, 5),
                        mode: 0o440,
                        ..secret("key", None)
                    }),
                ),
            ),
            ("type=cache", Err("--mount=type=cache has no target".into())),
            ("type=x", Err("RUN --mount=type=x is not supported".into())),
            ("type=cache,target=/c,from=a", Err("RUN --mount=type=cache with \"from\" is not supported".into())),
        ] {
            assert_eq!(Mount::parse(text), expected, "{text}");
        }
    }
}
