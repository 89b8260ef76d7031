//! Reads from a dump how many rows each table had in its snapshot. Pure.
//!
//! PostgreSQL's dump starts with the counts. MariaDB cannot share a snapshot, but its dump has one line for each row.

use std::collections::BTreeMap;

use flynn_types::backup::DumpHeader;

const MAX_HEADER_BYTES: usize = 64 << 20;
/// Enough for the name of a table.
const MAX_LINE_BYTES: usize = 300;

#[derive(Default)]
pub struct RowCounter {
    rows: BTreeMap<String, u64>,
    /// The start of the present line.
    line: Vec<u8>,
    is_sql: bool,
    table: Option<String>,
    /// The rest of the dump says nothing more.
    pub is_done: bool,
}

impl RowCounter {
    /// Keys of Redis and documents of MongoDB expire, so neither has counts.
    pub fn of(provider: &str) -> Self {
        Self { is_sql: provider == "mysql", is_done: !["postgres", "mysql"].contains(&provider), ..Self::default() }
    }

    pub fn feed(&mut self, mut bytes: &[u8]) {
        let limit = if self.is_sql { MAX_LINE_BYTES } else { MAX_HEADER_BYTES };
        while !self.is_done && !bytes.is_empty() {
            let end = memchr::memchr(b'\n', bytes);
            let (part, rest) = bytes.split_at(end.map_or(bytes.len(), |end| end + 1));
            self.line.extend_from_slice(&part[..part.len().min(limit - self.line.len())]);
            if end.is_some() {
                self.end_line();
                self.line.clear();
            }
            bytes = rest;
        }
    }

    fn end_line(&mut self) {
        if !self.is_sql {
            self.rows = serde_json::from_slice::<DumpHeader>(&self.line).unwrap_or_default().rows;
            self.is_done = true;
        } else if let Some(name) = self.line.strip_prefix(b"-- Dumping data for table ") {
            self.table = Some(String::from_utf8_lossy(name).trim().to_owned());
        } else if self.line.starts_with(b"UNLOCK TABLES") {
            self.table = None;
        } else if let Some(table) = &self.table {
            *self.rows.entry(table.clone()).or_default() += u64::from(self.line.starts_with(b"("));
        }
    }

    /// Whether the dump has counted no table.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn total(&self) -> u64 {
        self.rows.values().sum()
    }

    pub fn difference(&self, restored: &Self) -> Option<String> {
        difference(&self.rows, &restored.rows)
    }
}

/// Describes the first table that has come back with another number of rows.
pub fn difference(saved: &BTreeMap<String, u64>, restored: &BTreeMap<String, u64>) -> Option<String> {
    // PostgreSQL counts no rows in a table that was truncated or rewritten just after a short dump had read it.
    let differs = |table: &str, rows: u64| restored.get(table).is_none_or(|found| *found != rows && rows != 0);
    let (table, rows) = saved.iter().find(|(table, rows)| differs(table, **rows))?;
    Some(match restored.get(table) {
        Some(found) => format!("the table {table} had {rows} rows, but {found} came back"),
        None => format!("the table {table} did not come back"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(provider: &str, dump: &str, chunk_bytes: usize) -> RowCounter {
        let mut counter = RowCounter::of(provider);
        dump.as_bytes().chunks(chunk_bytes).for_each(|chunk| counter.feed(chunk));
        counter
    }

    #[test]
    fn a_table_that_was_truncated_after_its_dump_may_have_rows_but_must_come_back() {
        let rows = |count| BTreeMap::from([("cache".to_owned(), count)]);
        assert_eq!(difference(&rows(0), &rows(10)), None);
        assert!(difference(&rows(0), &BTreeMap::new()).is_some() && difference(&rows(5), &rows(10)).is_some());
    }

    #[test]
    fn a_lost_row_is_noticed_wherever_the_chunks_end() {
        let sql = "-- Dumping data for table `t`\nINSERT INTO `t` VALUES\n(1),\n(2);\nUNLOCK TABLES;\n(a routine)\n";
        let header = "{\"rows\": {\"t\": 2}}\nPGDMP\n";
        for (provider, whole, part) in
            [("mysql", sql, sql.replace("(1),\n", "")), ("postgres", header, header.replace('2', "1"))]
        {
            for chunk_bytes in 1..whole.len() {
                let saved = count(provider, whole, chunk_bytes);
                assert_eq!(saved.difference(&count(provider, whole, 999)), None);
                assert!(
                    saved.difference(&count(provider, &part, 999)).unwrap().ends_with("had 2 rows, but 1 came back")
                );
            }
        }
    }
}
