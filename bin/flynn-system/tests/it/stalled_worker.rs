//! A stalled worker.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use crate::backend::Backend;
use crate::rig::{Router, connect, only_supervises, until};

/// A tracer that stalls one thread at its next poll for events, as a bug or a bad disk would.
struct Tracer(Child);

impl Drop for Tracer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Tracer {
    fn stall(thread: u32) -> Self {
        let waits = "epoll_wait,epoll_pwait,epoll_pwait2";
        let tracer = Command::new("strace")
            .args(["-p", &thread.to_string(), "-e", &format!("trace={waits}")])
            .args(["-e", &format!("inject={waits}:delay_enter=600s")])
            .stderr(Stdio::null())
            .spawn();
        Self(tracer.expect("strace is installed"))
    }
}

/// Returns a worker's thread id once it has started.
fn thread(pid: u32, name: &str) -> Option<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the program runs").flatten();
    let mut named = threads
        .filter(|thread| std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|comm| comm.trim() == name));
    named.next()?.file_name().to_str()?.parse().ok()
}

#[test]
fn a_stalled_worker_is_replaced_and_queued_clients_are_served() {
    let backend = Backend::start("backend 1");
    let router = Router::start(&[&backend], &["--stall-seconds", "1", "--drain-seconds", "2"]);
    let worker = until("the worker runs", || thread(router.program.pid(), "router-1"));
    let tracer = Tracer::stall(worker);
    until("the thread stands still", || {
        let status = std::fs::read_to_string(format!("/proc/{worker}/status"));
        status.ok()?.contains("State:\tt").then_some(())
    });
    // Some of them wait in the stalled worker's accept queue.
    let clients: Vec<_> = (0..40)
        .map(|_| {
            let mut client = connect(router.http);
            client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").expect("sent");
            client
        })
        .collect();
    until("it is noticed", || (router.logged("worker stalled") > 0).then_some(()));
    for mut client in clients {
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap_or_else(|err| panic!("{err}; {}", router.log()));
        assert!(response.ends_with("backend 1"), "{response}; {}", router.log());
    }
    until("the worker is given up", || (router.logged("a worker did not exit") > 0).then_some(()));
    // A traced thread cannot exit until its tracer does.
    drop(tracer);
    until("the process only supervises", || only_supervises(router.program.pid()).then_some(()));
    assert!(router.log().contains("last it"), "{}", router.log());
}
