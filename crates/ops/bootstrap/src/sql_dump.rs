//! Reads the rows of tables in the output of `pg_dumpall`, without a database server.
//!
//! The fuzz target `sql_dump` includes this file, so it must not use the rest of the crate.

use std::collections::BTreeMap;
use std::io::{self, BufRead};

use serde_json::Value;

const END_OF_TABLE: &[u8] = br"\.";
const NULL: &str = r"\N";

/// The remaining lines of a dump.
pub(crate) struct SqlDump<R>(io::Split<R>);

/// The fields of a row by column, in the text format of `COPY`.
pub(crate) struct Row<'a>(BTreeMap<&'a str, &'a str>);

impl<R: BufRead> SqlDump<R> {
    pub(crate) fn new(dump: R) -> Self {
        Self(dump.split(b'\n'))
    }

    /// Visits the rows of the next table of this name. Apps may have such tables too, but without `column`.
    pub(crate) fn for_each_row(
        &mut self,
        table: &str,
        column: &str,
        mut visit: impl FnMut(&Row<'_>),
    ) -> io::Result<()> {
        let prefixes = [format!("COPY public.{table} ("), format!("COPY {table} (")];
        let mut columns = Vec::<String>::new();
        while !columns.iter().any(|name| name == column) {
            let Some(line) = self.0.next().transpose()? else { return Ok(()) };
            let header = prefixes.iter().find_map(|prefix| line.strip_prefix(prefix.as_bytes())).unwrap_or_default();
            columns = String::from_utf8_lossy(header).split([',', ')']).map(|name| name.trim().to_owned()).collect();
        }

        while let Some(line) = self.0.next().transpose()?.filter(|line| line != END_OF_TABLE) {
            let line = String::from_utf8_lossy(&line);
            visit(&Row(columns.iter().map(String::as_str).zip(line.split('\t')).collect()));
        }
        Ok(())
    }
}

impl Row<'_> {
    pub(crate) fn is_null(&self, column: &str) -> bool {
        self.0.get(column) == Some(&NULL)
    }

    /// Returns the value of a `jsonb` column, and `null` for any other text.
    pub(crate) fn json(&self, column: &str) -> Value {
        // A dump doubles each backslash, and JSON has no other character that it would escape.
        let text = self.0.get(column).unwrap_or(&"").replace(r"\\", r"\");
        serde_json::from_str(&text).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    fn table(columns: &str, rows: &[(Value, bool)]) -> String {
        let line = |(meta, is_null): &(Value, bool)| {
            format!("{}\t{}\n", meta.to_string().replace('\\', r"\\"), if *is_null { NULL } else { "2027-01-01" })
        };
        format!("COPY public.releases ({columns}) FROM stdin;\n{}\\.\n\n", rows.iter().map(line).collect::<String>())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_metadata_is_read_back_and_an_apps_table_of_the_same_name_is_skipped(
            rows in prop::collection::vec((r#"[\\\t\n\r".Né😀]{0,8}"#, any::<bool>()), 0..5),
        ) {
            let rows: Vec<_> = rows.into_iter().map(|(text, is_null)| (json!({ &text: text }), is_null)).collect();
            let other = table("title, deleted_at", &[(json!("an app's row"), true)]);
            let dump = [other.clone(), table("meta, deleted_at", &rows), other].concat();

            let mut found = Vec::new();
            let visit = |row: &Row<'_>| found.push((row.json("meta"), row.is_null("deleted_at")));
            SqlDump::new(dump.as_bytes()).for_each_row("releases", "meta", visit).unwrap();
            prop_assert_eq!(found, rows);
        }
    }
}
