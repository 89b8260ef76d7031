//! Clusters behind TLS, as they are added, trusted and used by git.

use flynn_test_support::checkout;
use serde_json::json;

use crate::rig::{KEY, Rig};
use crate::tls_proxy::TlsProxy;

#[tokio::test]
async fn a_cluster_is_trusted_by_its_pin() {
    let rig = Rig::start_with(|config| config.ca_cert = "THE AUTHORITY\n".into()).await;
    rig.app("shop").await;
    let tls_proxy = TlsProxy::start(&rig.url, "somebody.else").await;
    let domain = format!("flynn.localhost:{}", tls_proxy.port);
    let home = &rig.home;
    // Without a pin, the certificate is untrusted.
    let refused = home.flynn(&["cluster", "add", "new", &domain, KEY]).await;
    assert!(refused.status == 1 && refused.stderr.contains("invalid peer certificate"), "{refused:?}");
    assert!(!home.config().contains("new"));

    home.flynn(&["cluster", "add", "-p", &tls_proxy.pin, "new", &domain, KEY]).await.assert_eq(
        0,
        "",
        "Cluster \"new\" added.\n",
    );
    assert!(home.flynn(&["-c", "new", "apps"]).await.data().contains("shop"));
    let authority = home.directory.path().join(".flynn/ca-certs/new.pem");
    assert_eq!(std::fs::read_to_string(&authority).unwrap(), "THE AUTHORITY\n");
    let git = |key: &str| {
        home.git(&[
            "config",
            "--global",
            &format!("{key}.https://git.{domain}.{}", if key == "http" { "sslCAInfo" } else { "helper" }),
        ])
    };
    assert_eq!(git("http").trim(), authority.display().to_string());
    assert_eq!(git("credential").trim(), format!("{} git-credentials", checkout::program("flynn").display()));

    home.flynn(&["cluster", "add", "--force", "-p", &tls_proxy.pin, "../prod", &domain, KEY]).await.data();
    assert!(authority.with_file_name(".._prod.pem").exists(), "a name is no path");

    // Git prefers this variable to the setting, and would only report a bad certificate.
    let add_again = ["cluster", "add", "--force", "-p", &tls_proxy.pin, "new", &domain, KEY];
    let added = home.flynn_with(&add_again, &[("GIT_SSL_CAINFO", "/etc/company.pem")], "").await;
    assert!(added.status == 0 && added.stderr.contains(&format!("add {} to", authority.display())), "{added:?}");

    // The certificate changes.
    let later = TlsProxy::start(&rig.url, "somebody.else").await;
    let config = home.config().replace(&format!(":{}", tls_proxy.port), &format!(":{}", later.port));
    std::fs::write(home.config_path(), config).unwrap();
    let mismatch = "pinned: the peer leaf certificate did not match the provided pin\n";
    home.flynn(&["-c", "new", "apps"]).await.assert_eq(1, "", mismatch);
    std::fs::write(&authority, "A FORMER ONE\n").unwrap();
    let updated = home.flynn(&["-c", "new", "cluster", "update-pin"]).await;
    assert_eq!(updated.stderr, "Updated TLS pin for cluster \"new\".\n");
    assert!(updated.stdout.ends_with(&format!("New Pin: {}\n", later.pin)), "{updated:?}");
    assert_eq!(std::fs::read_to_string(&authority).unwrap(), "THE AUTHORITY\n", "git checks the new one, too");
    home.flynn(&["-c", "new", "cluster", "update-pin", "--clear"]).await.data();
    assert!(!home.config().contains("TLSPin"));

    let config = home.config().replace(&format!(":{}", later.port), &format!(":{}", tls_proxy.port));
    std::fs::write(home.config_path(), config).unwrap();
    home.flynn(&["cluster", "remove", "new"]).await.assert_eq(0, "", "Cluster \"new\" removed.\n");
    assert!(!home.git(&["config", "--global", "--list"]).contains(&domain));
}

#[tokio::test]
async fn another_key_is_refused_with_a_reason() {
    let rig = Rig::start().await;
    let config = rig.home.config().replace(KEY, "wrong");
    std::fs::write(rig.home.config_path(), config).unwrap();
    rig.flynn(&["apps"]).await.assert_eq(1, "", "unauthorized: the cluster does not accept the key\n");
}

#[tokio::test]
async fn log_sinks_are_listed_made_and_removed() {
    let rig = Rig::start().await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["cluster", "log-sink"], words].concat()).await;
    let output = flynn(&["add", "syslog", "--use-ids", "syslog://logs.example.com:514", "x"]).await;
    output.assert_eq(0, "", "Created sink UUID.\n");
    let id = output.stderr.trim_end_matches(".\n").rsplit(' ').next().unwrap().to_owned();
    let list = flynn(&[]).await.data();
    let (row, config) = list.lines().nth(1).unwrap().split_once("  {").unwrap();
    assert_eq!(row, format!("{id}  syslog"));
    let config: serde_json::Value = serde_json::from_str(&format!("{{{config}")).unwrap();
    let url = "syslog://logs.example.com:514";
    assert_eq!(config, json!({ "url": url, "template": "x", "use_ids": true, "format": "rfc6587" }));
    flynn(&["add", "syslog", "http://x"]).await.assert_eq(1, "", "Invalid syslog protocol: http\n");
    flynn(&["add", "syslog", "--format", "x", "syslog://x"]).await.assert_eq(1, "", "Invalid syslog format: x\n");
    for (url, prefix, part) in
        [("syslog://x:51400x", "", "URL"), ("syslog://", "", "URL"), ("syslog://x", "{{.ID", "prefix")]
    {
        let refused = flynn(&["add", "syslog", url, prefix]).await;
        assert!(refused.stderr.starts_with(&format!("Invalid syslog {part}: ")), "{}", refused.stderr);
    }
    flynn(&["remove", &id]).await.assert_eq(0, "", "Deleted sink UUID.\n");
    assert_eq!(flynn(&[]).await.data(), "ID  KIND  CONFIG\n");
}
