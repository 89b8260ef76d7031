//! Replacing a release whose jobs crash: from the command until it has ended and the app answers.

use std::time::Instant;

use anyhow::ensure;
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Dependency, Person, Platform, server};
use flynn_types::controller::App;

use crate::answers;
use crate::table::{Series, Table};

/// Most apps for each command. All of them crash at the same time.
const APPS: usize = 3;
const COMMANDS: [(&str, [&str; 3]); 2] =
    [("a new one", ["env", "set", "ALONE=yes"]), ("a rollback", ["release", "rollback", "--yes"])];

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let person = Person::at(&platform)?;
    let dependency = Dependency::start(&platform)?;
    let rounds = rounds.clamp(1, APPS);
    let apps = (0..rounds * COMMANDS.len()).map(|number| dependent_app(&platform, &format!("app{number}")));
    let apps = apps.collect::<anyhow::Result<Vec<_>>>()?;
    dependency.stop(&apps)?;
    for ((name, command), apps) in COMMANDS.into_iter().zip(apps.chunks(rounds)) {
        let mut times = Series::default();
        for app in apps {
            let begin = Instant::now();
            let printed = person.flynn(["-a", &app.name].into_iter().chain(command))?;
            ensure!(printed.status == 0, "{command:?}: {printed:?}");
            answers::wait(&platform, &app.name, "replaced")?;
            times.push(begin.elapsed().as_secs_f64());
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
