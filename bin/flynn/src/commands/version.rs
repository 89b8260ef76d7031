//! `flynn version`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn version

Show the version of this program
";

pub(super) async fn run(_: &Context, _: &Arguments) -> Result<(), Failure> {
    output::print_line(flynn_release::Stamp::own_version())
}
