//! How much a new server downloads until its first app answers, and how long it takes to reach its dashboard.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Servers};
use serde_json::json;

use crate::table::{Series, Table};

const VERSION: &str = "v20270101.0";

/// Each app with the command that writes its code, and the goal in MB. The apps have no packages, which are not ours to count.
const APPS: [(&str, &str, f64); 3] = [
    ("a static site", "echo hello >index.html", 200.0),
    (
        "an app in Node.js",
        r#"echo '{}' >package.json
        echo "require('http').createServer((_, response) => response.end('hello')).listen(process.env.PORT)" >server.js
        echo 'web: node server.js' >Procfile"#,
        300.0,
    ),
    (
        "an app in Python",
        "touch requirements.txt; echo hello >index.html; echo 'web: python -m http.server $PORT' >Procfile",
        300.0,
    ),
];

/// The sizes do not vary, so each app has one round on a server of its own.
pub(crate) fn measure(_rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let mut times = Series::default();
    let mut bundle_size = 0.0;
    for (name, code, goal) in APPS {
        let servers = Servers::boot(1)?;
        servers.release(VERSION)?;
        bundle_size = megabytes(&servers, &format!("{VERSION}/flynn-{VERSION}.tar"))?;

        let add_command = install(&servers, &mut times)?;
        push(&servers, &add_command, code)?;
        // Every download ends in this directory.
        let downloaded = megabytes(&servers, "/var/lib/flynn/releases/repository")?;
        table.bound(&format!("downloaded until {name} with a database answers, MB"), downloaded, goal);
        servers.platform.cluster.down()?;
    }

    table.bound("the offline bundle, MB", bundle_size, 1200.0);
    table.bound_median("from the installer's start to the dashboard, with a local repository, s", &times, 30.0);
    Ok(())
}

/// Returns the command that connects a client.
fn install(servers: &Servers, times: &mut Series) -> anyhow::Result<String> {
    // The host shares the machine's cgroups, and has no default route from which to take its address.
    let host = servers.platform.cluster.host(0);
    let config = json!({ "args": ["--external-ip", host.ip().to_string(), "--cgroup-root", host.cgroup()] });
    servers.run(0, &format!("mkdir -p /etc/flynn; echo '{config}' >/etc/flynn/host.json"))?;
    // Writing the release back would slow the server's disk down.
    rustix::fs::sync();

    let started_at = Instant::now();
    let printed = servers.run(0, &format!("{VERSION}/install-flynn --repo file://$PWD/repository --bootstrap"))?;
    servers.run(0, &format!("curl --fail --silent --insecure https://{}/", host.ip()))?;
    times.push(started_at.elapsed().as_secs_f64());

    printed
        .lines()
        .find(|line| line.starts_with("flynn cluster add"))
        .map(str::to_owned)
        .context("no command for the client")
}

fn push(servers: &Servers, add_command: &str, code: &str) -> anyhow::Result<()> {
    let script = format!(
        "mkdir -p user/shop; export HOME=$PWD/user; cd user/shop
        git init -qb main; git config user.name P; git config user.email p@localhost
        {code}
        git add -A; git commit -qm hello
        {add_command}; flynn create shop; flynn resource add postgres; git push flynn main"
    );
    servers.run(0, &script)?;

    let ip = servers.platform.cluster.host(0).ip();
    let request = format!(
        "curl --fail --silent --header 'Host: shop.{}.sslip.io' http://{ip}/",
        ip.to_string().replace('.', "-")
    );
    let page = wait_until(CHANGE_TIMEOUT, "the app answers", || servers.run(0, &request))?;
    ensure!(page.trim() == "hello", "the app answers {page:?}");
    Ok(())
}

fn megabytes(servers: &Servers, path: &str) -> anyhow::Result<f64> {
    let bytes: f64 = servers.run(0, &format!("du --summarize --bytes {path} | cut -f 1"))?.trim().parse()?;
    Ok(bytes / 1e6)
}
