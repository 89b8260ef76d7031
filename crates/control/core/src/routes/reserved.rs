//! A cluster administrator reserves a domain for a team, with all names below it.

use flynn_store as store;
use flynn_store::team_domain::Reservation;
use flynn_store::{AppUuid, Result, invalid};
use flynn_types::error::ApiError;
use flynn_types::router::{Route, RouteKind};
use sqlx::PgConnection;

use crate::domain::is_within;
use crate::state::ApiState;
use crate::{audit, domain};

/// Returns a reservation that keeps the team from serving this name. The longest reservation of a name decides. Pure.
fn obstacle<'a>(reservations: &'a [Reservation], name: &str, team: &str) -> Option<&'a Reservation> {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let covering = reservations.iter().filter(|it| is_within(&name, &it.domain)).max_by_key(|it| it.domain.len());

    // A wildcard would get the requests for the unused names of the reservations below it.
    let suffix = name.strip_prefix('*');
    let below = reservations.iter().filter(|it| suffix.is_some_and(|suffix| it.domain.ends_with(suffix)));
    covering.into_iter().chain(below).find(|it| it.team != team)
}

/// Returns the reservation of another team that covers a route. Every app gets its name below the cluster's domain.
pub(crate) async fn of_other_team(
    api: &ApiState,
    sql: &mut PgConnection,
    route: &Route,
    team: &str,
) -> Result<Option<Reservation>> {
    if route.kind != RouteKind::Http || is_within(&route.domain, &api.config.default_route_domain) {
        return Ok(None);
    }
    Ok(obstacle(&store::team_domain::list(sql).await?, &route.domain, team).cloned())
}

fn canonical(text: &str) -> Result<String> {
    let name = domain::canonical(text.trim_start_matches("*.")).map_err(|reason| invalid("domain", reason))?;
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    if name.contains('*') { Err(invalid("domain", "must be a name such as example.com")) } else { Ok(name) }
}

pub async fn reserve(api: &ApiState, team: &str, text: &str) -> Result<()> {
    let name = canonical(text)?;
    let cluster = &api.config.default_route_domain;
    if is_within(&name, cluster) {
        return Err(invalid(
            "",
            format!("{name} is part of the cluster's domain, in which every app gets its own name"),
        ));
    }

    let mut change = api.change().await?;
    store::team::quota(change.sql(), team).await?;
    store::route::lock_all(change.sql()).await?;
    store::team_domain::insert(change.sql(), &name, team).await?;
    let reservations = store::team_domain::list(change.sql()).await?;
    if let Some(other) = reservations.iter().find(|it| it.domain == name && it.team != team) {
        return Err(ApiError::conflict(format!("{name} is reserved for the team {}", other.team)).into());
    }

    for route in store::route::list(change.sql(), None).await? {
        let Ok(app_id) = AppUuid::parse(route.parent_ref.trim_start_matches("controller/apps/")) else { continue };
        if !is_within(&route.domain, &name) || is_within(&route.domain, cluster) {
            continue;
        }
        let owner = store::access::get(change.sql(), app_id).await?;
        if !owner.app.is_system()
            && obstacle(&reservations, &route.domain, &owner.team).is_some_and(|it| it.domain == name)
        {
            return Err(ApiError::conflict(format!(
                "the app {} of the team {} serves {}: remove that route, or first reserve that name for its team",
                owner.app.name, owner.team, route.domain
            ))
            .into());
        }
    }

    audit::concerns_team(team);
    audit::describe(format!("Reserve the domain {name}"));
    change.commit().await
}

pub async fn release(api: &ApiState, team: &str, text: &str) -> Result<()> {
    let name = canonical(text)?;
    let mut change = api.change().await?;
    if !store::team_domain::delete(change.sql(), &name, team).await? {
        return Err(ApiError::object_not_found(format!("the team {team} has no reservation of {name}")).into());
    }

    audit::concerns_team(team);
    audit::describe(format!("End the reservation of {name}"));
    change.commit().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_team_can_get_a_part_of_another_teams_domain() {
        let reservations = [("example.com", "web"), ("data.example.com", "data")]
            .map(|(domain, team)| Reservation { domain: domain.to_owned(), team: team.to_owned() });

        for (name, team, is_allowed) in [
            ("www.example.com", "web", true),
            ("WWW.example.com.", "data", false),
            ("a.data.example.com", "data", true),
            ("*.data.example.com", "data", true),
            ("data.example.com", "web", false),
            ("bigdata.example.com", "web", true),
            ("*.example.com", "web", false),
            ("*", "web", false),
        ] {
            assert_eq!(obstacle(&reservations, name, team).is_none(), is_allowed, "{name} for {team}");
        }
    }
}
