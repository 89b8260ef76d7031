//! DNS packets: no panic, and the response fits the transport's size limit.
#![no_main]

libfuzzer_sys::fuzz_target!(|packet: &[u8]| flynn_dns::fuzz_query(packet));
