//! `flynn update`

use std::env::consts::{ARCH, EXE_SUFFIX, OS};
use std::fs;
use std::path::Path;

use flynn_release::manifest::{DEFAULT_CHANNEL, program_target};
use flynn_release::{ReleaseError, Repository, Source, Stamp, Trust};
use flynn_types::error::with_causes;

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn update [--channel=<name>] [--repository=<url>]

Replace this program by the newest version

The release must be signed with the keys that this program trusts.

Options:
  --channel=<name>    stable, which is the default, or nightly
  --repository=<url>  a mirror to use instead of the address in this program
";

pub(super) async fn run(_: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let Some(stamp) = Stamp::own() else {
        let failure = Failure::new("Dev builds don't support auto-updates");
        return Err(failure.hint("install the new version in the place of this one"));
    };
    let url = arguments.value("--repository").or(stamp.url.as_deref());
    let url = url.ok_or_else(|| Failure::new("this release has no repository: name one with --repository"))?;
    let channel = arguments.value("--channel").unwrap_or(DEFAULT_CHANNEL);
    let message = update(stamp, Source::parse(url), channel).await;
    output::print_line(&message.map_err(|err| Failure::new(with_causes(&err)))?)
}

async fn update(stamp: &Stamp, source: Source, channel: &str) -> Result<String, ReleaseError> {
    let repository =
        Repository::open(source, &Trust { database: Context::directory().join("tuf.db"), root_file: None }).await?;
    let version = repository.channel(channel).await?;
    if version <= stamp.version {
        return Ok(format!("{} is up to date", stamp.version));
    }
    let target = repository.target(&program_target(&format!("flynn-{OS}-{ARCH}{EXE_SUFFIX}"), version))?;
    let program =
        std::env::current_exe().and_then(fs::canonicalize).map_err(ReleaseError::file("find", Path::new("flynn")))?;
    let new = program.with_added_extension("update");
    repository.source().download(&target, &new, &[], &mut |_| {}).await?;
    replace(&program, &new).map_err(ReleaseError::file("replace", &program))?;
    Ok(format!("Updated from {} to {version}", stamp.version))
}

fn replace(program: &Path, new: &Path) -> std::io::Result<()> {
    fs::set_permissions(new, fs::metadata(program)?.permissions())?;
    // Windows can rename a running program, but not overwrite it.
    if cfg!(windows) {
        fs::rename(program, program.with_added_extension("old"))?;
    }
    fs::rename(new, program)
}
