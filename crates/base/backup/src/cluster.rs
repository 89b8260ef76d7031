//! The members of a cluster backup, and the jobs that write them.
//!
//! Nearly all cluster state is in its databases. [`APPS`] describes the apps that a restore needs before a database
//! runs.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io::Read;

use chrono::{DateTime, Utc};
use flate2::read::MultiGzDecoder;
use flynn_archive::ArchiveError;
use flynn_catalogue::Catalogue;
use flynn_types::controller::{App, ExpandedFormation, NewJob, Processes, Release};
use flynn_types::image::Artifact;

/// The member with the apps, by name. It is the first one.
pub const APPS: &str = "flynn.json";

/// Apps outside of the catalogue that the format describes if a cluster has them.
const OTHER_APPS: [&str; 4] = ["discoverd", "flannel", "mariadb", "mongodb"];

/// Returns the names of the apps in [`APPS`], each with whether a backup fails without that app.
pub fn described_apps() -> Vec<(&'static str, bool)> {
    // The database is the last component of the catalogue, and the first one that a backup needs.
    let critical = Catalogue::own().components.iter().rev().filter(|component| component.critical);
    let required = critical.map(|component| (component.name.as_str(), true));
    required.chain(OTHER_APPS.map(|name| (name, false))).collect()
}

/// The partition for long, low-priority jobs.
const PARTITION: &str = "background";

/// The trailer of a complete PostgreSQL dump.
const END: &[u8] = b"PostgreSQL database cluster dump complete";

/// The dump of a database appliance, with the databases of all apps.
#[derive(Clone, Copy, Debug)]
pub struct Dump {
    /// The app that runs the database.
    pub app: &'static str,
    /// The name used in messages.
    pub what: &'static str,
    pub member: &'static str,
    /// The process type that has the data.
    process: &'static str,
    /// A shell pipeline, run with `pipefail`.
    command: &'static str,
    env: &'static [&'static str],
}

/// In the order of the archive.
pub const DUMPS: [Dump; 3] = [
    Dump {
        app: "postgres",
        what: "postgres",
        member: "postgres.sql.gz",
        process: "postgres",
        command: "pg_dumpall --clean --if-exists | gzip",
        env: &["PGHOST", "PGUSER", "PGPASSWORD", "BACKUP_LOCK_TIMEOUT"],
    },
    Dump {
        app: "mariadb",
        what: "mysql",
        member: "mysql.sql.gz",
        process: "mariadb",
        command: "mysqldump -h leader.mariadb.discoverd -u flynn --all-databases --flush-privileges | gzip",
        env: &["MYSQL_PWD"],
    },
    Dump {
        app: "mongodb",
        what: "mongodb",
        member: "mongodb.archive.gz",
        process: "mongodb",
        command: "mongodump --host leader.mongodb.discoverd -u flynn -p \"$MONGO_PWD\" \
                  --authenticationDatabase admin --archive | gzip",
        env: &["MONGO_PWD"],
    },
];

/// Returns the name of a backup, used for its file and its top-level directory.
pub fn directory_name(now: DateTime<Utc>) -> String {
    format!("flynn-backup-{}", now.format("%Y-%m-%d_%H%M%S"))
}

/// Returns an app's entry in [`APPS`].
pub fn described(app: App, release: Release, processes: Processes) -> ExpandedFormation {
    ExpandedFormation {
        app: Some(app),
        release: Some(release),
        processes,
        // Old versions reject a backup without it.
        deprecated_artifact: Some(Artifact { kind: "docker".into(), ..Artifact::default() }),
        ..ExpandedFormation::default()
    }
}

impl Dump {
    /// Returns the job that writes the compressed dump to stdout, or `None` if the cluster does not run this database.
    pub fn job<N: Ord + Borrow<str>>(&self, apps: &BTreeMap<N, ExpandedFormation>) -> Option<NewJob> {
        let app = apps.get(self.app)?;
        let runs = app.processes.get(self.process).is_some_and(|count| *count > 0);
        if !runs && self.member != DUMPS[0].member {
            return None;
        }
        let release = app.release.as_ref()?;
        let env = self.env.iter().filter_map(|name| Some(((*name).to_owned(), release.env.get(*name)?.clone())));
        Some(NewJob {
            env: env.collect(),
            args: ["bash", "-c", &format!("set -o pipefail; {}", self.command)].map(str::to_owned).to_vec(),
            release_id: release.id.clone(),
            disable_log: true,
            partition: PARTITION.to_owned(),
            ..NewJob::default()
        })
    }

    /// Like [`Dump::job`], for callers that need the length first and have no disk space. The job spools the dump to
    /// its own volume, then writes the length, a newline and the dump.
    pub fn spooled_job<N: Ord + Borrow<str>>(&self, apps: &BTreeMap<N, ExpandedFormation>) -> Option<NewJob> {
        let command = format!("{} >/data/dump; stat --format=%s /data/dump; cat /data/dump", self.command);
        let args = ["bash", "-c", &format!("set -eo pipefail; {command}")].map(str::to_owned).to_vec();
        Some(NewJob { args, data: true, ..self.job(apps)? })
    }

    /// Reads the whole dump to verify that it is not truncated.
    ///
    /// # Errors
    /// Fails if it is damaged, or lacks its last line.
    pub fn check(&self, dump: impl Read) -> Result<(), ArchiveError> {
        let damaged = |source| ArchiveError::Damaged { name: self.member.to_owned(), source };
        let mut dump = MultiGzDecoder::new(dump);
        let mut end = Vec::new();
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = dump.read(&mut buffer).map_err(damaged)?;
            if length == 0 {
                break;
            }
            end.extend_from_slice(&buffer[..length]);
            end.drain(..end.len().saturating_sub(4 * END.len()));
        }
        if self.member == DUMPS[0].member && !end.windows(END.len()).any(|text| text == END) {
            return Err(ArchiveError::Unfinished(self.member.to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn packed(text: &[&[u8]]) -> Vec<u8> {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        text.iter().for_each(|text| gzip.write_all(text).unwrap());
        gzip.finish().unwrap()
    }

    #[test]
    fn dumps_that_were_cut_short_are_noticed() {
        let [postgres, mysql, _] = DUMPS;
        let whole = packed(&[&[b'x'; 100_000], b"\n--\n-- PostgreSQL database cluster dump complete\n--\n\n"]);
        assert!(postgres.check(whole.as_slice()).is_ok());
        assert!(postgres.check(&whole[..whole.len() - 20]).is_err());
        let half = packed(&[b"CREATE TABLE t ();\n"]);
        assert!(postgres.check(half.as_slice()).is_err() && mysql.check(half.as_slice()).is_ok());
    }

    #[test]
    fn databases_that_do_not_run_are_left_out() {
        let app = |process: &str, count| {
            let env = BTreeMap::from([("PGHOST".to_owned(), "h".to_owned()), ("SECRET".to_owned(), "s".to_owned())]);
            let release = Release { id: "r".into(), env, ..Release::default() };
            described(App::default(), release, Processes::from([(process.to_owned(), count)]))
        };
        let apps = BTreeMap::from([("postgres", app("postgres", 0)), ("mariadb", app("mariadb", 0))]);
        let job = DUMPS[0].job(&apps).unwrap();
        assert_eq!((job.release_id.as_str(), job.env.len(), job.env["PGHOST"].as_str()), ("r", 1, "h"));
        assert!(DUMPS[1].job(&apps).is_none() && DUMPS[2].job(&apps).is_none());
        assert!(DUMPS[1].job(&BTreeMap::from([("mariadb", app("mariadb", 1))])).is_some());
    }
}
