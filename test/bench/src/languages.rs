//! Compares builds in four languages with the same commands by hand.

use anyhow::{Context as _, ensure};
use flynn_scenarios::{Platform, User};
use flynn_test_support::checkout;

use crate::site::{Site, build_seconds};
use crate::table::{Series, Table};

/// Each round is a new app, whose first build takes up to a minute.
const MAX_ROUNDS: usize = 3;
/// The builds of one app. Each of them follows a change of one line.
const BUILDS: usize = 3;
/// An app of the repository in each language, and the commands of its buildpack.
const LANGUAGES: [(&str, &str, &str); 4] = [
    ("Node.js, Fastify", "examples/nodejs", "npm ci --omit=dev --no-audit --no-fund"),
    ("Python, Flask", "examples/python", "uv venv --clear; uv pip install --compile-bytecode -r requirements.txt"),
    ("Go, Gin", "test/apps/gin", "go install -trimpath -buildvcs=false ./..."),
    ("Java, Spring Boot", "test/apps/spring-boot", "mvn -B -ntp -DskipTests clean package"),
];
/// Changes an app's greeting.
const EDIT: &str = "grep -rlI --exclude-dir=.git --exclude-dir=node_modules --exclude-dir=.venv --exclude=by-hand 'Hello from' . \
                    | xargs sed -i 's/Hello from/& here/'";
/// Collects the certificate authorities through which this machine may reach the registries.
const AUTHORITIES: &str = "awk 1 /usr/local/share/ca-certificates/*.crt >ca.crt 2>/dev/null || true";
/// Runs in the build image, first with empty caches.
const BY_HAND: &str = r"set -e
cp -r /code /app; cd /app
csplit -sz -f /usr/local/share/ca-certificates/own -b %d.crt ca.crt '/BEGIN CERT/' '{*}' || true
update-ca-certificates >/dev/null
export {NODE_EXTRA_CA_CERTS,SSL_CERT_FILE}=/etc/ssl/certs/ca-certificates.crt HOME=/root TIMEFORMAT='took %R'
for round in $(seq $1); do EDIT; time { COMMANDS; } >/tmp/log 2>&1 || { cat /tmp/log; exit 1; }; done
";

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::with_languages()?;
    let user = User::at(&platform)?;
    for (index, (language, folder, commands)) in LANGUAGES.into_iter().enumerate() {
        let [mut first, mut first_by_hand, mut repeated, mut repeated_by_hand, mut extra] = <[Series; 5]>::default();
        for round in 0..rounds.min(MAX_ROUNDS) {
            let name = format!("app{index}-{round}");
            let app = Site::new(&platform, &user, &name)?;
            app.run(&format!("cp -rT '{}' .; {AUTHORITIES}", checkout::path(folder).display()))?;
            app.run("flynn meta set deploy.min_uptime=0")?;
            if index + round == 0 {
                app.run("[ ! -s ca.crt ] || flynn cluster build-env set --ca-cert ca.crt")?;
            }

            let by_hand = build_by_hand(&platform, &app, commands)?;
            first.push(push_a_change(&app)?);
            first_by_hand.push(by_hand[0]);
            for by_hand in &by_hand[1..] {
                let ours = push_a_change(&app)?;
                repeated.push(ours);
                repeated_by_hand.push(*by_hand);
                extra.push(ours - by_hand);
            }
            app.run("flynn scale web=0")?;
        }

        table.compare(&format!("{language}: first build, s"), &first, "by hand", &first_by_hand, 1.1);
        table.note(
            &format!("{language}: repeated build, s"),
            &repeated.spread(),
            &format!("by hand {}", repeated_by_hand.spread()),
        );
        table.bound_median(&format!("{language}: repeated build, s more than by hand"), &extra, 1.0);
    }
    platform.cluster.down()
}

/// Returns the seconds of each build.
fn build_by_hand(platform: &Platform, app: &Site<'_>, commands: &str) -> anyhow::Result<Vec<f64>> {
    std::fs::write(app.dir.join("by-hand"), BY_HAND.replace("COMMANDS", commands).replace("EDIT", EDIT))?;
    let image = platform.images.join("slugbuilder.json");
    let options = "--limits memory=8GB,temp_disk=16GB --bind $PWD:/code";
    let output = app.run(&format!("flynn-host run {options} {} bash /code/by-hand {BUILDS}", image.display()))?;

    let times: Vec<f64> = output.lines().filter_map(|line| line.strip_prefix("took ")?.trim().parse().ok()).collect();
    ensure!(times.len() == BUILDS, "the build by hand has failed:\n{output}");
    Ok(times)
}

/// Returns the seconds of the build.
fn push_a_change(app: &Site<'_>) -> anyhow::Result<f64> {
    let output = app.run(&format!("{EDIT}; git add -A; git commit -qm change; git push flynn main"))?;
    build_seconds(&output).with_context(|| format!("no time of the build in:\n{output}"))
}
