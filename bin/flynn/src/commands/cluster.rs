//! `flynn cluster`

mod add;
mod auto_tls;
mod backup;
mod build_env;
mod certificate;
mod dns;
mod domain;
pub(super) mod git;
mod log_sink;
mod network;
mod pin;
mod restore;
mod rotate_database_password;
mod rotate_key;
mod scale_out;
mod upgrade_database;

use serde_json::json;

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn cluster [--json]
       flynn cluster add [-f] [-d] [--git-url <giturl>] [--no-git] [--image-url <url>]
         [--dashboard-url <url>] [--docker-push-url <url>] [--docker] [-p <tlspin>]
         [--address <ip>] <cluster-name> <domain> [<key>]
       flynn cluster remove <cluster-name>
       flynn cluster default [<cluster-name>]
       flynn cluster migrate-domain [-y] <domain>
       flynn cluster update-pin [--clear]
       flynn cluster certificate
       flynn cluster certificate --tls-cert=<file> --tls-key=<file> [--ca-cert=<file>]
       flynn cluster auto-tls [--agree-tos] [--email <email>] [--directory-url <url>]
       flynn cluster dns [--json]
       flynn cluster dns providers
       flynn cluster dns set [--name-servers <ips>] <zone> <provider>
       flynn cluster dns remove <zone>
       flynn cluster rotate-key
       flynn cluster rotate-database-password
       flynn cluster log-sink [--json]
       flynn cluster log-sink add syslog [--use-ids] [--insecure] [--format <format>] <url>
         [<prefix>]
       flynn cluster log-sink remove <id>
       flynn cluster build-env [--json]
       flynn cluster build-env set <var>=<val>...
       flynn cluster build-env set --ca-cert=<file> [<var>=<val>...]
       flynn cluster build-env unset <var>...
       flynn cluster network [--json]
       flynn cluster network allow <cidr>
       flynn cluster network disallow <cidr>
       flynn cluster network isolate [-y]
       flynn cluster network open
       flynn cluster backup [-q] [--file <file>] [--recipient <keys>] [--no-volumes]
       flynn cluster restore [-y] [-q] [--file <file>] [--identity <file>] [--app <app>]
         [--as <name>] [--project <name>]
       flynn cluster restore --backup=<id> [-y] [--app <app>] [--as <name>] [--project <name>]
       flynn cluster restore --check [--file <file>] [--identity <file>]
       flynn cluster scale-out
       flynn cluster upgrade-database [-y] [--check] [--rollback]

Manage the clusters configured in ~/.flynnrc

`flynn-host bootstrap` ends with the `flynn cluster add` line of its cluster, and `flynn-host
cli-add-command` prints it again. `update-pin` trusts the certificate that the cluster has now.
`log-sink` sends the logs of all apps to a syslog server as well, with the prefix before each line.
`backup` writes all apps, databases, volumes and code into a file, which appears when it is
complete. `restore` brings those apps into this cluster, with their data: it says which apps it will
replace, and asks. All others stay, and so do the cluster's own domain and keys. With `--check` it
only checks the file, and says how new hosts become the old cluster.

`build-env` has the variables that the builds of all apps see, such as HTTPS_PROXY or mirrors.
`scale-out` replicates the database and the platform of a single host that two others have joined.
`upgrade-database` takes the platform's own PostgreSQL to the newest major version. It rehearses on
a copy, states the pause, and asks. With `--check` it only rehearses.
`network` shows what apps may connect to. `allow` opens a private network to all of them. `isolate`
lists the connections that would fail, and asks before it keeps apps apart; `open` undoes that.
`auto-tls` gets certificates from Let's Encrypt for the platform and all apps' default domains.
`dns set` gives the cluster the keys of a DNS zone, from the variables that `dns providers` lists.
It can then get wildcard certificates, also where the internet cannot reach it.
`certificate` replaces the certificate of the cluster's domain by yours or a self-issued one.
`rotate-key` replaces the cluster's key, and `rotate-database-password` the password of
PostgreSQL's superuser. Apps keep running during all three; after an interruption, type the command
again.

