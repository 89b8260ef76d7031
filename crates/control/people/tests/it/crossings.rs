//! A person with roles in two teams, or an app that changes teams, connects the two.

use std::collections::BTreeMap;

use flynn_controller::{Discovery, Mode};
use flynn_discoverd::{Config, Discoverd};
use flynn_test_controller::{Caller, Company, RESOURCE, http_route, id_of};
use flynn_test_support::timeout::seconds;
use flynn_test_support::wait;
use flynn_types::controller::App;
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta, Instance};
use flynn_types::network::NetworkPolicy;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Also returns the client of the discovery that stores the links, and the values that keep it running.
pub(super) async fn company_with_discovery() -> (Company, flynn_discoverd_client::Client, impl Sized) {
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let config = Config::new("h1", address, directory.path().join("raft.redb"), Vec::new());
    let discoverd = Discoverd::start(config, vec![listener]).await.unwrap();

    let client = flynn_discoverd_client::Client::from_list(&format!("http://{address}")).unwrap();
    let instance = Instance::new("http", "127.0.0.1:1", BTreeMap::new());
    let company = Company::start_in(Mode::Cluster(Discovery { client: client.clone(), instance }), |_| {}).await;
    (company, client, (discoverd, directory))
}

async fn member_of_both<'a>(company: &'a Company, role: &str) -> Caller<'a> {
    let member = company.member("both", "web", role).await;
    company.controller.put("/teams/rival/members/both@example.com", &json!({ "role": role })).await.empty();
    member
}

async fn staging(company: &Company) -> App {
    company.controller.post("/apps?team=web", &json!({ "name": "staging" })).await.json()
}

#[tokio::test]
async fn only_a_cluster_administrator_links_two_teams_and_the_target_can_end_it() {
    let (company, _, _discovery) = company_with_discovery().await;
    let lead = company.member("lead", "web", "admin").await;

    let both = member_of_both(&company, "developer").await;
    both.put("/network/links/other/shop", Value::Null).await.says(403, "cluster administrator");
    company.controller.put("/network/links/other/shop", &Value::Null).await.empty();

    let links: Value = lead.get("/apps/shop/links").await.json();
    assert_eq!([&links[0]["app"], &links[0]["team"], &links[0]["target"]], ["other", "rival", "shop"]);
    assert!(lead.get("/network").await.json::<NetworkPolicy>().connects(&company.other.id, &company.shop.id));
    assert_eq!(company.audit("app=shop&count=1").await[0].description, "Let other reach shop");

    company.member("viewer", "web", "viewer").await.delete("/network/links/other/shop").await.says(403, "");
    lead.delete("/network/links/other/shop").await.empty();
    assert!(company.controller.get("/network").await.json::<NetworkPolicy>().links.is_empty());
}

#[tokio::test]
async fn an_app_that_has_borrowed_a_database_is_advised_to_leave_it_behind() {
    let company = Company::new().await;
    let both = member_of_both(&company, "admin").await;
    staging(&company).await;
    both.put(&format!("/providers/db/resources/{RESOURCE}/apps/staging"), Value::Null).await.says(200, "");

    let refusal = both.post("/apps/staging/access", json!({ "team": "rival" })).await;

    refusal.says(409, "which shop keeps: flynn -a staging resource detach");
}

