//! People, teams, roles, tokens and the audit log.

mod app_access;
mod invitations;
mod records;
mod teams;
mod tokens;
mod users;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(app_access::endpoints())
        .merge(invitations::endpoints())
        .merge(records::endpoints())
        .merge(teams::endpoints())
        .merge(tokens::endpoints())
        .merge(users::endpoints())
}
