//! A standalone supervisor for tests and examples, equivalent to `flynn-host supervise`.
//!
//! Usage: `supervise <run directory>`

fn main() {
    let run_dir = std::env::args_os().next_back().unwrap_or_default();
    std::process::exit(flynn_container::supervise(run_dir.as_ref()));
}
