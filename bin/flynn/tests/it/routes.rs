//! Routes.

use serde_json::{Value, json};

use crate::rig::{CommandOutput, Rig, file};

/// The route of this id as the API has it.
async fn stored(rig: &Rig, id: &str) -> Value {
    rig.get(&format!("/apps/shop/routes/{id}")).await
}

/// Runs `flynn route` for the app `shop`, with the words of the line.
async fn run_route(rig: &Rig, line: &str) -> CommandOutput {
    let words: Vec<_> = ["-a", "shop", "route"].into_iter().chain(line.split(' ')).collect();
    rig.flynn(&words).await
}

#[tokio::test]
async fn http_routes_and_their_changes() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "route"], words].concat()).await;
    let id = flynn(&["add", "http", "example.org"]).await.data();
    let id = id.trim_end();
    let list = flynn(&[]).await;
    let expected = "ROUTE                  SERVICE   ID                                         STICKY  LEADER  PATH\n\
                    http:example.org       shop-web  http/UUID  false   false   /\n\
                    http:shop.example.com  shop-web  http/UUID  false   false   /\n";
    list.assert_eq(0, expected, "");
    let third = list.stdout.lines().nth(1).unwrap().split_whitespace().nth(2);
    assert_eq!(third, Some(id));
    flynn(&["add", "http", "example.org"]).await.assert_eq(1, "", "conflict: Duplicate route\n");
    let pasted = flynn(&["add", "http", "https://example.com/"]).await;
    pasted.assert_eq(1, "", "a route has no scheme: give the domain as \"example.com/\"\n");
    let reason = "validation_error: Invalid route: drain_backends differs from that of the service's other routes\n";
    flynn(&["add", "http", "--no-drain-backends", "other.org"]).await.assert_eq(1, "", reason);
    let both = flynn(&["add", "http", "--sticky", "both.org", "--leader"]).await.data();
    let route = stored(&rig, both.trim_end()).await;
    assert_eq!(
        (&route["sticky"], &route["leader"], &route["drain_backends"]),
        (&json!(true), &json!(true), &json!(true))
    );
    for (option, field, value) in [
        ("--sticky", "sticky", json!(true)),
        ("--leader", "leader", json!(true)),
        ("--service=foo", "service", json!("foo")),
        ("--no-sticky", "sticky", Value::Null),
        ("--no-leader", "leader", json!(false)),
    ] {
        let mut expected = stored(&rig, id).await;
        flynn(&["update", id, option]).await.assert_eq(0, "updated http/UUID\n", "");
        let now = stored(&rig, id).await;
        expected["updated_at"] = now["updated_at"].clone();
        if value.is_null() {
            expected.as_object_mut().unwrap().remove(field);
        } else {
            expected[field] = value;
        }
        assert_eq!(now, expected, "{option}");
    }
    flynn(&["remove", id]).await.assert_eq(0, "Route http/UUID removed.\n", "");
    flynn(&["remove", id]).await.assert_eq(1, "", "controller: resource not found\n");
    flynn(&["remove", "udp/1"]).await.assert_eq(1, "", "Route type udp not supported.\n");
}

#[tokio::test]
async fn routes_with_paths_need_their_domain() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "route"], words].concat()).await;
    let root = flynn(&["add", "http", "d.com"]).await.data();
    let path = flynn(&["add", "http", "d.com/path/"]).await.data();
    flynn(&["add", "http", "d.com/path/"]).await.assert_eq(1, "", "conflict: Duplicate route\n");
    let other = flynn(&["add", "http", "d.com/path2"]).await.data();
    assert_eq!(stored(&rig, path.trim_end()).await["path"], json!("/path/"));
    assert!(flynn(&[]).await.data().contains("/path2/\n"));
    let dependent = "validation_error: Route has dependent routes\n";
    flynn(&["remove", root.trim_end()]).await.assert_eq(1, "", dependent);
    for id in [path, other, root] {
        flynn(&["remove", id.trim_end()]).await.assert_eq(0, "Route http/UUID removed.\n", "");
    }
}

#[tokio::test]
async fn tcp_routes_have_ports() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "route"], words].concat()).await;
    flynn(&["add", "tcp"]).await.assert_eq(0, "tcp/UUID listening on port 3000\n", "");
    let output = flynn(&["add", "tcp", "--port", "9999"]).await.data();
    let words: Vec<_> = output.split_whitespace().collect();
    assert_eq!(words[4], "9999");
    flynn(&["update", words[0], "--leader"]).await.assert_eq(1, "", "No service name given\n");
    flynn(&["update", words[0], "--service", "foo"]).await.assert_eq(0, "tcp/UUID listening on port 9999\n", "");
    let list = flynn(&[]).await.data();
    let row = list.lines().find(|line| line.starts_with("tcp:9999")).unwrap();
    assert_eq!(row.split_whitespace().collect::<Vec<_>>(), ["tcp:9999", "foo", words[0], "false"], "{list}");
    flynn(&["remove", words[0]]).await.assert_eq(0, "Route tcp/UUID removed.\n", "");
}

