//! Hosts encrypt what they send each other, refuse strangers, and let in the hosts that an operator names.

use flynn_harness::{Cluster, ClusterOptions, Host, wait_until};
use flynn_scenarios::{
    CHANGE_TIMEOUT, Node, SETTLE_TIMEOUT, check_numbered, cluster, shell, wait_until_formed, wait_until_networked,
};
use flynn_types::host::ActiveJob;

use crate::users_push_code::assert_contains;

/// Counts the packets of WireGuard between hosts, and lists all others except for requests to join. Fragments count as
/// others, and so do packets for containers that go to the hosts' default gateway.
const COUNTERS: &str = "nft -f - <<END
add table bridge tap
delete table bridge tap
table bridge tap {
    counter encrypted {}
    set clear { typeof ip saddr . ip protocol . ip frag-off . ip length; flags dynamic; counter; }
    chain prerouting {
        type filter hook prerouting priority 1;
        udp dport 5002 @th,64,8 1-4 counter name encrypted accept
        tcp sport 1112 accept
        tcp dport 1112 accept
        ip protocol { tcp, udp } add @clear { ip saddr . ip protocol . ip frag-off . ip length }
    }
}
END";

fn encrypted_bytes(cluster: &Cluster) -> u64 {
    let listing = cluster.run_at_hub("nft list counter bridge tap encrypted").unwrap();
    listing.split_whitespace().skip_while(|word| *word != "bytes").nth(1).unwrap().parse().unwrap()
}

/// Returns `wireguard`, `tun` or `vxlan`.
fn overlay_kind(host: Host<'_>) -> String {
    let link = host.output(["ip", "-json", "-details", "link", "show", "flannel.1"]).unwrap_or_default();
    let link: serde_json::Value = serde_json::from_str(&link).unwrap_or_default();
    link[0]["linkinfo"]["info_kind"].as_str().unwrap_or_default().to_owned()
}

/// Starts a web server whose page has 2 MB.
pub(crate) fn serve_file(host: Host<'_>) -> ActiveJob {
    let script =
        "mkdir /www; seq 300000 >/www/index.html; httpd -p 8080 -h /www; md5sum </www/index.html; sleep 100000";
    let job = Node::of(host).run(&shell(host, script)).unwrap();
    Node::of(host).wait_for_line(&job.job.id, "the checksum", |line| !line.is_empty()).unwrap();
    job
}

pub(crate) fn a_job_fetches_the_file(client: Host<'_>, server: &ActiveJob) {
    let fetch = format!("timeout 200 wget -q -O - http://{}:8080/ | md5sum; seq 300000 | md5sum", server.internal_ip);
    let (_, output) = Node::of(client).run_to_end(&shell(client, &fetch)).unwrap();
    assert_eq!(output.stdout[0], output.stdout[1], "{:?}", output.stderr);
}

/// `script/test-vm` runs this with the kernel's WireGuard on both hosts, and then with user space on one.
#[test]
fn two_hosts_send_each_other_nothing_in_the_clear() {
    let cluster = Cluster::up(ClusterOptions { hosts: 2, ..ClusterOptions::default() }).unwrap();
    let timeout = flynn_test_support::timeout::seconds(30);
    wait_until_networked(&cluster, timeout).unwrap();
    let (first, second) = (cluster.host(0), cluster.host(1));
    let has_wireguard = first.output(["sh", "-c", "ip link add probe type wireguard && ip link del probe"]).is_ok();
    assert!(has_wireguard || std::env::var_os("FLYNN_TEST_WIREGUARD").is_none());
    assert_eq!([first, second].map(overlay_kind), [if has_wireguard { "wireguard" } else { "tun" }; 2]);
    cluster.run_at_hub(COUNTERS).unwrap();
    let server = serve_file(first);
    a_job_fetches_the_file(second, &server);
    assert!(!second.output(["flynn-host", "log", &server.job.id]).unwrap().is_empty());
    assert!(encrypted_bytes(&cluster) > 1_900_000);

    // The tunnel needs no daemon.
    let is_guarded = || first.output(["sh", "-c", "nft list set ip flynn_public subnets | grep elements"]);
    wait_until(timeout, "the firewall knows the other host", is_guarded).unwrap();
    first.kill_daemon().unwrap();
    a_job_fetches_the_file(second, &server);
    // A daemon keeps a device of user space that it finds.
    first.output(["sh", "-c", "ip link del flannel.1 && ip tuntap add flannel.1 mode tun"]).unwrap();
    let other_gateway = Node::of(second).status().unwrap().network.unwrap().subnet.replace("/24", ":1111");
    assert!(first.output(["curl", "-sm", "1", &other_gateway]).is_err());
    first.start_daemon().unwrap();
    a_job_fetches_the_file(second, &server);
    assert_eq!(overlay_kind(first), "tun");

    let process = first.output(["sh", "-c", "ps -eo pid,args | awk '$3 == \"tunnel\" { print $1 }'"]).unwrap();
    let damage = format!("kill -9 {}; ip rule del priority 1111; ip route flush table 111", process.trim());
    first.output(["sh", "-ec", &damage]).unwrap();
    a_job_fetches_the_file(second, &server);
    wait_until_networked(&cluster, timeout).unwrap();
    let clear = cluster.run_at_hub("nft list set bridge tap clear").unwrap();
    assert!(!clear.contains("elements"), "{clear}");
    cluster.down().unwrap();
}

