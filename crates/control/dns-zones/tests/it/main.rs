//! An administrator gives the controller the keys of a zone on a real name server, and a router has challenges published there.

use flynn_dns_zones::propagation;
use flynn_pebble::{NameServer, TSIG_SECRET, ZONE};
use flynn_test_controller::{Company, Response, http_route};
use serde_json::{Value, json};

const VALUE: &str = "LoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0";
const OTHER_VALUE: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA-_";

/// A controller whose lease on orders the test holds.
struct Cluster {
    company: Company,
    server: NameServer,
    term: Value,
}

impl Cluster {
    async fn start() -> Self {
        Self::of(Company::new().await).await
    }

    async fn of(company: Company) -> Self {
        let config = json!({ "enabled": true, "terms_of_service_agreed": true });
        company.controller.put("/acme/config", &config).await.json::<Value>();
        let lease = company.controller.acquire_acme_lease("11111111-1111-1111-1111-111111111111").await;
        Self { company, server: NameServer::start(), term: lease.json::<Value>()["term"].take() }
    }

    async fn set_zone(&self, secret: &str) -> Response {
        self.company.controller.put(&format!("/dns-zones/{ZONE}"), &self.server.zone_settings(secret)).await
    }

    async fn add_route(&self, domain: &str) {
        let mut route = http_route(domain, "/", "shop-web");
        route["managed_certificate_domain"] = domain.into();
        self.company.controller.post("/apps/shop/routes", &route).await.json::<Value>();
    }

    fn path(&self, domain: &str, value: &str) -> String {
        format!("/acme/records/{domain}/dns?term={}&value={value}", self.term)
    }

    async fn publish(&self, domain: &str, value: &str) -> Response {
        self.company.controller.put(&self.path(domain, value), &Value::Null).await
    }
}

#[tokio::test]
async fn a_wrong_key_is_refused_at_once_and_a_right_one_is_never_shown() {
    let cluster = Cluster::start().await;
    let controller = &cluster.company.controller;

    cluster.set_zone("d3Jvbmc=").await.says(400, "cannot change _acme-challenge.example.com with rfc2136");
    controller
        .put("/dns-zones/example.com", &json!({ "provider": "cloudflare" }))
        .await
        .says(400, "CLOUDFLARE_DNS_API_TOKEN");
    controller.put("/dns-zones/example.com", &json!({ "provider": "cloudfare" })).await.says(400, "cloudflare, desec");
    assert_eq!(controller.get("/dns-zones").await.json::<Value>(), json!([]));

    cluster.set_zone(&format!("{TSIG_SECRET}\r\n")).await.empty();

    assert_eq!(cluster.server.lookup("_acme-challenge.example.com", "TXT"), "", "the test record is gone");
    controller.get("/dns-zones").await.says(200, "rfc2136");
    for path in ["/dns-zones", "/audit", "/events"] {
        assert!(!controller.get(path).await.text().contains(TSIG_SECRET), "{path}");
    }
}

#[tokio::test]
async fn two_challenges_share_a_name_and_count_only_when_every_server_has_them() {
    let cluster = Cluster::start().await;
    let controller = &cluster.company.controller;
    cluster.set_zone(TSIG_SECRET).await.empty();
    cluster.add_route("*.shop.example.com").await;
    let name = "_acme-challenge.shop.example.com";

    for value in [VALUE, OTHER_VALUE] {
        cluster.publish("*.shop.example.com", value).await.empty();
    }
    controller.delete(&cluster.path("*.shop.example.com", OTHER_VALUE)).await.empty();

    assert_eq!(cluster.server.lookup(name, "TXT"), format!("\"{VALUE}\"\n"));
    let behind = NameServer::start();
    let status = propagation::check(&[cluster.server.address, behind.address], name, VALUE).await;
    assert_eq!(status.confirmed_by, [cluster.server.address.to_string()]);
    assert_eq!(status.missing_at, [behind.address.to_string()]);
    assert_eq!(propagation::name_servers(behind.address, ZONE).await, ["127.0.0.1:53".parse().unwrap()]);
}

#[tokio::test]
async fn a_team_gets_no_certificate_by_dns_for_a_name_that_is_not_reserved_for_it() {
    let company = Company::start_in(flynn_core::Mode::Standalone, |config| {
        config.default_route_domain = "apps.example.com".into()
    })
    .await;
    let cluster = Cluster::of(company).await;
    cluster.set_zone(TSIG_SECRET).await.empty();
    cluster.add_route("mail.example.com").await;

    cluster.publish("mail.example.com", VALUE).await.says(400, "not reserved for a team");
    cluster.publish("*.example.com", VALUE).await.says(400, "no route asks");
    cluster.publish("mail.example.com", "v=spf1").await.says(400, "SHA-256");
    assert_eq!(cluster.server.lookup("_acme-challenge.mail.example.com", "TXT"), "");

    cluster.company.controller.put("/teams/web/domains/mail.example.com", &Value::Null).await.empty();
    cluster.publish("mail.example.com", VALUE).await.empty();
}

#[tokio::test]
async fn no_member_of_a_team_can_read_the_key_of_a_wildcard() {
    let cluster = Cluster::start().await;
    let developer = cluster.company.member("developer", "web", "developer").await;
    let mut keys = Vec::new();
    for domain in ["own.example.org", "*.example.org"] {
        cluster.add_route(domain).await;
        let pair = rcgen::generate_simple_self_signed([domain.to_owned()]).unwrap();
        let key = pair.signing_key.serialize_pem();
        let certificate =
            json!({ "status": "issued", "cert": pair.cert.pem(), "key": key, "expires_at": "2999-01-01T00:00:00Z" });
        let path = format!("/acme/records/{domain}?term={}", cluster.term);
        cluster.company.controller.put(&path, &json!({ "certificate": certificate })).await.json::<Value>();
        keys.push(key.lines().nth(1).unwrap().to_owned());
    }

    let has_keys = |text: String| keys.iter().map(|key| text.contains(key)).collect::<Vec<_>>();
    assert_eq!(has_keys(cluster.company.controller.get("/apps/shop/routes").await.text()), [true, false]);
    assert!(!has_keys(developer.get("/apps/shop/routes").await.text())[1]);
}
