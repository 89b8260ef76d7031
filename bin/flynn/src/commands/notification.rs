//! `flynn notification`

use flynn_controller_client::Client;
use flynn_types::notification::{Channel, NewChannel, Problem};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{text_file, times};

pub(super) const HELP: &str = "usage: flynn notification [--json]
       flynn notification add [--json] [--team <team>] [--topics <topics>] <kind> <target>
       flynn notification remove <id>
       flynn notification test <id>
       flynn notification problems [--json]
       flynn notification configure [--smtp-url <url>] [--smtp-user <user>] [--smtp-password-stdin]
         [--smtp-ca-cert <file>] [--from <address>] [--allow-networks <networks>]

Get a message when a problem begins, and when it is over

A <kind> is email, webhook, slack or discord, and the <target> is an address or a URL. The topics
of apps are deploy-failed, app-crashing, schedule-failed, no-backup and database-down. Those of the
cluster are disk-filling, certificate-ending, no-backup, host-down and database-down. `problems`
lists the present ones.

`configure` is for cluster administrators. It changes only the settings that you name.

Options:
  --team=<team>                only this team's apps; the default is the whole cluster
  --topics=<topics>            separated by commas; the default is all
  --smtp-url=<url>             smtps://HOST, smtp://HOST:587 (STARTTLS) or smtp://HOST:25?tls=off
  --smtp-user=<user>           the user at the mail server
  --smtp-password-stdin        read that user's password from standard input
  --smtp-ca-cert=<file>        a private authority that has signed the mail server's certificate
  --from=<address>             the sender of mails
  --allow-networks=<networks>  private networks that webhooks may reach, separated by commas
  --json                       as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let id = arguments.value("<id>").unwrap_or_default();
    match arguments.command()[..] {
        ["add"] => add(&controller, arguments).await,
        ["remove"] => {
            controller.delete_channel(id).await?;
            output::print_line("The channel is removed.")
        }
        ["test"] => {
            controller.test_channel(id).await?;
            output::print_line("The test message was delivered.")
        }
        ["configure"] => configure(&controller, arguments).await,
        ["problems"] if arguments.has("--json") => output::print_json(&controller.problems().await?),
        ["problems"] => print_problems(controller.problems().await?),
        _ if arguments.has("--json") => output::print_json(&controller.channels().await?),
        _ => print_channels(controller.channels().await?),
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

async fn add(controller: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let [kind, target, team, topics] =
        ["<kind>", "<target>", "--team", "--topics"].map(|name| arguments.value(name).unwrap_or_default());
    let topics = items(topics).map(str::parse).collect::<Result<_, _>>()?;
    let new = NewChannel { kind: kind.parse()?, target: target.to_owned(), team: team.to_owned(), topics };
    let channel = controller.create_channel(&new).await?;

    if arguments.has("--json") {
        return output::print_json(&channel);
    }
    if !channel.secret.is_empty() {
        output::message(&format!("Requests are signed with this secret, which is shown only now: {}", channel.secret));
    }
    output::print_line(&channel.id)
}

async fn configure(controller: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let present = controller.notification_settings().await?;
    let mut new = present.clone();
    for (option, field) in
        [("--smtp-url", &mut new.smtp_url), ("--smtp-user", &mut new.smtp_user), ("--from", &mut new.mail_from)]
    {
        if let Some(value) = arguments.value(option) {
            value.clone_into(field);
        }
    }
    if arguments.has("--smtp-password-stdin") {
        new.smtp_password = text_file::read_from(std::io::stdin())?.trim_end_matches(['\r', '\n']).to_owned();
    }
    if let Some(path) = arguments.value("--smtp-ca-cert") {
        new.smtp_ca_certificate =
            text_file::read_pem(path).map_err(|err| Failure::new(format!("cannot read {path}: {err}")))?;
    }
    if let Some(networks) = arguments.value("--allow-networks") {
        new.allowed_networks = items(networks).map(str::to_owned).collect();
    }
    if new != present {
        controller.set_notification_settings(&new).await?;
    }

    let networks = new.allowed_networks.join(", ");
    for (label, value) in [
        ("Mail server:", new.smtp_url),
        ("User:", new.smtp_user),
        ("Sender:", new.mail_from),
        ("Allowed networks:", networks),
    ] {
        output::print_line(&format!("{label:18}{}", if value.is_empty() { "none" } else { &value }))?;
    }
    Ok(())
}

fn print_channels(channels: Vec<Channel>) -> Result<(), Failure> {
    let mut table = Table::with_header(["ID", "KIND", "TARGET", "TEAM", "TOPICS", "LAST ATTEMPT", "ERROR"]);
    for Channel { id, kind, target, team, topics, last_attempt_at, last_error, .. } in channels {
        let topics = topics.iter().map(|topic| topic.as_str()).collect::<Vec<_>>().join(",");
        let [team, topics] = [team, topics].map(|text| if text.is_empty() { "all".to_owned() } else { text });
        table
            .row([id, kind.to_string(), target, team, topics, times::utc(last_attempt_at), last_error].map(Cell::from));
    }
    table.print()
}

fn print_problems(problems: Vec<Problem>) -> Result<(), Failure> {
    let mut table = Table::with_header(["TOPIC", "PROBLEM", "DETAIL"]);
    for problem in problems {
        table.row([problem.topic.to_string(), problem.title, problem.detail].map(Cell::from));
    }
    table.print()
}
