//! Releases that run until a service they depend on stops, and crash from then on.

use flynn_harness::wait_until;
use flynn_types::controller::{App, JobState, Release};

use crate::{CHANGE_TIMEOUT, Platform, server};

/// A running app on which [`Dependency::CLIENT`] depends.
#[derive(Debug)]
pub struct Dependency<'a> {
    platform: &'a Platform,
    app: App,
    release: Release,
}

impl<'a> Dependency<'a> {
    /// Script of a web server that crashes without the dependency. With `ALONE=yes` it needs none, and serves
    /// `replaced`.
    pub const CLIENT: &'static str = r#"
needed() { [ "$ALONE" = yes ] || wget -q -O - "$DISCOVERD/services/switch-web/instances" | grep -q addr; }
needed || { echo the switch is off; exit 3; }
mkdir /www; [ "$ALONE" = yes ] && echo replaced >/www/index.html || echo dependent >/www/index.html; httpd -f -p 8080 -h /www &
while needed; do sleep 0.2; done
echo the switch went off; exit 3"#;

    /// Starts the app and waits until it responds.
    pub fn start(platform: &'a Platform) -> anyhow::Result<Self> {
        let app = platform.create_app("switch")?;
        let release = platform.release(&app, &server("on"))?;
        platform.set_release(&app, &release)?;
        platform.scale(&app, &release, "web", 1)?;
        platform.wait_for_response("switch", "on", CHANGE_TIMEOUT)?;
        Ok(Self { platform, app, release })
    }

    /// Stops the app and waits until all jobs of its clients are in a crash loop.
    pub fn stop<'c>(self, clients: impl IntoIterator<Item = &'c App>) -> anyhow::Result<()> {
        self.platform.scale(&self.app, &self.release, "web", 0)?;
        clients.into_iter().try_for_each(|app| {
            wait_until(CHANGE_TIMEOUT, &format!("all jobs of {} crash again and again", app.name), || {
                let jobs = self.platform.jobs(app).map_err(|err| format!("{err:#}"))?;
                let crashed = jobs.iter().filter(|job| job.exit_status == Some(3)).count();
                let up = jobs.iter().filter(|job| job.state == Some(JobState::Up)).count();
                if crashed >= 6 && up == 0 { Ok(()) } else { Err(format!("{crashed} crashed, {up} are up")) }
            })
        })
    }
}
