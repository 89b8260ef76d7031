//! Dumps of an app's PostgreSQL database: scripts for bash and PostgreSQL's own tools, which find the database by
//! `PGHOST`, `PGUSER`, `PGPASSWORD` and `PGDATABASE`.
//!
//! An app owns its database, but not all that is in it: some extensions and the schema `public` belong to the server.

/// Writes the database as SQL to standard output.
pub const DUMP_SQL: &str = concat!(include_str!("postgres/dump_custom.sh"), include_str!("postgres/dump.sh"));
/// Writes the database in PostgreSQL's custom format to standard output.
pub const DUMP_CUSTOM: &str = concat!(include_str!("postgres/dump_custom.sh"), "dump_custom");
/// Restores what [`DUMP_SQL`] or `pg_dump` wrote, from standard input. Objects that the dump lacks stay.
pub const RESTORE: &str = concat!(include_str!("postgres/unpack.sh"), include_str!("postgres/restore.sh"));
/// The environment variable that makes [`RESTORE`] delete all that the app owns, in one transaction with the load.
pub const REPLACE_ALL: (&str, &str) = ("REPLACE", "true");

/// Regular expressions for `pg_restore --list`: entries that others may depend on, and entries that the server owns.
const PREREQUISITES: &str = "(EXTENSION|SCHEMA) -";
const SERVER_OWNED: &str =
    "^[0-9]+; [0-9]+ [0-9]+ (COMMENT - (EXTENSION|SCHEMA)|SCHEMA - public|EXTENSION - plpgsql)( |$)";
/// Limits the objects restored in one transaction. Each object and its parts take locks, and the server has room for
/// 25,600.
const MAX_OBJECTS_PER_TRANSACTION: &str = "4000";

/// Returns the scripts' environment variables. `directory` must have room for the dump; `jobs` is the number of
/// parallel connections.
pub fn environment(directory: &str, jobs: u16) -> impl Iterator<Item = (String, String)> + use<> {
    let values = [
        ("FOLDER", directory.to_owned()),
        ("ADAPT", include_str!("postgres/adapt.awk").to_owned()),
        ("REPLACE_SQL", include_str!("postgres/replace.sql").to_owned()),
        (REPLACE_ALL.0, String::new()),
        ("JOBS", jobs.to_string()),
        ("FOUNDATION", PREREQUISITES.to_owned()),
        ("SERVERS", SERVER_OWNED.to_owned()),
        ("MOST_IN_TRANSACTION", MAX_OBJECTS_PER_TRANSACTION.to_owned()),
    ];
    values.into_iter().map(|(name, value)| (name.to_owned(), value))
}
