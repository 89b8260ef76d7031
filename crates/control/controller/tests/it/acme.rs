//! Automatic certificates: the API that clients know, and what routers share.

use flynn_test_controller::Controller;
use flynn_types::acme::{
    AcmeAccount, AcmeConfig, AcmeLease, AcmeRecord, ManagedCertificate, ManagedCertificateStatus, WithExternalAccount,
};
use flynn_types::controller::{Event, EventType};
use flynn_types::router::Route;
use serde_json::{Value, json};

const ROUTES: &str = "/apps/shop/routes";

/// A certificate and its key.
fn pair(domain: &str) -> (String, String) {
    let generated = rcgen::generate_simple_self_signed([domain.to_owned()]).unwrap();
    (generated.cert.pem().trim().to_owned(), generated.signing_key.serialize_pem().trim().to_owned())
}

fn automatic(domain: &str) -> Value {
    json!({ "type": "http", "service": "shop-web", "domain": domain, "managed_certificate_domain": domain })
}

/// Starts a controller with ACME enabled and one app.
async fn enabled() -> Controller {
    let controller = Controller::start().await;
    controller.app("shop").await;
    let config = json!({ "enabled": true, "contact_email": "a@b.c", "terms_of_service_agreed": true });
    controller.put("/acme/config", &config).await.json::<AcmeConfig>();
    controller
}

fn cert(route: &Route) -> Option<&str> {
    route.certificate.as_ref().map(|certificate| &*certificate.cert)
}

#[tokio::test]
async fn automatic_certificates_are_ordered_and_presented() {
    let controller = Controller::start().await;
    controller.app("shop").await;
    let route = automatic("a.org");
    let disabled =
        "ACME/Let's Encrypt is not enabled. Run 'flynn-host acme configure' and 'flynn-host acme enable' first.";
    controller.post(ROUTES, &route).await.error(400, disabled);
    let configure = async |config: Value| controller.put("/acme/config", &config).await;
    configure(json!({ "enabled": true }))
        .await
        .error(400, "terms_of_service_agreed terms of service must be agreed to when enabling ACME");
    let full =
        json!({ "enabled": true, "contact_email": "a@b.c", "terms_of_service_agreed": true, "account_key": "SECRET" });
    let config: AcmeConfig = configure(full).await.json();
    assert!(config.enabled && config.has_account_key && config.account_key.is_empty());
    let mut stream = controller.stream::<ManagedCertificate>("/managed-certificates?since=1970-01-01T00:00:00Z").await;
    assert_eq!(stream.next().await, ManagedCertificate::default());
    let created: Route = controller.post(ROUTES, &route).await.json();
    assert_eq!((created.managed_certificate_domain.as_str(), &created.certificate), ("a.org", &None));
    let pending = stream.next().await;
    assert_eq!((pending.status, &pending.route_id), (ManagedCertificateStatus::Pending, &created.id));
    let (chain, key) = pair("a.org");
    let issued = json!({ "domain": "a.org", "status": "issued", "cert": chain, "key": key, "expires_at": "2100-01-01T00:00:00Z" });
    let certificate = format!("/managed-certificates/{}", pending.id);
    let stored: ManagedCertificate = controller.put(&certificate, &issued).await.json();
    assert_eq!(stored.status, ManagedCertificateStatus::Issued);
    assert_eq!(stream.next().await, stored);
    assert_eq!(controller.get(&certificate).await.json::<ManagedCertificate>(), stored);
    assert_eq!(cert(&controller.fetch_route(&created).await), Some(&*chain));
    let wrong = json!({ "domain": "a.org", "status": "issued", "cert": chain, "key": pair("a.org").1 });
    controller
        .put(&certificate, &wrong)
        .await
        .error(400, "Certificate invalid: tls: private key does not match public key");
    controller.get("/managed-certificates/x").await.not_found();
    // A recreated route gets the certificate immediately.
    controller.delete(&format!("{ROUTES}/http/{}", created.id)).await.empty();
    let again: Route = controller.post(ROUTES, &route).await.json();
    assert_eq!(cert(&again), Some(&*chain));
    let events = controller.get("/events").await.text();
    assert!(events.contains("managed_certificate") && !events.contains("PRIVATE KEY"), "no event has a key");
    let config = controller.get("/acme/config").await;
    assert!(!config.text().contains("SECRET"), "{}", config.text());
}