#[test]
fn an_operator_decides_who_uses_the_ports_and_who_joins() {
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    monitoring_needs_to_be_allowed(&cluster);
    a_host_from_another_network_needs_a_token(&cluster);
    cluster.down().unwrap();
}

fn monitoring_needs_to_be_allowed(cluster: &Cluster) {
    let host = cluster.host(0);
    let wait_for = |expected: &str| {
        let urls =
            ["1111/services", "1113/host/status", "5002/ping"].map(|path| format!("http://{}:{path}", host.ip()));
        let script =
            format!("for url in {}; do curl -so /dev/null -m 5 -w '%{{http_code}} ' $url; done; true", urls.join(" "));
        let check = || cluster.run_at_hub(&script).map(|seen| if seen.trim() == expected { Ok(()) } else { Err(seen) });
        wait_until(SETTLE_TIMEOUT, &format!("a neighbour gets {expected}"), || check().unwrap()).unwrap();
    };
    wait_for("403 000 000");
    host.output(["flynn-host", "allow", "10.99.0.1"]).unwrap();
    wait_for("200 200 200");
    host.output(["flynn-host", "allow", "--remove", "10.99.0.1"]).unwrap();
    wait_for("403 000 000");
    // The daemon refuses by itself while its rules are gone.
    host.freeze().unwrap();
    host.output(["nft", "delete table ip flynn_public"]).unwrap();
    let request = format!("curl -so /dev/null -m 30 -w '%{{http_code}}' http://{}:1113/host/jobs", host.ip());
    std::thread::scope(|scope| {
        let status = scope.spawn(|| cluster.run_at_hub(&request).unwrap());
        let connected =
            || Some(host.output(["ss", "-Htn", "dst", "10.99.0.1"]).unwrap()).filter(|it| it.contains("ESTAB"));
        wait_until(SETTLE_TIMEOUT, "the neighbour has connected", || connected().ok_or("not yet")).unwrap();
        host.thaw().unwrap();
        assert_eq!(status.join().unwrap(), "403");
    });
    wait_for("403 000 000");
}

fn a_host_from_another_network_needs_a_token(cluster: &Cluster) {
    let (member, newcomer) = (cluster.host(1), cluster.host(2));
    let run = |line: &str| member.output(["sh", "-ec", line]);
    let listed = || run("flynn-host allow-join").ok().filter(|list| list == "10.99.0.0/24\n").ok_or("not yet");
    wait_until(SETTLE_TIMEOUT, "the first host's subnet is listed", listed).unwrap();
    assert_contains(&format!("{:#}", run("flynn-host allow-join 0.0.0.0/0").unwrap_err()), &["is not private"]);
    assert_eq!(
        run("flynn-host allow-join 192.168.7.0/24; flynn-host allow-join --remove 10.99.0.0/24")
            .unwrap()
            .lines()
            .last(),
        Some("192.168.7.0/24")
    );
    wait_until(SETTLE_TIMEOUT, "all hosts have the new list, and no invitation is left", || {
        let saved = cluster.hosts().map(|host| std::fs::read_to_string(host.dir().join("state/members.json")).unwrap());
        let rules: Vec<_> =
            saved.map(|text| serde_json::from_str::<serde_json::Value>(&text).unwrap()["rules"].to_string()).collect();
        if rules.iter().any(|rules| rules.contains("10.99.0.")) { Err(rules) } else { Ok(()) }
    })
    .unwrap();

    // A reinstalled server has the address of a member, but that counts for nothing.
    newcomer.kill().unwrap();
    std::fs::remove_dir_all(newcomer.dir().join("state")).unwrap();
    newcomer.start().unwrap();
    wait_until(SETTLE_TIMEOUT, "the new host's log says what to do", || {
        let log = std::fs::read_to_string(newcomer.dir().join("log/flynn-host.log")).unwrap();
        if log.contains("may not join by itself: on a member, type flynn-host join-token") { Ok(()) } else { Err("no") }
    })
    .unwrap();
    assert!(!newcomer.dir().join("state/cluster-secret.json").exists());

    let token = run("flynn-host join-token").unwrap();
    newcomer.output(["flynn-host", "init", "--join-token", token.trim()]).unwrap();
    newcomer.restart_daemon().unwrap();
    wait_until_networked(cluster, CHANGE_TIMEOUT).unwrap();
    wait_until_formed(cluster, 3, CHANGE_TIMEOUT).unwrap();
    assert!(!format!("{:?}", Node::of(newcomer).status().unwrap()).contains(token.trim()));
}

