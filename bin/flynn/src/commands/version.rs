//! `flynn version`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn version

Show the version of this program
";

pub(super) async fn run(_: &Context, _: &Arguments) -> Result<(), Failure> {
    output::print_line(own_version())
}

/// Returns the version of this program's release, or else that of its commit.
pub(crate) fn own_version() -> &'static str {
    match (flynn_release::Stamp::own_version(), option_env!("FLYNN_COMMIT_VERSION")) {
        ("dev", Some(of_commit)) => of_commit,
        (version, _) => version,
    }
}
