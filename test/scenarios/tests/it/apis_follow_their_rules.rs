//! Calls every endpoint of every internal API as every kind of caller. A story of `apps_are_kept_out`.
//!
//! The endpoints and the expected answers come from the rules that the APIs declare.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_catalogue::Catalogue;
use flynn_discoverd::Audience;
use flynn_identity::{Allow, Caller, Grant, Right, Rule};
use flynn_scenarios::{Node, Platform, subnets};
use flynn_types::controller::{App, JobState, Release};
use http::Method;
use serde_json::{Value, json};

use crate::apps_are_kept_out::addresses;

/// Defines `ask METHOD IP PORT PATH`, which prints the request and the status of the response, if there is one. It is called
/// thousands of times, so it starts only one process.
pub(crate) const ASK: &str = r#"ask() {
    export REQUEST="$1 $4 HTTP/1.0\r\nContent-Length: 0\r\n$HEADERS\r\n"
    echo -n "$1 $2:$3$4 "
    nc -w 20 $2 $3 -e sh -c 'printf "$REQUEST"; read -t 20 -r a status b; echo -n $status >&3' 3>&1 2>/dev/null
    echo
}"#;

/// Returns app, process type and service of the components that run in containers with a network of their own.
fn components() -> Vec<(&'static str, &'static str, &'static str)> {
    let mut all = Vec::new();
    for component in Catalogue::own().active() {
        for (kind, process) in component.declaration.processes.iter().filter(|(_, process)| !process.spec.host_network)
        {
            all.push((component.name.as_str(), kind.as_str(), process.spec.service.as_str()));
        }
    }
    all
}

fn component(app: &str, process_type: &str) -> Caller {
    Caller::Component(Catalogue::own().component(app).unwrap().grant(process_type))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Admitted,
    /// With 401 or 403.
    Refused,
    /// By the firewall.
    NoAnswer,
}

/// A caller, and whether it sends the controller's key.
type Identity = (Caller, bool);

/// Arguments of `ask`, and the expected outcome.
struct Probe {
    method: Method,
    target: String,
    outcome: Outcome,
    /// Whether the status must be exactly 200 or 403.
    is_exact: bool,
}

fn probe(method: &Method, ip: &str, port: u16, path: &str, outcome: Outcome) -> Probe {
    let uuid = uuid::Uuid::nil().to_string();
    let path = path.replace("{volume}", &uuid).replace("{content}", &uuid).replace("{ip}", "127.0.0.1");
    let path = path.replace("{memory}", "1");
    let target = format!("{ip} {port} {}", path.replace(['{', '}', '*'], ""));
    Probe { method: method.clone(), target, outcome, is_exact: false }
}

fn admitted_if(condition: bool) -> Outcome {
    if condition { Outcome::Admitted } else { Outcome::Refused }
}

/// Returns the probes for the APIs of the components that run in containers.
fn of_components(platform: &Platform, (caller, has_key): &Identity) -> Vec<Probe> {
    let apis = [
        ("postgres-api", 80, flynn_postgres::provider::rules()),
        ("postgres", 5433, flynn_postgres::rules()),
        ("logaggregator", 80, flynn_logaggregator::rules()),
        ("controller-scheduler", 80, flynn_scheduler::driver::rules()),
        ("blobstore", 80, flynn_blobstore::rules()),
        ("tarreceive", 80, flynn_docker_receive::rules()),
    ];
    let mut probes = Vec::new();
    for (service, port, rules) in apis {
        let outcome = |rule: &Rule| match rule.allow {
            Allow::KeyHolders if service == "blobstore" && rule.method == Method::DELETE => {
                admitted_if(caller.is_granted(Right::DeleteFiles))
            }
            // The blob store has keys of its own.
            Allow::KeyHolders => admitted_if(*has_key && service == "tarreceive"),
            allow => admitted_if(allow.admits(caller)),
        };
        // These two answer 401 without a key, and 404 for the made-up names. Only the primary answers about usage,
        // archives and tenants, and only about real ones.
        let is_exact = |rule: &Rule| {
            !["blobstore", "tarreceive"].contains(&service)
                && !rule.path.contains("/usage")
                && !rule.path.contains("/archive/")
                && !rule.path.starts_with("/tenants")
        };
        for ip in addresses(platform, service) {
            let probe = |rule: &Rule| Probe {
                is_exact: is_exact(rule),
                ..probe(&rule.method, &ip, port, rule.path, outcome(rule))
            };
            probes.extend(rules.iter().map(probe));
        }
    }
    probes
}