#[test]
fn a_cluster_without_a_secret_switches_to_encryption_and_keeps_its_connections() {
    let cluster = Cluster::up(ClusterOptions { hosts: 3, start_daemons: false, ..ClusterOptions::default() }).unwrap();
    let configure = |host: Host<'_>, args: &str| {
        host.output(["sh", "-c", &format!("echo '{{\"args\": [{args}]}}' >/etc/flynn/host.json")]).unwrap()
    };
    cluster.hosts().for_each(|host| drop(configure(host, r#""--no-encryption""#)));
    cluster.start_daemons().unwrap();
    wait_until_networked(&cluster, SETTLE_TIMEOUT).unwrap();
    wait_until_formed(&cluster, 3, SETTLE_TIMEOUT).unwrap();
    let (sender, receiver) = (Node::of(cluster.host(1)), Node::of(cluster.host(2)));
    // Each line fills several packets.
    let lines = "i=0; while :; do i=$((i+1)); printf \"line $i %03000d\\n\" 0; sleep 0.1; done";
    let source = sender
        .run(&shell(sender.host, &format!("cat >/lines <<'END'\n{lines}\nEND\nnc -l -p 7000 -e sh /lines")))
        .unwrap();
    let read = "while read -r word number rest; do echo $word $number >&9; done";
    let script = format!("exec 9>&1; until nc {} 7000 -e sh -c '{read}'; do sleep 0.1; done", source.internal_ip);
    let sink = receiver.run(&shell(receiver.host, &script)).unwrap();
    receiver.wait_for_line(&sink.job.id, "a line", |line| line == "line 3").unwrap();

    let warns =
        || cluster.host(0).output(["sh", "-c", "flynn-host status; true"]).unwrap().contains("is not encrypted");
    assert!(warns());
    let monitor = format!("curl -sf -m 5 http://{}:1113/host/status", cluster.host(0).ip());
    for host in cluster.hosts() {
        assert_eq!(cluster.hosts().map(overlay_kind).collect::<Vec<_>>(), ["vxlan"; 3]);
        cluster.run_at_hub(&monitor).unwrap();
        let callers = format!("http://{}:1113/host/outside-callers", cluster.host(0).ip());
        assert_eq!(host.output(["curl", "-sf", &callers]).unwrap(), r#"["10.99.0.1"]"#);
        configure(host, "");
        host.restart_daemon().unwrap();
    }
    wait_until(CHANGE_TIMEOUT, "all hosts have a tunnel", || {
        let kinds: Vec<_> = cluster.hosts().map(overlay_kind).collect();
        if kinds.iter().all(|kind| ["tun", "wireguard"].contains(&kind.as_str())) { Ok(()) } else { Err(kinds) }
    })
    .unwrap();
    wait_until_formed(&cluster, 3, SETTLE_TIMEOUT).unwrap();
    assert!(cluster.run_at_hub(&monitor).is_err());
    wait_until(SETTLE_TIMEOUT, "the status has no warning", || if warns() { Err("it has") } else { Ok(()) }).unwrap();

    let later = format!("line {}", receiver.output(&sink.job.id).unwrap().stdout.len() + 10);
    receiver.wait_for_line(&sink.job.id, "further lines", |line| line == later).unwrap();
    check_numbered(&receiver.output(&sink.job.id).unwrap().stdout).unwrap();
    cluster.down().unwrap();
}
