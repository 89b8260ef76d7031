//! Databases as parts of an app's archive.

use std::collections::BTreeMap;
use std::io;

use flynn_backup::postgres::DUMP_CUSTOM;
use flynn_controller_client::Client;
use flynn_types::controller::NewJob;

use super::{Database, postgres};
use crate::attach::{self, Sink, Source};
use crate::failure::Failure;

/// A kind of database that archives can contain.
#[derive(Clone, Copy, Debug)]
pub(in crate::commands) struct ArchivedDatabase {
    /// Name of the dump in the archive.
    pub(in crate::commands) member: &'static str,
    /// The resource provider that provisions it.
    pub(in crate::commands) provider: &'static str,
    /// The environment variable that names the app that runs the database.
    variable: &'static str,
    /// The environment variables with the database's address, name and credentials.
    tool_env: &'static [&'static str],
}

/// In the order of the archive.
pub(in crate::commands) const ARCHIVED_DATABASES: [ArchivedDatabase; 4] = [
    ArchivedDatabase {
        member: "postgres.dump",
        provider: "postgres",
        variable: "FLYNN_POSTGRES",
        tool_env: &postgres::ENV_NAMES,
    },
    ArchivedDatabase {
        member: "mysql.dump",
        provider: "mysql",
        variable: "FLYNN_MYSQL",
        tool_env: &super::MYSQL_ENV_NAMES,
    },
    ArchivedDatabase {
        member: "redis.dump",
        provider: "redis",
        variable: "FLYNN_REDIS",
        tool_env: &["REDIS_PASSWORD"],
    },
    ArchivedDatabase {
        member: "mongodb.dump",
        provider: "mongodb",
        variable: "FLYNN_MONGO",
        tool_env: &super::MONGO_ENV_NAMES,
    },
];

impl ArchivedDatabase {
    /// Whether an app with this environment has such a database.
    pub(in crate::commands) fn is_in(&self, env: &BTreeMap<String, String>) -> bool {
        std::iter::once(&self.variable).chain(self.tool_env).all(|name| env.contains_key(*name))
    }

    async fn of<'a>(
        &self,
        controller: &Client,
        app: &'a str,
        env: &BTreeMap<String, String>,
    ) -> Result<Database<'a>, Failure> {
        Database::of(controller.clone(), app, env.clone(), self.variable, self.provider, self.tool_env).await
    }

    /// Dumps the database that `env` points to.
    pub(in crate::commands) async fn dump(
        &self,
        controller: &Client,
        app: &str,
        env: &BTreeMap<String, String>,
        to: Sink,
    ) -> Result<(), Failure> {
        let database = self.of(controller, app, env).await?;
        let job = match self.provider {
            "postgres" => database.job(["bash", "-c", DUMP_CUSTOM]),
            "redis" => database.job(database.redis_command("/bin/dump-flynn-redis")?),
            "mongodb" => database.mongo_tool("/bin/dump-flynn-mongodb"),
            _ => database.mysql_dump(),
        };
        let dumped = attach::pipe_whole(controller, app, job, Box::new(io::empty()), to).await;
        dumped.map_err(|failure| self.failed("creating", "dump", failure))
    }

    /// Restores a dump into a new database.
    pub(in crate::commands) async fn restore(
        &self,
        controller: &Client,
        app: &str,
        env: &BTreeMap<String, String>,
        dump: Source,
        jobs: u16,
    ) -> Result<(), Failure> {
        let database = self.of(controller, app, env).await?;
        let job = match self.provider {
            "postgres" => postgres::restore_job(&database, jobs),
            "redis" => database.redis_restore()?,
            "mongodb" => NewJob { data: true, ..database.mongo_tool("/bin/restore-flynn-mongodb") },
            _ => database.mysql_tool("load-flynn-mysql", super::PLAIN_MYSQL_LOAD),
        };
        let restored = attach::pipe_whole(controller, app, job, dump, Box::new(io::sink())).await;
        restored.map_err(|failure| self.failed("restoring", "database", failure))
    }

    fn failed(&self, doing: &str, what: &str, failure: Failure) -> Failure {
        let reason = match failure {
            Failure::Exit(status) => format!("unexpected command exit status {status}"),
            Failure::Message { text, .. } => text,
        };
        Failure::new(format!("error {doing} {} {what}: {reason}", self.provider))
    }
}
