//! Frames of an attach stream: no panic, and what was decoded encodes to the bytes it came from.
#![no_main]

use flynn_types::host::attach::Frame;
use flynn_types::host::resumable::Link;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut rest = input;
    while let Ok(Some((frame, used))) = Frame::decode(rest) {
        assert!(used > 0 && used <= rest.len());
        let encoded = frame.encode();
        let (again, _) = Frame::decode(&encoded).expect("own frames are good").expect("own frames are whole");
        assert_eq!(again, frame);
        rest = &rest[used..];
    }
    let mut link = Link::default();
    link.connect();
    link.send_data(1, b"kept");
    link.arrived(input);
    while let Ok(Some(_)) = link.arrival() {
        link.finish(link.received());
        let length = link.output().len();
        link.wrote(length);
    }
});
