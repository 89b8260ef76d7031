//! Durations, sizes and signals as people write them.

use flynn_types::resource::{ResourceType, parse_value};

/// In the order of their numbers on Linux, from 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU \
    URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// Parses `SIGINT`, `INT`, `2` or `SIGRTMIN+3`.
pub fn signal(text: &str) -> Option<i32> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let number = match SIGNALS.split(' ').zip(1..).find(|(known, _)| *known == name) {
        Some((_, number)) => number,
        None if name.starts_with("RTMIN+") => SIGRTMIN.checked_add(name["RTMIN+".len()..].parse().ok()?)?,
        None => name.parse().ok()?,
    };
    (1..=SIGRTMAX).contains(&number).then_some(number)
}

/// Parses `512m`, `1GB` or `1GiB`.
pub fn bytes(text: &str) -> Option<i64> {
    parse_value(ResourceType::Memory, &text.replace('i', "")).ok()
}

/// Parses a duration such as `1m30s`, and rounds it up to whole seconds. One of more than 18 hours counts as that long.
pub(crate) fn seconds(mut text: &str) -> Option<u16> {
    let mut total = 0.0;
    while !text.is_empty() && text != "0" {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        let (unit, rest) = rest.split_at(rest.find(|letter: char| !letter.is_alphabetic()).unwrap_or(rest.len()));
        let factor = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86400.0,
            _ => return None,
        };
        total += number.parse::<f64>().ok().filter(|number| *number >= 0.0)? * factor;
        text = rest;
    }
    Some(f64::ceil(total) as u16)
}