#[tokio::test]
async fn an_app_moves_only_after_it_has_stopped_sharing() {
    let (company, _, _discovery) = company_with_discovery().await;
    let both = member_of_both(&company, "admin").await;
    company.join("guest", "", "viewer").await;
    staging(&company).await;

    let attachment = format!("/providers/db/resources/{RESOURCE}/apps/staging");
    both.put(&attachment, Value::Null).await.says(200, "");
    both.put("/network/links/staging/shop", Value::Null).await.empty();
    both.put("/apps/shop/access/guest@example.com", json!({ "role": "developer" })).await.empty();
    let to_service = id_of(&both.post("/apps/staging/routes", http_route("staging.org", "/", "shop-web")).await);
    let in_domain = id_of(&both.post("/apps/staging/routes", http_route("shop.org", "/beta", "staging-web")).await);

    let try_move = async || both.post("/apps/shop/access", json!({ "team": "rival" })).await;
    for (mention, remedy) in [
        ("resource detach", attachment),
        ("unlink shop", "/network/links/staging/shop".to_owned()),
        ("guest@example.com", "/apps/shop/access/guest@example.com".to_owned()),
        ("staging.org", format!("/apps/staging/routes/http/{to_service}")),
        ("shop.org/beta", format!("/apps/staging/routes/http/{in_domain}")),
    ] {
        try_move().await.says(409, mention);
        both.post("/apps/shop/access?force=true", json!({ "team": "rival" })).await.says(403, "cluster admin");
        both.delete(&remedy).await.says(200, "");
    }

    try_move().await.empty();
    for team in ["web", "rival"] {
        assert!(company.audit(&format!("team={team}&count=1")).await[0].description.starts_with("Move the app"));
    }
}

#[tokio::test]
async fn an_undeleted_app_gets_nothing_of_an_app_that_has_moved_meanwhile() {
    let (company, _, _discovery) = company_with_discovery().await;
    let both = member_of_both(&company, "admin").await;
    let staging = staging(&company).await;
    both.put("/network/links/staging/shop", Value::Null).await.empty();
    for route in [http_route("staging.org", "/", "shop-web"), http_route("shop.org", "/beta", "staging-web")] {
        both.post("/apps/staging/routes", route).await.says(200, "");
    }
    both.delete("/apps/staging").await.empty();
    both.post("/apps/shop/access", json!({ "team": "rival" })).await.empty();

    let undeleted: Value = both.post(&format!("/deleted/{}", staging.id), Value::Null).await.json();

    assert_eq!(undeleted["warnings"].as_array().unwrap().len(), 2, "{undeleted}");
    assert!(!both.get("/apps/staging/routes").await.text().contains(".org"));
    assert!(company.controller.get("/network").await.json::<NetworkPolicy>().links.is_empty());
}

#[tokio::test]
async fn an_app_whose_team_is_gone_comes_back_only_into_a_named_team() {
    let company = Company::new().await;
    company.controller.delete("/apps/other").await.empty();
    company.controller.delete("/teams/rival").await.empty();
    let path = format!("/deleted/{}", company.other.id);

    company.controller.post(&path, &Value::Null).await.says(400, "--team");

    company.controller.post(&format!("{path}?team=web"), &Value::Null).await.says(200, "");
    company.controller.get("/apps/other/access").await.says(200, r#""team":"web""#);
}

#[tokio::test]
async fn a_route_below_the_path_of_a_protected_app_needs_its_admin() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    staging(&company).await;
    developer.post("/apps/staging/routes", http_route("example.org", "/", "staging-web")).await.says(200, "");
    developer.post("/apps/shop/routes", http_route("example.org", "/pay/", "shop-web")).await.says(200, "");
    company.protect_shop().await;

    let add = async |path| developer.post("/apps/staging/routes", http_route("example.org", path, "staging-web")).await;

    add("/pay/card/").await.says(403, "protected app shop");
    add("/payroll/").await.says(200, "");
}

#[tokio::test]
async fn a_reserved_domain_serves_only_its_team() {
    let company = Company::new().await;
    let stranger = company.member("stranger", "rival", "admin").await;
    let developer = company.member("developer", "web", "developer").await;
    company.controller.put("/teams/rival/domains/shop.org", &Value::Null).await.says(409, "the app shop");
    company.controller.put("/teams/web/domains/example.com", &Value::Null).await.says(400, "cluster's domain");
    company.controller.put("/teams/web/domains/Corp.example.org.", &Value::Null).await.empty();

    for domain in ["corp.example.org", "a.b.corp.example.org", "*.corp.example.org", "*.example.org"] {
        stranger.post("/apps/other/routes", http_route(domain, "/", "other-web")).await.says(403, "reserved");
        company
            .controller
            .post("/apps/other/routes", &http_route(domain, "/", "other-web"))
            .await
            .says(409, "reserved");
    }
    stranger.post("/apps/other/routes", http_route("megacorp.example.org", "/", "other-web")).await.says(200, "");
    developer.post("/apps/shop/routes", http_route("www.corp.example.org", "/", "shop-web")).await.says(200, "");
}

