//! Notification channels, their settings, and the present problems.

use axum::Json;
use axum::extract::{Path, State};
use chrono::Utc;
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store::{Error, Result, forbidden, invalid};
use flynn_types::access::{Action, HIDDEN, Role};
use flynn_types::notification::{
    Channel, ChannelKind, NewChannel, Notification, NotificationSettings, Occasion, Problem, Topic,
};
use flynn_types::team::TeamLimit;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::{delivery, email, full_redis, problems, queries, webhook};

const MAX_CHANNELS_PER_TEAM: usize = 50;
const APP_TOPICS: [Topic; 5] =
    [Topic::DeployFailed, Topic::AppCrashing, Topic::ScheduleFailed, Topic::NoBackup, Topic::DatabaseDown];

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/notification-channels", Permission::AnyCaller, "The channels that the caller manages", list)
        .post("/notification-channels", Permission::AnyCaller, "Add a notification channel", create)
        .request::<NewChannel>()
        .delete("/notification-channels/{id}", Permission::AnyCaller, "Remove a notification channel", delete)
        .post("/notification-channels/{id}/test", Permission::AnyCaller, "Send a test notification", test)
        .get("/notification-settings", Permission::Cluster, "The mail server, and the networks for webhooks", settings)
        .put("/notification-settings", Permission::Cluster, "Change the settings of notifications", configure)
        .request::<NotificationSettings>()
        .get("/problems", Permission::AnyCaller, "The present problems", problems)
}

fn without_secrets(channel: Channel) -> Channel {
    let target = webhook::parse_url(&channel.target).map_or(channel.target, |url| url.origin().ascii_serialization());
    Channel { target, secret: String::new(), ..channel }
}

/// Only cluster administrators are admins of the empty team.
async fn managed_by(sql: &mut PgConnection, caller: &Caller) -> Result<impl Iterator<Item = Channel> + use<>> {
    let mut channels = queries::channels(sql).await?;
    channels.retain(|channel| caller.role_in_team(&channel.team) == Some(Role::Admin));
    Ok(channels.into_iter())
}

async fn find(sql: &mut PgConnection, caller: &Caller, id: &str) -> Result<Channel> {
    let channel = managed_by(sql, caller).await?.find(|channel| channel.id == id);
    let channel = channel.ok_or_else(|| Error::NotFound.naming("channel", id))?;
    audit::concerns_team(&channel.team);
    Ok(channel)
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Channel>>> {
    Ok(Json(managed_by(&mut *api.sql().await?, &caller).await?.map(without_secrets).collect()))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Input(mut new): Input<NewChannel>,
) -> Result<Json<Channel>> {
    let mut change = api.change().await?;
    if !new.team.is_empty() {
        caller
            .require_in_team(change.sql(), Role::Admin, &new.team)
            .await
            .map_err(|err| err.naming("team", &new.team))?;
    } else if !caller.is_admin() {
        return Err(forbidden("only cluster administrators may add a channel for the whole cluster: name your team"));
    }

    new.target = new.target.trim().to_owned();
    check(&new, &queries::settings(change.sql()).await?).map_err(|reason| invalid("", reason))?;
    if managed_by(change.sql(), &caller).await?.filter(|channel| channel.team == new.team).count()
        >= MAX_CHANNELS_PER_TEAM
    {
        return Err(invalid("", format!("a team can have {MAX_CHANNELS_PER_TEAM} channels, and so can the cluster")));
    }

    let secret = if new.kind == ChannelKind::Webhook { webhook::new_secret() } else { String::new() };
    let channel = without_secrets(queries::insert_channel(change.sql(), &new, &secret).await?);
    audit::describe(format!("Send notifications to {}", channel.target));
    change.commit().await?;
    Ok(Json(Channel { secret, ..channel }))
}

fn check(new: &NewChannel, settings: &NotificationSettings) -> Result<(), String> {
    if let Some(topic) = new.topics.iter().find(|topic| !new.team.is_empty() && !APP_TOPICS.contains(topic)) {
        return Err(format!("{topic} concerns the cluster, so only a channel without a team hears of it"));
    }
    match new.kind {
        ChannelKind::Email => email::mailbox(&new.target).and(email::transport(settings)).map(drop),
        _ => webhook::parse_url(&new.target).map(drop),
    }
}

async fn delete(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    find(change.sql(), &caller, &id).await?;
    queries::delete_channel(change.sql(), &id).await?;
    change.commit().await
}

async fn test(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    let channel = find(&mut *api.sql().await?, &caller, &id).await?;
    if caller.is_bound_by_teams() {
        count_test_message(&mut *api.sql().await?, &channel.team).await?;
    }

    let settings = queries::settings(&mut *api.sql().await?).await?;
    let detail = format!("{} has sent this message to try the channel.", caller.name);
    let problem = Problem { title: "Notifications work".to_owned(), detail, ..Problem::default() };
    let notification = Notification {
        id: Uuid::new_v4().to_string(),
        occasion: Occasion::Test,
        timestamp: Utc::now().into(),
        problem,
    };

    let sent = delivery::send(&api, &settings, &channel, &notification).await;
    queries::record_attempt(&mut *api.sql().await?, &id, &sent.clone().err().unwrap_or_default()).await?;
    sent.map_err(|reason| invalid("", reason))
}

/// A team chooses its channels' addresses, so it could otherwise flood anybody through the operator's mail server.
async fn count_test_message(sql: &mut PgConnection, team: &str) -> Result<()> {
    let limit = TeamLimit::TestMessages;
    let Some(value) = flynn_store::limit::of_team(sql, team).await?.get(limit) else { return Ok(()) };
    if flynn_store::rate_limit::admit(sql, &flynn_store::limit::test_messages_of(team), value).await? {
        Ok(())
    } else {
        Err(flynn_core::limits::exceeded(team, limit, value, value.saturating_add(1)))
    }
}

fn without_password(mut settings: NotificationSettings) -> Json<NotificationSettings> {
    if !settings.smtp_password.is_empty() {
        HIDDEN.clone_into(&mut settings.smtp_password);
    }
    Json(settings)
}

async fn settings(State(api): State<ApiState>) -> Result<Json<NotificationSettings>> {
    Ok(without_password(queries::settings(&mut *api.sql().await?).await?))
}

async fn configure(
    State(api): State<ApiState>,
    Input(mut new): Input<NotificationSettings>,
) -> Result<Json<NotificationSettings>> {
    if let Some(text) = new.allowed_networks.iter().find(|text| webhook::network(text).is_none()) {
        return Err(invalid("", format!("{text:?} is not a network such as 10.1.0.0/16")));
    }
    if !new.smtp_url.is_empty() {
        email::transport(&new).map_err(|reason| invalid("", reason))?;
    }

    let mut change = api.change().await?;
    if new.smtp_password == HIDDEN {
        new.smtp_password = queries::settings(change.sql()).await?.smtp_password;
    }
    queries::set_settings(change.sql(), &new).await?;
    change.commit().await?;
    Ok(without_password(new))
}

async fn problems(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Problem>>> {
    let problems = problems::of_apps(&api).await?;
    // The subject starts with the app's id.
    let mut problems =
        caller.filter(&mut *api.sql().await?, problems, |problem| problem.subject.split('/').take(1).collect()).await?;

    let apps = caller.apps(&mut *api.sql().await?, Action::Read).await?;
    problems.extend(full_redis::find(&api, &apps, &[]).await?);

    if caller.is_admin()
        && let Ok(report) = problems::cluster_report(&api).await
    {
        problems.extend(problems::of_cluster(&report));
    }
    Ok(Json(problems))
}
