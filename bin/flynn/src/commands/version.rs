//! `flynn version`

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{VERSION, output};

pub(super) const HELP: &str = "usage: flynn version

Show the version of this program
";

pub(super) async fn run(_: &Context, _: &Arguments) -> Result<(), Failure> {
    output::print_line(VERSION)
}