#[tokio::test]
async fn the_owner_of_a_database_sees_who_has_attached_it_or_cloned_its_code() {
    let company = Company::new().await;
    let developer = company.member("developer", "web", "developer").await;
    staging(&company).await;

    developer.put(&format!("/providers/db/resources/{RESOURCE}/apps/staging"), Value::Null).await.says(200, "");
    developer.get("/apps/shop/clone").await.says(200, "");

    let entries = company.audit("app=shop&actor=developer@example.com").await;
    let descriptions: Vec<_> = entries.iter().map(|entry| entry.description.as_str()).collect();
    assert_eq!(descriptions[0], "Reveal the code");
    assert!(descriptions.contains(&&*format!("Attach the resource {RESOURCE} of shop to staging")), "{descriptions:?}");
}

#[tokio::test]
async fn a_deploy_token_destroys_no_data() {
    let company = Company::new().await;
    let admin = company.member("admin", "web", "admin").await;
    let (token, _) = company.deploy_token(&admin).await;

    // The provider `db` is not the cluster's own, so it would drop the database at once.
    token.delete(&format!("/providers/db/resources/{RESOURCE}")).await.says(403, "action \\\"delete");
    token.delete(&format!("/apps/shop/volumes/{RESOURCE}")).await.says(403, "action \\\"delete");

    let provider = json!({ "name": "mysql", "url": "http://mysql" });
    company.controller.post("/providers", &provider).await.says(200, "");
    company
        .execute(
            "UPDATE providers SET url = 'flynn:mysql' WHERE name = 'mysql';
             UPDATE resources SET external_id = '/instances/flynn-mariadb-11/a:b',
               provider_id = (SELECT provider_id FROM providers WHERE name = 'mysql')",
        )
        .await;
    token.delete(&format!("/providers/mysql/resources/{RESOURCE}")).await.says(200, "");
    token.delete(&format!("/deleted/{RESOURCE}")).await.says(403, "action \\\"delete");
    admin.delete(&format!("/deleted/{RESOURCE}")).await.empty();
}

#[tokio::test]
async fn discovery_learns_the_ids_of_a_services_owners() {
    let (company, discovery, _running) = company_with_discovery().await;

    let has_id = async || {
        let meta = discovery.document::<Option<ControllerMeta>>(CONTROLLER_SERVICE).read().await.ok()??.value?;
        meta.service_owners.get("shop-web")?.contains(&format!("id:{}", company.shop.id)).then_some(())
    };
    wait::until("the id of shop is published", seconds(10), has_id).await;
}

#[tokio::test]
async fn a_new_system_app_controls_the_cluster_only_if_that_is_granted() {
    let company = Company::new().await;
    let set_meta =
        async |meta: Value| -> App { company.controller.post("/apps/other", &json!({ "meta": meta })).await.json() };

    for (meta, expected) in [
        (json!({ "flynn-system-app": "true" }), "false"),
        (json!({ "flynn-system-app": "true", "note": "replaces all keys" }), "false"),
        (json!({ "flynn-system-app": "true", "flynn-cluster-access": "true" }), "true"),
    ] {
        assert_eq!(set_meta(meta).await.meta["flynn-cluster-access"], expected);
    }
    assert!(!company.controller.get("/apps/controller").await.text().contains("flynn-cluster-access"));
}

#[tokio::test]
async fn a_new_cluster_answers_no_page_of_another_origin() {
    let company = Company::new().await;

    let response = company.controller.raw(http::Method::GET, "/apps", &[("origin", "https://example.org")], "").await;

    assert!(!response.headers.contains_key("access-control-allow-origin"));
}