Options:
  -f, --force              replace a cluster of this name or address
  -d, --default            make this the default cluster
  -y, --yes                skip the confirmation prompt
  -p, --tls-pin=<tlspin>   SHA-256 of the cluster's certificate, base64
  --address=<ip>           connect to this address instead of asking DNS
  --no-git                 do not set git up for this cluster
  --git-url=<giturl>       where apps are pushed to, if not at https://git.<domain>
  --image-url=<url>        where images are pushed to, if not at https://images.<domain>
  --dashboard-url=<url>    where the dashboard is
  --docker-push-url=<url>  Docker registry of the cluster
  --docker                 it is at https://docker.<domain>
  --agree-tos              accept the certificate authority's terms of service
  --email=<email>          contact address for the certificate authority
  --directory-url=<url>    ACME directory of another certificate authority
  --name-servers=<ips>     wait for these servers instead of the zone's, separated by commas
  --rollback               return to the former major version, with all later writes
  --clear                  trust certificates by their authority instead
  --use-ids                name apps and jobs by their ids
  --insecure               do not check the syslog server's certificate
  --format=<format>        rfc6587, newline or prefixed_newline
  --tls-cert=<file>        certificate for *.<domain> with its chain, as PEM
  --tls-key=<file>         its private key
  --ca-cert=<file>         certificate authority for git to trust, or for builds (CA_CERTIFICATE)
  --file=<file>            instead of standard output or input
  --recipient=<keys>       encrypt the backup for these public keys of age, separated by commas
  --identity=<file>        the private key of age for an encrypted backup
  --no-volumes             leave the volumes of apps out
  --backup=<id>            one that `flynn backup` lists, or `latest` for the last good one
  --app=<app>              restore only this app, and leave the others alone
  --project=<name>         restore only the apps of this project, together
  --as=<name>              restore that app as a copy with this name
  --check                  change nothing
  -q, --quiet              without progress
  --json                   as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let name = || arguments.value("<cluster-name>");
    match arguments.command()[..] {
        ["add"] => add::run(context, arguments).await,
        ["remove"] => remove(context, name().unwrap_or_default()),
        ["default"] => default(context, name()),
        ["migrate-domain"] => domain::run(context, arguments).await,
        ["update-pin"] => pin::run(context, arguments.has("--clear")).await,
        ["certificate"] => certificate::run(context, arguments).await,
        ["auto-tls"] => auto_tls::run(context, arguments).await,
        ["dns", ..] => dns::run(context, arguments).await,
        ["rotate-key"] => rotate_key::run(context).await,
        ["upgrade-database"] => upgrade_database::run(context, arguments).await,
        ["rotate-database-password"] => rotate_database_password::run(context).await,
        ["log-sink", ..] => log_sink::run(context, arguments).await,
        ["build-env", ..] => build_env::run(context, arguments).await,
        ["network", ..] => network::run(context, arguments).await,
        ["backup"] => backup::run(context, arguments).await,
        ["restore"] => restore::run(context, arguments).await,
        ["scale-out"] => scale_out::run(context).await,
        _ => list(context, arguments.has("--json")),
    }
}

fn list(context: &Context, as_json: bool) -> Result<(), Failure> {
    let config = context.config()?;
    if as_json {
        let clusters = config.clusters.iter().map(|cluster| {
            json!({
                "name": cluster.name, "default": cluster.name == config.default,
                "controller_url": cluster.controller_url, "git_url": cluster.git_url, "image_url": cluster.image_url,
            })
        });
        return output::print_json(&clusters.collect::<Vec<_>>());
    }
    let mut table = Table::with_header(["NAME", "CONTROLLER URL", "GIT URL", "IMAGE URL"]);
    let shown = |url: &str| if url.is_empty() { "(none)".to_owned() } else { url.to_owned() };
    for cluster in &config.clusters {
        let urls = [&cluster.controller_url, &cluster.git_url, &cluster.image_url].map(|url| shown(url));
        let mark = (cluster.name == config.default).then(|| "(default)".to_owned());
        table.row(std::iter::once(cluster.name.clone()).chain(urls).chain(mark).map(Cell::from));
    }
    table.print()
}

fn remove(context: &Context, name: &str) -> Result<(), Failure> {
    let mut config = context.config()?;
    let was_default = config.default == name;
    let Some(removed) = config.remove(name) else { return Ok(()) };
    context.save(&config)?;
    git::remove_config(context, &removed);
    git::remove_redirects(context, &removed);
    output::message(&if was_default && !config.default.is_empty() {
        format!("Cluster {name:?} removed and {:?} is now the default cluster.", config.default)
    } else {
        format!("Cluster {name:?} removed.")
    });
    Ok(())
}

fn default(context: &Context, name: Option<&str>) -> Result<(), Failure> {
    let mut config = context.config()?;
    let Some(name) = name else {
        let mut table = Table::with_header(["NAME", "URL"]);
        if let Some(cluster) = config.find(&config.default) {
            table.row([cluster.name.as_str(), &cluster.controller_url, "(default)"].map(Cell::from));
        }
        return table.print();
    };
    if config.find(name).is_none() {
        return Err(Failure::new(format!("Cluster {name:?} does not exist and cannot be set as default.")));
    }
    name.clone_into(&mut config.default);
    context.save(&config)?;
    output::message(&format!("{name:?} is now the default cluster."));
    Ok(())
}
