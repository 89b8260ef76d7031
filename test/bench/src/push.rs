//! Times `git push` of a one-file site until it responds, and the build's share of that. The buildpack does almost
//! nothing, so the build time is the platform's overhead. Then does the same with a large site.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};

use crate::site::Site;
use crate::table::{Series, Table};

/// Apps that are made. Each takes a few seconds.
const APPS: usize = 5;

/// 300 MB in 20,000 files that do not compress. Git would look for similar ones for more than a minute, before it sends
/// anything.
const LARGE: &str = "git config pack.window 0; git config gc.auto 0
    mkdir files; head -c 300M /dev/urandom | split -b 15k -a 5 -d - files/";

/// The steps that no platform can avoid.
const PUSH_BY_HAND: &str =
    "git init -q --bare ../bare; git push -q ../bare main; git clone -q --shared -b main ../bare ../checkout";
const PACK_BY_HAND: &str =
    "mksquashfs ../checkout ../checkout.squashfs -comp zstd -Xcompression-level 3 -no-progress -quiet";
/// Each takes more than a minute.
const LARGE_APPS: usize = 3;

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let [mut first, mut change, mut build] = [(); 3].map(|()| Series::default());
    // The first one mounts the images' layers.
    for round in 0..=rounds.min(APPS) {
        let name = format!("site{round}");
        let site = Site::new(&platform, &user, &name)?;
        for (content, times) in [("one", &mut first), ("two", &mut change)] {
            let pushed = site.push(content)?;
            if round > 0 {
                times.push(pushed.answer);
                build.push(pushed.build);
            }
        }
    }
    table.bound_median("first push of a one-file app until the app answers, s", &first, 0.6);
    table.bound_median("second push of that app until the app answers, s", &change, 0.6);
    table.bound_median("platform's part of a build, s", &build, 2.0);

    measure_large_site(&platform, &user, rounds.min(LARGE_APPS), table)?;
    platform.cluster.down()
}

fn measure_large_site(platform: &Platform, user: &User<'_>, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let [mut first, mut by_hand, mut tuned, mut beside, mut inside, mut waits] = <[Series; 6]>::default();
    for round in 0..rounds {
        let name = format!("large{round}");
        let site = Site::new(platform, user, &name)?;
        site.run(&format!("{LARGE}; git add -A; git commit -qm files; sync"))?;
        // Flynn turns the search for duplicates off, because all these files have one size.
        for (times, option) in [(&mut by_hand, ""), (&mut tuned, "-no-duplicates")] {
            times.time(|| site.run(&format!("{PUSH_BY_HAND}; {PACK_BY_HAND} {option} -e .git")))?;
            site.run("rm -rf ../bare ../checkout*; sync")?;
        }
        first.push(site.push("one")?.answer);

        site.run("sync")?;
        for content in ["two", "three"] {
            let times = site.push(content)?;
            beside.push(times.answer);
            waits.push(times.end - times.answer);
        }
        site.run("echo changed >files/00000")?;
        inside.push(site.push("four")?.answer);
    }

    table.compare("push of 300 MB in 20,000 files until the app answers, s", &first, "by hand", &by_hand, 1.2);
    table.compare("the same beside mksquashfs -no-duplicates, s", &first, "by hand", &tuned, 1.2);
    table.bound_median("push that changes one file beside their folder, s", &beside, 2.0);
    table.bound_median("push that changes one file inside their folder, s", &inside, 2.0);
    table.note("from the first answer until the jobs count as stable, s", &waits.spread(), "-");
    Ok(())
}
