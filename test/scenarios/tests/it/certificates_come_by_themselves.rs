//! `flynn-host bootstrap --email`, with a real ACME server on the host's loopback interface.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_pebble::{Options, Pebble};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};

#[test]
fn an_email_address_gives_the_platform_and_later_apps_trusted_certificates() {
    let platform = Platform::hosts(ClusterOptions::default()).unwrap();
    let (host, dir) = (platform.cluster.host(0), platform.cluster.dir().to_owned());
    let started = host.in_network(|| {
        let pebble = Pebble::start(Options::new(8080, 443));
        std::fs::write(dir.join("issuer.pem"), pebble.issuer_root()).unwrap();
        pebble
    });
    let pebble = started.unwrap();
    // Pebble validates at the loopback address, and the router listens at the host's. This ends with the host.
    let relay = format!("setsid socat TCP-LISTEN:8080,bind=127.0.0.1,fork TCP:{}:80 >/dev/null 2>&1 &", host.ip());
    host.output(["sh", "-c", &relay]).unwrap();
    let mut bootstrap = platform.bootstrap_command().unwrap();
    bootstrap
        .args(["--email", "ops@example.com"])
        .env("ACME_DIRECTORY", pebble.directory().replace("localhost", "127.0.0.1"));
    let output = bootstrap.env("ACME_CA", std::fs::read_to_string(pebble.server_root()).unwrap()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
    let add_command = host.output(["flynn-host", "cli-add-command"]).unwrap();
    assert!(printed.trim_end().ends_with(add_command.trim()) && !add_command.contains(" -p "), "{printed}");

    // The user's machine trusts the authority, as it would trust Let's Encrypt.
    let succeeds = |line: &str| {
        let setup = format!("cd {}; export HOME=$PWD SSL_CERT_FILE=$PWD/issuer.pem; exec 2>&1", dir.display());
        let run = || host.exec(["sh", "-ec", &format!("{setup}; {line}")]).unwrap();
        let check = || match run() {
            output if output.status.success() => Ok(()),
            output => Err(String::from_utf8_lossy(&output.stdout).into_owned()),
        };
        wait_until(CHANGE_TIMEOUT, line, check).unwrap_or_else(|err| panic!("{err:#}\n{:#?}", pebble.log()));
    };
    succeeds(&add_command);
    succeeds("flynn create --remote '' shop");
    for name in ["shop", "git", "images", "status"] {
        let (ip, domain) = (host.ip(), Platform::domain(name));
        succeeds(&format!("curl --silent --show-error --cacert issuer.pem --connect-to ::{ip}: https://{domain}/"));
    }
    drop(pebble);
    platform.cluster.down().unwrap();
}
