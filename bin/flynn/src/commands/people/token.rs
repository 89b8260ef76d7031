//! `flynn token`

use chrono::DateTime;
use flynn_controller_client::Client;
use flynn_types::access::Token;

use super::{parse_time, utc};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn token [--json]
       flynn token create [--json] [--apps <apps>] [--all-apps] [--actions <actions>]
         [--expires <time>] [--team <team>] <name>
       flynn token revoke <name>

Create and revoke tokens for scripts

`flynn token create ci` prints a token that can deploy the current app: push code, and change its
variables, routes, databases and volumes. It can also read the app's state and log. It cannot show
secrets, run commands or destroy data, but the code that it deploys can. The client takes a token
from FLYNN_TOKEN. `revoke` takes a name or an id, and also ends a login on another machine.

Your own token never allows more than your roles do at the time, and ends when your account is reset
or removed. A team's token stays when you leave. It needs an admin of the team, and cannot manage.

Options:
  --apps=<apps>        apps, separated by commas, instead of the current app
  --all-apps           all of your apps, or all of the team's, also future ones
  --actions=<actions>  of read, operate, deploy, reveal, run, delete and manage, separated by
                       commas, or `all`; deploy by default
  --expires=<time>     a span such as 30d or 1y, or a date as YYYY-MM-DD; 90d by default, and at
                       most 400d unless the cluster's MAX_TOKEN_DAYS says otherwise
  --team=<team>        the token belongs to this team instead of you
  --json               as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    match arguments.command()[..] {
        ["create"] => {
            let new = requested(context, arguments)?;
            let created = match arguments.value("--team") {
                Some(team) => {
                    // Explains an unknown team and an older cluster.
                    super::team::rules(&controller, team).await?;
                    controller.create_team_token(team, &new).await?
                }
                None => controller.create_token(&new).await?,
            };
            if arguments.has("--json") {
                return output::print_json(&created);
            }
            output::message(&format!("The token {} {}. It is shown only now.", created.name, describe(&created)));
            output::print_line(&created.secret)
        }
        ["revoke"] => revoke(&controller, arguments.value("<name>").unwrap_or_default()).await,
        _ => list(&controller, arguments.has("--json")).await,
    }
}

fn requested(context: &Context, arguments: &Arguments) -> Result<Token, Failure> {
    let apps = match (arguments.value("--apps"), arguments.has("--all-apps")) {
        (Some(_), true) => return Err(Failure::new("use either --apps or --all-apps")),
        (Some(list), false) => list.split(',').map(|app| app.trim().to_owned()).collect(),
        (None, true) => Vec::new(),
        (None, false) => vec![context.app()?.to_owned()],
    };
    let actions = match arguments.value("--actions").unwrap_or("deploy") {
        "all" => Vec::new(),
        list => list.split(',').map(|action| action.trim().parse()).collect::<Result<_, _>>()?,
    };
    let expires_at =
        arguments.value("--expires").map(|text| parse_time(text, DateTime::checked_add_signed)).transpose()?;

    let name = arguments.value("<name>").unwrap_or_default().to_owned();
    Ok(Token { name, apps, actions, expires_at: expires_at.map(Into::into), ..Token::default() })
}

fn all_or(items: &[impl ToString], all: &str) -> String {
    if items.is_empty() { all.to_owned() } else { items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",") }
}

pub(super) fn describe(token: &Token) -> String {
    let (actions, apps) = (all_or(&token.actions, "all actions"), all_or(&token.apps, "all apps"));
    format!("allows {actions} for {apps} until {}", utc(token.expires_at))
}

async fn revoke(controller: &Client, name: &str) -> Result<(), Failure> {
    let mut tokens = controller.tokens().await?;
    tokens.retain(|token| token.id == name || token.name == name);
    match &tokens[..] {
        [token] => controller.revoke_token(&token.id).await?,
        [] => return Err(Failure::new(format!("you have no token {name}: `flynn token` lists yours"))),
        _ => {
            return Err(Failure::new(format!(
                "several tokens have the name {name}: use the id that `flynn token` shows"
            )));
        }
    }
    output::print_line(&format!("Revoked the token {name}."))
}

async fn list(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let tokens = controller.tokens().await?;
    if as_json {
        return output::print_json(&tokens);
    }

    let mut table = Table::with_header(["ID", "NAME", "OWNER", "APPS", "ACTIONS", "ENDS", "LAST USED"]);
    for token in tokens {
        let (apps, actions) = (all_or(&token.apps, "all"), all_or(&token.actions, "all"));
        table.row(
            [token.id, token.name, token.owner, apps, actions, utc(token.expires_at), utc(token.last_used_at)]
                .map(Cell::from),
        );
    }
    table.print()
}