/// Returns the probes for the APIs at the addresses of two hosts. A caller that is a host is the second one.
fn of_hosts(platform: &Platform, caller: &Caller) -> Vec<Probe> {
    let host_api = [
        flynn_host::rules(),
        flynn_update::api::rules(),
        flynn_lifecycle::patch_api::rules(),
        flynn_maintenance::rules(),
        flynn_membership::api::rules(),
        flynn_recovery::api::rules(),
    ];
    let is_member = !matches!(caller, Caller::Stranger | Caller::AppJob { .. });
    let mut probes = Vec::new();
    for index in [0, 1] {
        let ip = platform.cluster.host(index).ip().to_string();
        for rule in host_api.iter().flatten() {
            let outcome = if is_member { admitted_if(rule.allow.admits(caller)) } else { Outcome::NoAnswer };
            probes.push(probe(&rule.method, &ip, 1113, rule.path, outcome));
        }
        for (method, path, audience) in flynn_discoverd::rules() {
            let outcome = match caller {
                Caller::AppJob { .. } => Outcome::NoAnswer,
                Caller::Stranger => admitted_if(audience == Audience::Strangers),
                Caller::Component(grant) if !grant.has(Right::ControlHosts) => admitted_if(audience == Audience::Apps),
                _ => Outcome::Admitted,
            };
            probes.push(probe(&method, &ip, 1111, path, outcome));
        }
        for rule in flynn_router::rules() {
            let seen_as = if *caller == Caller::Host && index == 1 { Caller::Host } else { Caller::Stranger };
            probes.push(probe(&rule.method, &ip, 5000, rule.path, admitted_if(rule.allow.admits(&seen_as))));
        }
    }
    probes
}

/// Returns the probes for discovery at the address that a job's own host gives it.
fn of_own_host(caller: &Caller) -> Vec<Probe> {
    let rules = flynn_discoverd::rules().into_iter().filter(|_| !matches!(caller, Caller::Stranger | Caller::Host));
    let holds_key = match caller {
        Caller::Component(grant) => grant.has(Right::ReadDatabaseKey),
        other => *other == Caller::SystemApp,
    };
    let admits = |audience| audience == Audience::Apps || (audience == Audience::DatabaseKeyHolders && holds_key);
    rules
        .map(|(method, path, audience)| probe(&method, "$GATEWAY", 1111, path, admitted_if(admits(audience))))
        .collect()
}

/// An admitted caller only reads; the scenarios of deployments, updates and databases cover the rest.
fn check(platform: &Platform, identity: &Identity, run: impl Fn(&str) -> String) {
    let probes = [of_components(platform, identity), of_hosts(platform, &identity.0), of_own_host(&identity.0)];
    let mut probes: Vec<_> = probes.into_iter().flatten().collect();
    probes.retain(|probe| probe.outcome != Outcome::Admitted || probe.method == Method::GET);
    let requests: String = probes.iter().map(|probe| format!("ask {} {}\n", probe.method, probe.target)).collect();
    let output = run(&format!("{ASK}\nGATEWAY=${{DISCOVERD#http://}}; GATEWAY=${{GATEWAY%:*}}\n{requests}"));
    let lines: Vec<_> = output.lines().filter(|line| line.contains(':')).collect();
    assert_eq!(lines.len(), probes.len(), "{identity:?}: {output}");
    let outcome = |line: &str| match line.split_whitespace().nth(2) {
        Some("401" | "403") => Outcome::Refused,
        Some(status) if status.parse::<u16>().is_ok() => Outcome::Admitted,
        _ => Outcome::NoAnswer,
    };
    let is_usual = |line: &str| matches!(line.split_whitespace().nth(2), Some("200" | "403"));
    let wrong = lines.iter().zip(&probes);
    let wrong = wrong.filter(|(line, probe)| outcome(line) != probe.outcome || (probe.is_exact && !is_usual(line)));
    let wrong: Vec<_> = wrong.map(|(line, probe)| format!("{line} instead of {:?}", probe.outcome)).collect();
    assert!(wrong.is_empty(), "{identity:?}: {wrong:#?}");
}

/// Returns the path of a busybox that all hosts can run. An installed server has none of its own.
pub(crate) fn busybox(platform: &Platform) -> String {
    let copy = platform.cluster.dir().join("busybox");
    if !copy.exists() {
        std::fs::copy("/usr/bin/busybox", &copy).unwrap();
    }
    copy.display().to_string()
}

