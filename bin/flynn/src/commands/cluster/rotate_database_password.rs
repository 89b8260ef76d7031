//! `flynn cluster rotate-database-password`
//!
//! Peers of two releases replicate from each other during a deployment, and also during its rollback. So a first deployment
//! teaches all peers the new password, and only a second one makes the primary set it.

use super::rotate_key::new_key;
use crate::context::Context;
use crate::failure::Failure;
use crate::{deploy, output};

const DATABASE: &str = "postgres";
const CURRENT: &str = "PGPASSWORD";
/// Set between the two deployments, so that another run can continue.
const NEXT: &str = "NEXT_PGPASSWORD";
const PREVIOUS: &str = "PREVIOUS_PGPASSWORD";

pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    let controller = context.controller().await?;

    output::print_line("giving the database's peers a new password")?;
    deploy::change_env(&controller, DATABASE, |env| {
        env.entry(NEXT.to_owned()).or_insert_with(new_key);
    })
    .await?;

    output::print_line("withdrawing the old password")?;
    deploy::change_env(&controller, DATABASE, |env| {
        if let Some(next) = env.remove(NEXT)
            && let Some(previous) = env.insert(CURRENT.to_owned(), next)
        {
            env.insert(PREVIOUS.to_owned(), previous);
        }
    })
    .await?;

    output::print_line("The database's superuser has a new password. The passwords of apps have not changed.")
}
