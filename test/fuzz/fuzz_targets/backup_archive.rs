//! Archives of backups: no panic, and an archive that is accepted has ended each of its members.
#![no_main]

use flynn_archive::parts::{self, Event};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut is_in_member = false;
    let result = parts::read(bytes, |event| {
        match event {
            Event::Data(..) => is_in_member = true,
            Event::End(_) => is_in_member = false,
            Event::Note(_) => {}
        }
        Ok(())
    });
    assert!(result.is_err() || !is_in_member);
});
