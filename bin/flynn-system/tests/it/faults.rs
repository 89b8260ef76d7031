//! No request fails while a healthy backend exists, through changes to backends, routes, certificates and the router.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::backend::Backend;
use crate::certificate::Certificate;
use crate::handover::{is_thorough, repeat, serve_more};
use crate::load::{Load, Plan};
use crate::rig::{Router, routes_to, until, write_routes};

/// The log message of a router that was replaced.
const REPLACED: &str = "another process takes the connections";

/// Maximum request rates. A slower machine serves fewer requests, which the test reports.
fn plan() -> Plan {
    match is_thorough() {
        true => Plan { keep_alive: 1300, handshakes: 200, http2: 500, websockets: 0 },
        false => Plan { keep_alive: 220, handshakes: 20, http2: 80, websockets: 0 },
    }
}

/// Number of events in the scenario.
const EVENTS: u32 = 13;

/// A minute for all events at 100 repetitions, and ten seconds at least.
fn after_each() -> Duration {
    (Duration::from_secs(60) * repeat() / 100).max(Duration::from_secs(10)) / EVENTS
}

/// Runs the load for the duration of one event. Some requests must complete, however slow the machine is.
fn run_load(load: &Load) {
    let start = Instant::now();
    serve_more(load, 50);
    std::thread::sleep(after_each().saturating_sub(start.elapsed()));

    // The router retries a request twice. On a busy machine, one request could otherwise meet the faults of three events.
    load.wait_for_earlier_requests();
}

/// Changes other routes and their certificates ten times per second until stopped.
fn change_other_routes(file: &Path, served: &Mutex<Vec<String>>, stop: &AtomicBool) {
    let certificates = [Certificate::new("other.example.com"), Certificate::new("other.example.com")];
    let mut round = 0;
    while !stop.load(Ordering::Relaxed) {
        round += 1;
        let certificate = &certificates[round % 2];
        let mut others: Vec<_> = (0..round % 5)
            .map(|number| serde_json::json!({"domain": format!("{number}.example.com"), "service": "nobody"}))
            .collect();
        others.push(serde_json::json!({"domain": "other.example.com", "service": "s",
            "certificate": {"cert": certificate.chain, "key": certificate.key}}));
        let addresses = served.lock().expect("no panic").clone();
        write_routes(file, &routes_to(&addresses, &others));
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "the rate is a result")]
fn no_request_fails_where_a_healthy_backend_is() {
    let mut backends: Vec<Backend> = (1..=4).map(|number| Backend::start(&format!("backend {number}"))).collect();
    let folder = tempfile::tempdir().expect("a folder");
    let point = folder.path().join("handover").to_string_lossy().into_owned();
    let mut router =
        Router::start(&backends.iter().collect::<Vec<_>>(), &["--backend-silence-seconds", "1", "--handover", &point]);
    let address = |backend: &Backend| backend.address().to_string();
    let served = Mutex::new(backends.iter().map(address).collect::<Vec<_>>());
    let stop = AtomicBool::new(false);
    let file = router.routes_file();
    // This test leaves out WebSockets, which close with their backends.
    let load = Load::start(&router, plan());
    let start = Instant::now();
    // Lives until the load has ended.
    let mut upgraded = None;
    std::thread::scope(|scope| {
        scope.spawn(|| change_other_routes(&file, &served, &stop));
        let happened = catch_unwind(AssertUnwindSafe(|| {
            run_load(&load);
            // Added.
            backends.push(Backend::start("backend 5"));
            served.lock().expect("no panic").push(address(&backends[4]));
            run_load(&load);
            // Drained: removed from the list, then stopped once idle.
            served.lock().expect("no panic").remove(0);
            run_load(&load);
            backends[0].signal(Signal::TERM);
            run_load(&load);
            // Killed, while the list still has it.
            backends[1].signal(Signal::KILL);
            run_load(&load);
            // Stopped: it still accepts connections but never responds.
            backends[2].signal(Signal::STOP);
            until("it is noticed", || (router.logged("backend hangs") > 0).then_some(()));
            run_load(&load);
            backends[2].signal(Signal::CONT);
            until("it is taken back", || (router.logged("backend answers again") > 0).then_some(()));
            run_load(&load);
            backends[3].set_mode("slow");
            run_load(&load);
            backends[3].set_mode("garbage");
            run_load(&load);
            backends[3].signal(Signal::KILL);
            run_load(&load);
            // The router restarts.
            for _ in 0..2 {
                router.replace();
                run_load(&load);
            }
            // Upgraded as in a deployment: the successor starts separately, then the old process is stopped.
            let before = router.logged(REPLACED);
            upgraded = Some(router.again());
            until("the next router serves", || (router.logged(REPLACED) > before).then_some(()));
            router.program.signal(Signal::TERM);
            assert_eq!(router.program.wait(), 0, "{}", router.log());
            run_load(&load);
        }));
        stop.store(true, Ordering::Relaxed);
        if let Err(panic) = happened {
            resume_unwind(panic);
        }
    });
    let seconds = start.elapsed().as_secs_f64();
    let outcome = load.stop();
    assert_eq!(outcome.failures, [""; 0], "{:?} were answered; {}", outcome.answered, router.log());
    let offered = plan().keep_alive + plan().handshakes + plan().http2;
    let answered: usize = outcome.answered.iter().sum();
    eprintln!("{offered} requests per second at most: {answered} in {seconds:.0} s, and none failed");
}

#[test]
fn a_request_that_only_a_hanging_backend_could_answer_waits_for_it() {
    let backend = Backend::start("backend 1");
    let router = Router::start(&[&backend], &["--backend-silence-seconds", "1"]);
    let load = Load::start(&router, Plan { keep_alive: 20, handshakes: 0, http2: 0, websockets: 0 });
    serve_more(&load, 20);
    backend.signal(Signal::STOP);
    until("it is noticed", || (router.logged("backend hangs") > 0).then_some(()));
    backend.signal(Signal::CONT);
    serve_more(&load, 20);
    let outcome = load.stop();
    assert_eq!(outcome.failures, [""; 0], "{:?} were answered; {}", outcome.answered, router.log());
}
