//! Firewalls that let only those ports through between hosts that the production guide lists.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use flynn_harness::{ClusterOptions, Host};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};
use http::StatusCode;

/// What the guide allows from outside and between hosts; a host's own containers are not outside. What comes to other ports
/// is dropped, and the ports of new connections are noted.
pub(crate) const GUIDE: &str = "table inet guide {
    set refused { type inet_service; flags dynamic; size 1024; }
    chain input {
        type filter hook input priority filter + 10; policy drop;
        iif lo accept
        iifname flynnbr0 accept
        ct state established,related accept
        tcp dport { 80, 443 } accept
        tcp dport { 53, 1111, 1113, 5002, 3000-3500, 49152-65535 } accept
        udp dport { 53, 5002 } accept
        tcp flags & (syn | ack) == syn add @refused { tcp dport }
    }
}";

/// TCP ports at which others asked the host in vain.
fn refused(host: &Host<'_>) -> String {
    let set = host.output(["nft", "list", "set", "inet", "guide", "refused"]).unwrap();
    let elements = set.split_once("elements = { ").and_then(|(_, rest)| rest.split_once(" }"));
    elements.map_or_else(String::new, |(ports, _)| ports.to_owned())
}

/// A web server whose page `/cgi-bin/slow?N` takes N seconds between its beginning and its end, and that leaves at once when it
/// is told to end.
fn slow_server(text: &str) -> String {
    format!(
        "mkdir -p /www/cgi-bin && cd /www/cgi-bin && \
         printf 'Content-Type: text/plain\\r\\n\\r\\nbegun, ' > head && \
         printf '#!/bin/sh\\ncat head; sleep $QUERY_STRING; echo {text}\\n' > slow && chmod +x slow && \
         echo {text} > /www/index.html && trap 'kill -9 -1' TERM && {{ httpd -f -p 8080 -h /www & wait; }}"
    )
}

/// Makes slow requests through all routers while `work` is done; returns how many were answered, and what became of the others.
fn under_slow_requests(platform: &Platform, work: impl FnOnce()) -> (usize, Vec<String>) {
    let (ended, answers) = (&AtomicBool::new(false), &Mutex::new((0, Vec::new())));
    std::thread::scope(|scope| {
        for number in 0..4 * platform.cluster.len() {
            scope.spawn(move || {
                // Different times, so that the routers are done with a backend one after the other.
                for seconds in [1, 7, 2, 4].iter().cycle().skip(number) {
                    if ended.load(Ordering::Relaxed) {
                        return;
                    }
                    let path = format!("/cgi-bin/slow?{seconds}");
                    let answer = platform.get_by(number % platform.cluster.len(), "shop", &path);
                    let mut answers = answers.lock().unwrap();
                    match answer {
                        Ok(answer)
                            if answer.status == StatusCode::OK && answer.text().starts_with("begun, release") =>
                        {
                            answers.0 += 1;
                        }
                        other => answers.1.push(format!("{other:?}")),
                    }
                }
            });
        }
        work();
        ended.store(true, Ordering::Relaxed);
    });
    std::mem::take(&mut answers.lock().unwrap())
}

#[test]
fn deployments_cut_no_slow_request_behind_the_guides_firewall() {
    let platform = Platform::hosts(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    for host in platform.cluster.hosts() {
        host.output(["nft", GUIDE]).unwrap();
    }
    platform.bootstrap().unwrap();
    platform.wait_healthy(CHANGE_TIMEOUT).unwrap();
    for host in platform.cluster.hosts() {
        // Bootstrap and the status page ask all routers at once, and are content with the one that answers.
        let refused = refused(&host);
        assert!(["", "5000"].contains(&refused.as_str()), "{} was asked at other ports: {refused}", host.id());
        host.output(["nft", "flush", "set", "inet", "guide", "refused"]).unwrap();
    }
    let app = platform.create_app("shop").unwrap();
    let first = platform.release(&app, &slow_server("release 0")).unwrap();
    platform.set_release(&app, &first).unwrap();
    platform.scale(&app, &first, "web", 3).unwrap();
    platform.wait_answer("shop", "release 0", CHANGE_TIMEOUT).unwrap();
    let (answered, cut) = under_slow_requests(&platform, || {
        for number in 1..=2 {
            let next = platform.release(&app, &slow_server(&format!("release {number}"))).unwrap();
            let deployment = platform.begin_deploy(&app, &next).unwrap();
            assert_eq!(platform.wait_deployed(&deployment, CHANGE_TIMEOUT).unwrap(), "complete");
        }
    });
    assert!(answered > 20 && cut.is_empty(), "{answered} answered, cut: {cut:#?}");
    for host in platform.cluster.hosts() {
        assert_eq!(refused(&host), "", "{} was asked at a port that the guide does not list", host.id());
    }
    platform.cluster.down().unwrap();
}
