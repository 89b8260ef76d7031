//! Replacing a release whose jobs crash: from the command until it has exited and the app responds.

use std::time::Instant;

use anyhow::ensure;
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Dependency, Platform, User, server};
use flynn_types::controller::App;

use crate::poll;
use crate::table::{Series, Table};

/// Maximum number of apps per command. All of them crash at the same time.
const APPS: usize = 3;
const COMMANDS: [(&str, [&str; 3]); 2] =
    [("a new one", ["env", "set", "ALONE=yes"]), ("a rollback", ["release", "rollback", "--yes"])];

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let dependency = Dependency::start(&platform)?;
    let rounds = rounds.clamp(1, APPS);
    let apps = (0..rounds * COMMANDS.len()).map(|number| dependent_app(&platform, &format!("app{number}")));
    let apps = apps.collect::<anyhow::Result<Vec<_>>>()?;
    dependency.stop(&apps)?;
    for ((name, command), apps) in COMMANDS.into_iter().zip(apps.chunks(rounds)) {
        let mut times = Series::default();
        for app in apps {
            let started_at = Instant::now();
            let printed = user.flynn(["-a", &app.name].into_iter().chain(command))?;
            ensure!(printed.status == 0, "{command:?}: {printed:?}");
            poll::wait_for_response(&platform, &app.name, "replaced")?;
            times.push(started_at.elapsed().as_secs_f64());
        }
        table.bound(&format!("crashing release of 2 jobs replaced by {name}, s"), times.median(), 15.0);
    }
    platform.cluster.down()
}

/// Creates an app with a good release, and two jobs of a later one that needs the dependency.
fn dependent_app(platform: &Platform, name: &str) -> anyhow::Result<App> {
    let app = platform.create_app(name)?;
    platform.set_release(&app, &platform.release(&app, &server("replaced"))?)?;
    let release = platform.release(&app, Dependency::CLIENT)?;
    platform.set_release(&app, &release)?;
    platform.scale(&app, &release, "web", 2)?;
    Ok(app)
}
