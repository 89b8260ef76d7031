//! Backups of a large volume of small files beside restic by hand, after one file in a hundred has changed.

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};
use flynn_test_buckets::path_with_backup_tools;
use http::Method;

use crate::shop::{self, Destination};
use crate::site::Site;
use crate::table::{Series, Table};

/// A round takes minutes.
const MAX_ROUNDS: usize = 3;
/// The size of a thumbnail or of a mail.
const FILE_KB: u64 = 16;

/// Returns the script that fills the present directory, with a subdirectory for each 4 MB.
fn fill(size_mb: u64) -> String {
    let fill_one = format!("head -c 4M /dev/urandom | split -b {FILE_KB}k -a 3 -d - $dir/");
    format!("for dir in $(seq {}); do mkdir $dir; {fill_one}; done", size_mb / 4)
}

/// Returns the script that rewrites every hundredth file, and other files in each round.
fn change(round: usize) -> String {
    let files = format!("find . -type f | sort | sed -n {}~100p", round + 1);
    format!("for file in $({files}); do head -c {FILE_KB}k /dev/urandom >$file; done")
}

/// Returns the bytes that the last backup has uploaded for the only volume.
fn uploaded_bytes(platform: &Platform) -> anyhow::Result<f64> {
    let copies = platform.call(Method::GET, "/apps/shop/backup-copies", ().into())?;
    ensure!(copies[0]["state"] == "good", "the volume's newest copy is not good: {copies}");
    copies[0]["size_bytes"].as_f64().context("the volume has no copy")
}

pub(crate) fn measure(size_mb: u64, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    // The files, their scratch copy, those for restic by hand, and the platform.
    let options = ClusterOptions { disk_bytes: Some((4 * size_mb + 8192) << 20), ..ClusterOptions::default() };
    let platform = Platform::up(options)?;
    let user = User::at(&platform)?;
    let shop = Site::new(&platform, &user, "shop")?;
    shop.run("flynn volume add web /data; flynn meta set backup.large-volume-size=0")?;
    shop.push("shop")?;

    let Destination { credentials, endpoint, bucket } = Destination::create(&platform, "volumes");
    let destination = format!("--destination s3://{bucket}/flynn --key-file ../key.txt");
    shop.run(&format!("{credentials}; flynn backup configure --schedule off {destination}"))?;

    let restic = format!(
        "{credentials} PATH='{}' RESTIC_PASSWORD=secret; restic --quiet --repo s3:{endpoint}/{bucket}/by-hand",
        path_with_backup_tools()
    );
    let on_both =
        |script: &str| shop.run(&format!("flynn exec web.1 sh -ec 'cd /data; {script}'; cd ../files; {script}"));
    shop.run(&format!("mkdir ../files; {restic} init"))?;
    on_both(&fill(size_mb))?;
    shop.run(&format!("flynn backup run; {restic} backup ../files"))?;

    let percent = |bytes: f64| 100.0 * bytes / (size_mb << 20) as f64;
    let [mut shares, mut shares_by_hand, mut seconds, mut seconds_by_hand] = <[Series; 4]>::default();
    for round in 0..rounds.min(MAX_ROUNDS) {
        on_both(&change(round))?;
        shop::flush_disk(&platform)?;
        seconds.push(seconds_of(&shop, "flynn backup run")?.0);
        shares.push(percent(uploaded_bytes(&platform)?));

        let (time, output) =
            seconds_of(&shop, &format!("{restic} backup --json ../files; {restic} check --read-data"))?;
        let summary: serde_json::Value = serde_json::from_str(output.lines().next().unwrap_or_default())?;
        seconds_by_hand.push(time);
        shares_by_hand.push(percent(summary["data_added_packed"].as_f64().context("restic has no summary")?));
    }

    let what = format!("upload after 1 % of the files of {size_mb} MB have changed, % of the volume");
    table.bound_median(&what, &shares, 5.0);
    table.compare_for_information("the same beside restic by hand, %", &shares, "restic", &shares_by_hand);
    let what = "that backup with the platform and all proofs, s";
    table.compare_for_information(what, &seconds, "restic backup and check", &seconds_by_hand);
    platform.cluster.down()
}

/// Also returns the output.
fn seconds_of(site: &Site<'_>, line: &str) -> anyhow::Result<(f64, String)> {
    let started_at = std::time::Instant::now();
    let output = site.run(line)?;
    Ok((started_at.elapsed().as_secs_f64(), output))
}