#[tokio::test]
async fn the_routes_own_certificate_is_the_fallback_for_the_managed_one() {
    let controller = enabled().await;
    let ((own, own_key), (automatic, key)) = (pair("a.org"), pair("a.org"));
    let route =
        json!({ "type": "http", "service": "shop-web", "domain": "a.org", "tls_cert": own, "tls_key": own_key });
    let created: Route = controller.post(ROUTES, &route).await.json();
    let path = format!("{ROUTES}/http/{}", created.id);
    let plain = json!({ "service": "shop-web", "domain": "a.org" });
    let update = async |field: &str, value: Value| {
        let mut route = plain.clone();
        route[field] = value;
        controller.put(&path, &route).await.json::<Route>()
    };
    // Case and a trailing dot do not matter.
    assert_eq!(cert(&update("managed_certificate_domain", json!("A.org.")).await), Some(&*own), "none is issued yet");
    let managed: Vec<ManagedCertificate> = controller.get("/managed-certificates").await.json();
    assert_eq!(managed[0].domain, "a.org");
    let issued = json!({ "status": "issued", "cert": automatic, "key": key, "expires_at": "2100-01-01T00:00:00Z" });
    controller.put(&format!("/managed-certificates/{}", managed[0].id), &issued).await.json::<ManagedCertificate>();
    let listed: Vec<Route> = controller.get(ROUTES).await.json();
    assert_eq!(cert(&listed[0]), Some(&*automatic));
    // Writing back the route as it was read changes nothing.
    let back: Route = controller.put(&path, &json!(listed[0])).await.json();
    assert_eq!(cert(&back), Some(&*automatic));
    let routers: Vec<Route> = controller.get("/routes").await.json();
    assert_eq!(cert(&routers[0]), Some(&*own), "routers know both");
    assert_eq!(cert(&update("managed_certificate_domain", Value::Null).await), Some(&*own));
}

#[tokio::test]
async fn writes_of_a_former_lease_holder_are_refused() {
    let controller = enabled().await;
    controller.post(ROUTES, &automatic("a.org")).await.json::<Route>();
    let [one, two] = [(); 2].map(|()| uuid::Uuid::new_v4().to_string());
    let superseded = "another router orders certificates now";
    let write = async |term: i64, body: Value| controller.put(&format!("/acme/records/a.org?term={term}"), &body).await;
    let failed = json!({ "certificate": { "status": "failed", "last_error": "no" }, "notes": { "failure": 1 } });
    write(0, failed.clone()).await.error(409, superseded);
    let first: AcmeLease = controller.acquire_acme_lease(&one).await.json();
    controller.acquire_acme_lease(&two).await.error(409, superseded);
    assert_eq!(controller.acquire_acme_lease(&one).await.json::<AcmeLease>(), first, "the holder keeps its term");
    let record: AcmeRecord = write(first.term, failed.clone()).await.json();
    assert_eq!((&*record.certificate.last_error, &record.notes), ("no", &Some(json!({ "failure": 1 }))));
    let account = format!("/acme/account?term={}", first.term);
    controller.put(&account, &json!({ "key": "K", "directory": "d", "url": "u" })).await.empty();
    // The lease expires, or its holder releases it.
    let mut sql = controller.database.connect().await;
    sqlx::query("UPDATE acme_lease SET expires_at = now()").execute(&mut sql).await.unwrap();
    assert_eq!(controller.acquire_acme_lease(&one).await.json::<AcmeLease>(), first, "no other router took the lease");
    sqlx::query("UPDATE acme_lease SET expires_at = now()").execute(&mut sql).await.unwrap();
    let second: AcmeLease = controller.acquire_acme_lease(&two).await.json();
    assert!(second.term > first.term);
    write(first.term, failed.clone()).await.error(409, superseded);
    write(first.term, json!({ "challenge": { "token": "t" } })).await.error(409, superseded);
    controller.get(&account).await.error(409, superseded);
    controller.put(&account, &json!({ "key": "K" })).await.error(409, superseded);
    controller.delete(&format!("/acme/records/a.org?term={}", first.term)).await.error(409, superseded);
    let stored: AcmeAccount = controller.get(&format!("/acme/account?term={}", second.term)).await.json();
    assert_eq!((&*stored.key, &*stored.directory, &*stored.url), ("K", "d", "u"));
    controller.delete(&format!("/acme/lease/{one}")).await.empty();
    controller.acquire_acme_lease(&one).await.error(409, superseded);
    controller.delete(&format!("/acme/lease/{two}")).await.empty();
    write(second.term, failed).await.error(409, superseded);
    controller.acquire_acme_lease(&one).await.json::<AcmeLease>();
}

#[tokio::test]
async fn an_operator_who_changes_the_authority_does_not_wait_for_the_rate_limit_of_the_former_one() {
    let controller = enabled().await;
    controller.post(ROUTES, &automatic("a.org")).await.json::<Route>();
    let lease: AcmeLease = controller.acquire_acme_lease(&uuid::Uuid::new_v4().to_string()).await.json();
    let failed = json!({ "certificate": { "status": "failed", "last_error": "too many" }, "notes": { "failure": 1 } });
    controller.put(&format!("/acme/records/a.org?term={}", lease.term), &failed).await.json::<AcmeRecord>();

    let status_with = async |directory: &str| {
        let config = json!({
            "enabled": true, "contact_email": "a@b.c", "terms_of_service_agreed": true, "directory_url": directory,
        });
        controller.put("/acme/config", &config).await.json::<AcmeConfig>();
        let [certificate]: [ManagedCertificate; 1] = controller.get("/managed-certificates").await.json();
        certificate.status
    };
    assert_eq!(status_with("").await, ManagedCertificateStatus::Failed);
    assert_eq!(status_with("https://ca.example.com/directory").await, ManagedCertificateStatus::Pending);
}

