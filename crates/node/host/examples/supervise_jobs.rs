//! The supervisor of the tests' containers, equivalent to `flynn-host supervise`.

fn main() {
    let run_dir = std::env::args_os().next_back().unwrap_or_default();
    std::process::exit(flynn_container::supervise(run_dir.as_ref()));
}
