//! The SQL dump in a backup: no panic, and no more rows than lines.
#![no_main]

#[path = "../../../crates/ops/bootstrap/src/sql_dump.rs"]
mod sql_dump;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut row_count = 0;
    let visit = |row: &sql_dump::Row<'_>| {
        assert!(!row.is_null("meta") || row.json("meta").is_null());
        row_count += 1;
    };
    sql_dump::SqlDump::new(bytes).for_each_row("releases", "meta", visit).unwrap();
    assert!(row_count < bytes.split(|byte| *byte == b'\n').count());
});