#[tokio::test]
async fn routers_receive_each_change_once() {
    let controller = enabled().await;
    let empty = controller.acme_records(0).await;
    assert!(empty.restart && !empty.more && empty.records.is_empty() && empty.config.enabled);
    let route: Route = controller.post(ROUTES, &automatic("a.org")).await.json();
    let all = controller.acme_records(0).await;
    assert_eq!((all.records.len(), &*all.records[0].certificate.domain), (1, "a.org"));
    assert!(controller.acme_records(all.revision).await.records.is_empty());
    let term = controller.acquire_acme_lease(&uuid::Uuid::new_v4().to_string()).await.json::<AcmeLease>().term;
    let path = format!("/acme/records/a.org?term={term}");
    // Each change emits an event, also for the configuration. Routers then fetch the records.
    let mut changes = controller.stream::<Event>("/events?object_types=managed_certificate,acme_config").await;
    let challenge = json!({ "challenge": { "token": "t" } });
    let written: AcmeRecord = controller.put(&path, &challenge).await.json();
    assert_eq!(changes.next().await.object_type, Some(EventType::ManagedCertificate));
    let page = controller.acme_records(all.revision).await;
    let config =
        json!({ "enabled": true, "contact_email": "b@b.c", "terms_of_service_agreed": true, "account_key": "K" });
    controller.put("/acme/config", &config).await.json::<AcmeConfig>();
    let payload = changes.next().await;
    let payload =
        payload.data.filter(|_| payload.object_type == Some(EventType::AcmeConfig)).expect("the configuration");
    assert!(payload.get().contains("b@b.c") && !payload.get().contains(r#""K""#), "{payload}");
    assert_eq!((page.records, page.restart), (vec![written.clone()], false));
    assert_eq!(written.challenge, Some(json!({ "token": "t" })));
    let ended: AcmeRecord = controller.put(&path, &json!({ "challenge": null })).await.json();
    assert_eq!((ended.challenge, ended.certificate.status), (None, ManagedCertificateStatus::Pending));
    // A domain stays while a route uses it. Afterwards it is reported as deleted.
    controller.delete(&path).await.empty();
    assert!(controller.acme_records(ended.revision).await.records.is_empty());
    controller.delete(&format!("{ROUTES}/http/{}", route.id)).await.empty();
    controller.delete(&path).await.empty();
    let deleted = controller.acme_records(ended.revision).await;
    assert!(deleted.records.len() == 1 && deleted.records[0].deleted);
    assert!(controller.acme_records(0).await.records.is_empty());
    controller.put(&path, &challenge).await.not_found();
    // After a restore, the client's revision can be newer than the database's.
    let restarted = controller.acme_records(deleted.revision + 5).await;
    assert!(restarted.restart && restarted.records.is_empty());
}

#[tokio::test]
async fn only_the_lease_holder_gets_the_external_account_key() {
    let controller = Controller::start().await;
    let configure = async |kid: &str, key: &str| {
        let config = json!({ "enabled": true, "terms_of_service_agreed": true, "eab_kid": kid, "eab_hmac_key": key });
        controller.put("/acme/config", &config).await
    };
    configure("one", "").await.error(400, "eab_hmac_key is required with eab_kid");
    configure("one", "no key!").await.error(400, "eab_hmac_key must be base64url");
    let payload = configure("one", "c2VjcmV0").await.text();
    assert!(payload.contains(r#""eab_kid":"one""#) && !payload.contains("c2VjcmV0"), "{payload}");
    let term = controller.acquire_acme_lease(&uuid::Uuid::new_v4().to_string()).await.json::<AcmeLease>().term;
    let account = async || {
        let account =
            controller.get(&format!("/acme/account?term={term}")).await.json::<WithExternalAccount<AcmeAccount>>();
        let external = account.external_account;
        (external.eab_kid.unwrap_or_default(), external.eab_hmac_key, account.object.url)
    };
    let registered = json!({ "key": "K", "directory": "https://ca/dir", "url": "https://ca/1" });
    controller.put(&format!("/acme/account?term={term}"), &registered).await.empty();
    // An omitted key is kept.
    configure("one", "").await.json::<AcmeConfig>();
    assert_eq!(account().await, ("one".into(), "c2VjcmV0".into(), "https://ca/1".into()));
    // Clients that do not know these fields leave them unchanged.
    let plain = json!({ "enabled": true, "terms_of_service_agreed": true });
    controller.put("/acme/config", &plain).await.json::<AcmeConfig>();
    assert_eq!(account().await, ("one".into(), "c2VjcmV0".into(), "https://ca/1".into()));
    configure("", "").await.json::<AcmeConfig>();
    assert_eq!((account().await.0, account().await.1), (String::new(), String::new()));
}
