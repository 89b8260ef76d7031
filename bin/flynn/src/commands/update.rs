//! `flynn update`

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn update

Replace this program by the newest version
";

/// Always fails: only signed releases may be installed, and there is no source of them yet.
pub(super) async fn run(_: &Context, _: &Arguments) -> Result<(), Failure> {
    let text = match crate::VERSION {
        "dev" => "Dev builds don't support auto-updates",
        _ => "There is no signed release to update to",
    };
    Err(Failure::new(text).hint("install the new version in the place of this one"))
}
