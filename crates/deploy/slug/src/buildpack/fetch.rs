//! Downloads custom buildpacks as the build user, with the app's proxy settings.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use flynn_types::build::BuildOrder;

use super::location::Source;
use crate::hook::Hooks;
use crate::{BuildError, output};

/// The case-insensitive suffixes of proxy environment variables.
const PROXIES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

const CLONE: &str = r#"
if [ -z "$2" ]; then exec git clone --quiet --depth 1 --recursive --shallow-submodules "$1" "$3"; fi
git clone --quiet "$1" "$3" && cd "$3" && git checkout --quiet "$2" && git submodule --quiet update --init --recursive
"#;

/// Archives from git hosts wrap all files in one directory, so look for `bin/detect` one level down too.
const UNPACK: &str = r#"
set -eo pipefail
mkdir -p "$2"
archive=$TMPDIR/buildpack.archive
curl --silent --show-error --fail --location --retry 3 --output "$archive" "$1"
tar -C "$2" -xf "$archive"
rm "$archive"
if [ ! -e "$2/bin/detect" ]; then
  inner=("$2"/*/bin/detect)
  [ -e "${inner[0]}" ] || { echo "there is no bin/detect in it" >&2; exit 1; }
  inner=${inner[0]%/bin/detect}
  mv "$inner" "$2.inner" && rm -r "$2" && mv "$2.inner" "$2"
fi
"#;

/// Fetches into a new subdirectory of `to` and returns it.
pub(super) fn fetch(source: &Source, order: &BuildOrder, to: &Path, hooks: &Hooks) -> Result<PathBuf, BuildError> {
    output::title("Fetching custom buildpack");
    let to = to.join(name(source));
    let dir = to.as_os_str();
    let arguments: Vec<&OsStr> = match source {
        Source::Git { url, reference } => {
            let reference = reference.as_deref().unwrap_or_default();
            vec!["-c".as_ref(), CLONE.as_ref(), "bash".as_ref(), url.as_ref(), reference.as_ref(), dir]
        }
        Source::Archive { url } => {
            vec!["-c".as_ref(), UNPACK.as_ref(), "bash".as_ref(), url.as_ref(), dir]
        }
    };
    let mut command = hooks.command("bash", arguments);
    let is_proxy = |name: &str| PROXIES.iter().any(|ending| name.to_ascii_uppercase().ends_with(ending));
    command.envs(order.env.iter().filter(|(name, _)| is_proxy(name)));
    // Fail instead of prompting for a password.
    command.env("GIT_TERMINAL_PROMPT", "0");
    hooks.run(format!("fetching the buildpack {}", name(source)), command, None)?;
    Ok(to)
}

/// Returns the URL's last segment without its extension.
fn name(source: &Source) -> &str {
    let (Source::Git { url, .. } | Source::Archive { url }) = source;
    let path = url.split(['?', '#']).next().unwrap_or(url).trim_end_matches('/');
    let last = path.rsplit(['/', ':']).next().unwrap_or(path);
    last.split(".tar").next().unwrap_or(last).trim_end_matches(".git").trim_end_matches(".tgz")
}
