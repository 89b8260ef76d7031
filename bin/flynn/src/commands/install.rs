//! `flynn install`, which is deprecated

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn install [<argument>...]

Deprecated: clusters are made on their hosts
";

pub(super) async fn run(_: &Context, _: &Arguments) -> Result<(), Failure> {
    output::print(
        "DEPRECATED: `flynn install` does not make clusters any more.\n\
         Install flynn-host on your servers, and run `flynn-host bootstrap` on one of them.\n\
         Its last line is the command that adds the cluster here.\n",
    )
}
