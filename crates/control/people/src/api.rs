//! People, teams, roles, tokens and the audit log.

mod app_access;
mod footprint;
mod inherited;
mod invitations;
mod logins;
mod records;
mod team_rules;
mod teams;
mod tokens;
mod users;

use flynn_endpoints::Endpoints;
pub use footprint::advise_rotations;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(app_access::endpoints())
        .merge(footprint::endpoints())
        .merge(inherited::endpoints())
        .merge(invitations::endpoints())
        .merge(logins::endpoints())
        .merge(team_rules::endpoints())
        .merge(records::endpoints())
        .merge(teams::endpoints())
        .merge(tokens::endpoints())
        .merge(users::endpoints())
}
