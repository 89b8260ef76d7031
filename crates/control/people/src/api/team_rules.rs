//! The login rule of a team, its reserved domains, and its limits.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::routes::reserved;
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{Result, invalid};
use flynn_types::access::{Role, UnknownName};
use flynn_types::error::ApiError;
use flynn_types::team::{LimitUsage, LoginRule, NewLimit, TeamLimit, TeamRules, UnmetLoginRule};

type TeamAndName = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/teams/{team}/rules",
            Permission::Team(Role::Viewer),
            "The login rule, domains and limits of a team",
            read,
        )
        .put(
            "/teams/{team}/login-rule/{rule}",
            Permission::Team(Role::Admin),
            "Require any, second-factor or single-sign-on of a team's members",
            set_login_rule,
        )
        .get("/unmet-login-rules", Permission::AnyCaller, "The teams for which the caller's login is too weak", unmet)
        .put("/teams/{team}/domains/{domain}", Permission::Cluster, "Reserve a domain for a team", reserve)
        .delete("/teams/{team}/domains/{domain}", Permission::Cluster, "End the reservation of a domain", release)
        .put("/teams/{team}/limits/{limit}", Permission::Cluster, "Set one limit of a team", set_limit)
        .request::<NewLimit>()
        .delete("/teams/{team}/limits/{limit}", Permission::Cluster, "Give a limit its default again", reset_limit)
}

fn parse<T: std::str::FromStr<Err = UnknownName>>(text: &str) -> Result<T> {
    text.parse().map_err(|err: UnknownName| invalid("", err.to_string()))
}

async fn read(State(api): State<ApiState>, Path(team): Path<String>) -> Result<Json<TeamRules>> {
    let sql = &mut *api.sql().await?;
    let values = store::limit::of_team(sql, &team).await?;
    let mut limits = Vec::new();
    for &name in TeamLimit::ALL {
        let used = store::limit::usage(sql, &team, name).await?;
        limits.push(LimitUsage { name, limit: values.get(name), is_default: values.is_default(name), used });
    }

    let reservations = store::team_domain::list(sql).await?;
    let domains = reservations.into_iter().filter(|it| it.team == team).map(|it| it.domain).collect();
    Ok(Json(TeamRules { login_rule: store::team::login_rule(sql, &team).await?, domains, limits }))
}

async fn set_login_rule(State(api): State<ApiState>, caller: Caller, Path((team, rule)): TeamAndName) -> Result<()> {
    let rule: LoginRule = parse(&rule)?;
    if rule == LoginRule::SingleSignOn && api.config.single_sign_on.is_none() {
        return Err(invalid("", "the cluster has no single sign-on: a cluster administrator sets OIDC_ISSUER first"));
    }
    if rule > caller.login_strength && !caller.is_admin() {
        let text = format!("that rule would lock you out: first use {} yourself", rule.requirement());
        return Err(ApiError::conflict(text).into());
    }

    let mut change = api.change().await?;
    store::team::set_login_rule(change.sql(), &team, rule).await?;
    audit::describe(format!("Set the login rule to {rule}"));
    change.commit().await
}

async fn unmet(caller: Caller) -> Result<Json<Vec<UnmetLoginRule>>> {
    Ok(Json(caller.unmet_rules.into_iter().map(|(team, rule)| UnmetLoginRule { team, rule }).collect()))
}

async fn reserve(State(api): State<ApiState>, Path((team, domain)): TeamAndName) -> Result<()> {
    reserved::reserve(&api, &team, &domain).await
}

async fn release(State(api): State<ApiState>, Path((team, domain)): TeamAndName) -> Result<()> {
    reserved::release(&api, &team, &domain).await
}

async fn set_limit(
    State(api): State<ApiState>,
    Path((team, name)): TeamAndName,
    Input(new): Input<NewLimit>,
) -> Result<()> {
    let limit: TeamLimit = parse(&name)?;
    if new.limit == Some(0) && matches!(limit, TeamLimit::Builds | TeamLimit::BuildMinutes) {
        return Err(invalid(
            "limit",
            format!("must be at least 1 for {limit}, or no build of the team would ever end"),
        ));
    }

    let mut change = api.change().await?;
    store::team::quota(change.sql(), &team).await?;
    store::limit::set(change.sql(), &team, limit, new.limit).await?;

    audit::concerns_team(&team);
    audit::describe(format!("Set the quota {limit}={}", new.limit.map_or("none".to_owned(), |it| limit.format(it))));
    change.commit().await?;
    api.wakeups.builds.wake();
    Ok(())
}

async fn reset_limit(State(api): State<ApiState>, Path((team, name)): TeamAndName) -> Result<()> {
    let limit: TeamLimit = parse(&name)?;
    let mut change = api.change().await?;
    store::team::quota(change.sql(), &team).await?;
    store::limit::reset(change.sql(), &team, limit).await?;

    audit::concerns_team(&team);
    audit::describe(format!("Set the quota {limit}=default"));
    change.commit().await?;
    api.wakeups.builds.wake();
    Ok(())
}