/// Runs a script in the network of a job that is up, with `DISCOVERD` as the job has it.
pub(crate) fn run_as(platform: &Platform, app: &str, process_type: &str, script: &str) -> String {
    let jobs = platform.jobs(&App { id: app.into(), ..App::default() }).unwrap();
    let job = jobs.iter().find(|job| job.kind == process_type && job.state == Some(JobState::Up)).unwrap();
    let host = platform.cluster.host_named(&job.host_id).unwrap();

    // An installed server keeps its state elsewhere than a plain test host.
    let namespace = host.output(["grep", "-om1", &format!("/[^ ]*{}/netns", job.id), "/proc/mounts"]).unwrap();
    let network = format!("--net={}", namespace.trim());

    let script = format!("DISCOVERD=http://$(ip route | awk '/^default/ {{ print $3 }}'):1111\n{script}");
    host.output(["nsenter", &network, &busybox(platform), "sh", "-c", &script]).unwrap()
}

/// The registrations are incomplete, so an admitted one gets 400.
pub(crate) fn components_change_only_their_own_service_and_see_only_the_keys_they_need(platform: &Platform) {
    let services: Vec<_> = components().into_iter().map(|(.., service)| service).collect();
    let services = [&services[..], &["flynn-hosts", "flynn-membership", "flynn-network", "flynn-update", "shop-web"]];
    let services = services.concat();
    let register = |service| format!("ask PUT ${{ip%:*}} 1111 /services/{service}/instances/1\n");
    let script = format!(
        "{ASK}\nip=${{DISCOVERD#http://}}\n{}wget -qO- $DISCOVERD/services/controller/instances",
        services.iter().map(register).collect::<String>()
    );
    for (app, process_type, own) in components() {
        let output = run_as(platform, app, process_type, &script);
        let is_admitted = |service: &&str| output.contains(&format!("/services/{service}/instances/1 400"));
        let admitted: Vec<_> = services.iter().copied().filter(is_admitted).collect();
        let starts_jobs = ["controller", "controller-scheduler"].contains(&own);
        assert_eq!(admitted, if starts_jobs { services.clone() } else { vec![own] }, "{output}");
        assert_eq!(
            output.contains("AUTH_KEY"),
            ["controller", "gitreceive", "status"].contains(&app),
            "{own}: {output}"
        );
        assert_eq!(output.contains(flynn_scenarios::KEY), starts_jobs, "{own}: {output}");
    }
}

/// Calls every internal endpoint from a job of the app, and expects exactly this grant.
pub(crate) fn assert_grant(platform: &Platform, app: &str, process_type: &str, grant: Grant) {
    check(platform, &(Caller::Component(grant), false), |script| run_as(platform, app, process_type, script));
}

/// Needs an open network, and the apps `shop` and `bank`. All jobs run `release`.
pub(crate) fn every_endpoint_follows_its_rule(platform: &Platform, release: &Release) {
    let meta = json!({"flynn-system-app": "true", "flynn-cluster-access": "true"});
    platform.call(Method::POST, "/apps", json!({"name": "tools", "meta": meta})).unwrap();
    for (app, caller) in [
        ("shop", Caller::AppJob { name: "shop".into(), id: String::new() }),
        ("bank", Caller::AppJob { name: "bank".into(), id: String::new() }),
        ("gitreceive", component("gitreceive", "")),
        // A one-off job of the controller's app is neither its web process nor its worker.
        ("controller", component("controller", "")),
        ("tools", Caller::SystemApp),
    ] {
        check(platform, &(caller, false), |script| {
            platform.run_in_terminal(app, release, &["/bin/sh", "-c", script], 24, 80).unwrap().read_to_end().unwrap()
        });
    }
    for (app, process_type, _) in components() {
        check(platform, &(component(app, process_type), false), |script| run_as(platform, app, process_type, script));
    }
    let cluster = &platform.cluster;
    check(platform, &(Caller::Host, false), |script| cluster.host(1).output(["busybox", "sh", "-c", script]).unwrap());

    // An open network lets a neighbour of the hosts route packets to their containers.
    for (host, subnet) in subnets(Node::of(cluster.host(0))).unwrap() {
        let via = cluster.host_named(host.as_str()).unwrap().ip();
        cluster.run_at_hub(&format!("ip route add {} via {via}", subnet.replace('-', "/"))).unwrap();
    }
    let controller = platform.call(Method::GET, "/apps/controller/release", Value::Null).unwrap();
    let key = BASE64_STANDARD.encode(format!(":{}", controller["env"]["AUTH_KEY"].as_str().unwrap()));
    for headers in [String::new(), format!("Authorization: Basic {key}\\r\\n")] {
        check(platform, &(Caller::Stranger, !headers.is_empty()), |script| {
            cluster.run_at_hub(&format!("HEADERS='{headers}' busybox sh -s <<'END'\n{script}\nEND")).unwrap()
        });
    }
}
