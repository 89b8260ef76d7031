//! Times `git push` of a one-file site until it responds, and the build's share of that. The buildpack does almost
//! nothing, so the build time is the platform's overhead. Then compares builds in four languages with their commands.

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};

use crate::site::{Site, build_seconds};
use crate::table::{Series, Table};

/// Apps that are made. Each takes a few seconds.
const APPS: usize = 5;

/// 300 MB in 20,000 files that do not compress. Git would look for similar ones for more than a minute, before it sends
/// anything.
const LARGE: &str = "git config pack.window 0; mkdir files; head -c 300M /dev/urandom | split -b 15k -a 5 -d - files/";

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
for round in 1 2; do EDIT; time { COMMANDS; } >/tmp/log 2>&1 || { cat /tmp/log; exit 1; }; done
";

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let [mut first, mut change, mut build] = [(); 3].map(|()| Series::default());
    // The first one mounts the images' layers.
    for round in 0..=rounds.min(APPS) {
        let name = format!("site{round}");
        let site = Site::new(&platform, &user, &name)?;
        for (content, times) in [("one", &mut first), ("two", &mut change)] {
            let (total, built) = site.push(content)?;
            if round > 0 {
                times.push(total);
                build.push(built);
            }
        }
    }
    table.bound("first push of a one-file app until the app answers, s", first.median(), 0.6);
    table.bound("second push of that app until the app answers, s", change.median(), 0.6);
    table.bound("platform's part of a build, s", build.median(), 2.0);

    let large = Site::new(&platform, &user, "large")?;
    large.run(LARGE)?;
    table.bound("push of 300 MB in 20,000 files until the app answers, s", large.push("one")?.0, 60.0);
    table.bound("push that changes one of these files, s", large.push("two")?.0, 45.0);
    platform.cluster.down()?;
    measure_languages(table)
}

fn measure_languages(table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::with_languages()?;
    let user = User::at(&platform)?;
    for (index, (language, folder, commands)) in LANGUAGES.into_iter().enumerate() {
        let name = format!("app{index}");
        let app = Site::new(&platform, &user, &name)?;
        app.run(&format!("cp -rT '{}/../../{folder}' .; {AUTHORITIES}", env!("CARGO_MANIFEST_DIR")))?;
        if index == 0 {
            app.run("[ ! -s ca.crt ] || flynn cluster build-env set --ca-cert ca.crt")?;
        }
        std::fs::write(app.dir.join("by-hand"), BY_HAND.replace("COMMANDS", commands).replace("EDIT", EDIT))?;
        let image = platform.images.join("slugbuilder.json");
        let limits = "memory=8GB,temp_disk=16GB";
        let by_hand = app.run(&format!(
            "flynn-host run --limits {limits} --bind $PWD:/code {} bash /code/by-hand",
            image.display()
        ))?;
        let by_hand: Vec<f64> =
            by_hand.lines().filter_map(|line| line.strip_prefix("took ")?.trim().parse().ok()).collect();
        ensure!(by_hand.len() == 2, "{language} was not built by hand");
        for (which, by_hand) in ["first", "repeated"].into_iter().zip(by_hand) {
            let output = app.run(&format!("{EDIT}; git add -A; git commit -qm {which}; git push flynn main"))?;
            let ours = build_seconds(&output).with_context(|| format!("no time of the build in:\n{output}"))?;
            let [mut pushed, mut typed] = [(); 2].map(|()| Series::default());
            pushed.push(ours);
            typed.push(by_hand);
            table.compare(&format!("{language}: {which} build, s"), &pushed, "by hand", &typed, 1.1);
        }
        app.run("flynn scale web=0")?;
    }
    platform.cluster.down()
}