#[tokio::test]
async fn certificates_are_brought_in_pairs() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop", "route"], words].concat()).await;
    let pair = |name: &str| {
        let generated = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        (generated.cert.pem(), generated.signing_key.serialize_pem())
    };
    let ((one, one_key), (two, two_key)) = (pair("tls.org"), pair("tls.org"));
    file(&rig.home.work, "one.pem", &format!("\n{one}\n\n"));
    file(&rig.home.work, "one.key", &one_key);
    let missing = "Both the TLS certificate AND private key need to be specified\n";
    flynn(&["add", "http", "-c", "one.pem", "tls.org"]).await.assert_eq(1, "", missing);
    let id = flynn(&["add", "http", "--certificate", "one.pem", "--key", "one.key", "tls.org"]).await.data();
    let id = id.trim_end();
    let certificate = async || stored(&rig, id).await["certificate"]["cert"].as_str().unwrap().to_owned();
    assert_eq!(certificate().await, one.trim());
    assert!(flynn(&[]).await.data().contains("https:tls.org"));
    flynn(&["update", id, "--sticky"]).await.assert_eq(0, "updated http/UUID\n", "");
    assert_eq!(certificate().await, one.trim(), "it stays");
    let input = format!("{two}{two_key}");
    let words = ["-a", "shop", "route", "update", id, "-c", "-", "-k", "-"];
    rig.home.flynn_with(&words, &[], &input).await.assert_eq(0, "updated http/UUID\n", "");
    assert_eq!(certificate().await, two.trim());
    let disabled = "ACME/Let's Encrypt is not enabled for this cluster.\n";
    flynn(&["add", "http", "--auto-tls", "auto.org"]).await.assert_eq(1, "", disabled);
}

#[tokio::test]
async fn a_user_who_picks_the_wrong_certificate_or_key_is_told_why() {
    let rig = Rig::start().await;
    rig.app("shop").await;

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = rcgen::CertificateParams::new(["tls.org".to_owned()]).unwrap();
    file(&rig.home.work, "key.pem", &key.serialize_pem());
    file(&rig.home.work, "valid.pem", &params.self_signed(&key).unwrap().pem());
    params.not_after = rcgen::date_time_ymd(2020, 2, 3);
    file(&rig.home.work, "old.pem", &params.self_signed(&key).unwrap().pem());
    file(&rig.home.work, "locked.pem", &key.serialize_pem().replace("PRIVATE", "ENCRYPTED PRIVATE"));

    run_route(&rig, "add http -c valid.pem -k key.pem TLS.org").await.assert_eq(0, "http/UUID\n", "");
    let other_name = "Warning: the certificate is not valid for www.tls.org, so browsers refuse it.\n";
    run_route(&rig, "add http -c valid.pem -k key.pem www.tls.org").await.assert_eq(0, "http/UUID\n", other_name);
    let expired = "Warning: the certificate expired on 2020-02-03, so browsers refuse it.\n";
    run_route(&rig, "update tls.org -c old.pem -k key.pem").await.assert_eq(0, "updated http/UUID\n", expired);
    let locked = run_route(&rig, "update tls.org -c valid.pem -k locked.pem").await;
    assert!(locked.status == 1 && locked.stderr.contains("has a passphrase"), "{locked:?}");

    std::fs::write(rig.home.work.join("binary.der"), params.self_signed(&key).unwrap().der()).unwrap();
    for line in ["-a shop route update tls.org -c binary.der -k key.pem", "cluster build-env set --ca-cert binary.der"]
    {
        let binary = rig.home.flynn(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(binary.status == 1 && binary.stderr.contains("not in the PEM format"), "{line}: {binary:?}");
    }
}

#[tokio::test]
async fn a_user_who_wants_the_former_name_of_another_app_is_told_which_route_to_remove() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    rig.app("blog").await;
    let run = async |line: &str| rig.flynn(&line.split(' ').collect::<Vec<_>>()).await;
    let renamed = run("-a shop rename store").await;
    assert_eq!(renamed.status, 0, "{renamed:?}");

    let refused = run("-a blog rename shop").await;
    let advice = refused.stderr.split('`').nth(1).unwrap_or_else(|| panic!("{refused:?}"));
    let removed = run(&advice.replace("flynn -a OTHER_APP", "-a store")).await;
    assert_eq!(removed.status, 0, "{removed:?}");

    let renamed = run("-a blog rename shop").await;
    assert_eq!(renamed.status, 0, "{renamed:?}");
}

#[tokio::test]
async fn routes_on_additional_ports() {
    let rig = Rig::start_with(|config| config.ports.http = vec![8080]).await;
    rig.app("shop").await;
    let id = rig.flynn(&["-a", "shop", "route", "add", "http", "-p", "8080", "port.org"]).await.data();
    assert_eq!(stored(&rig, id.trim_end()).await["port"], json!(8080));
    assert!(rig.flynn(&["-a", "shop", "route"]).await.data().contains("http:port.org:8080 "));
}

#[tokio::test]
async fn a_developer_learns_which_paths_of_a_private_domain_stay_open() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let route = async |line: &str| {
        let output = run_route(&rig, line).await;
        assert_eq!(output.status, 0, "{}", output.stderr);
        output.stderr
    };

    route("add http example.org").await;
    assert_eq!(route("add http example.org/api/").await, "");
    let warning = route("update example.org/ --basic-auth ann:secret").await;
    assert!(warning.starts_with("example.org/api/ is open to everybody"), "{warning}");
    let warning = route("add http example.org/docs/").await;
    assert!(warning.starts_with("example.org/docs/ is open to everybody") && !warning.contains("/api/"), "{warning}");
    assert_eq!(route("add http example.org/admin/ --allow 192.0.2.7").await, "");
}
