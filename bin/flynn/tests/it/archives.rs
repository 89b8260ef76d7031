//! Export and import. Databases and layers need jobs, so they are tested in `test/scenarios`.

use flynn_types::project::BORROWED_VOLUMES;
use http::Method;
use serde_json::{Value, json};

use crate::rig::{CommandOutput, Rig, file};

/// The members of an archive, without their directory.
fn members(rig: &Rig, file: &str) -> Vec<String> {
    let listed = std::process::Command::new("tar").args(["tf", file]).current_dir(&rig.home.work).output().unwrap();
    let names = String::from_utf8(listed.stdout).unwrap();
    names.lines().map(|name| name.strip_prefix("shop/").expect("the app's folder").to_owned()).collect()
}

#[tokio::test]
async fn an_exported_app_can_be_imported() {
    let rig = Rig::start().await;
    let app = rig.app("shop").await;
    let flynn = async |words: &[&str]| rig.flynn(&[&["-a", "shop"], words].concat()).await;
    flynn(&["export", "-f", "empty.tar"]).await.assert_eq(0, "", "");
    assert_eq!(members(&rig, "empty.tar"), ["app.json", "routes.json"]);

    let web = json!({ "args": ["serve"], "service": "shop-web",
        "ports": [{ "port": 80, "proto": "tcp", "service": { "name": "shop-web", "create": true } }] });
    let env = json!({ "A": "1", "REDIS_PASSWORD": "secret" });
    let release = rig.release(&app, json!({ "env": env, "processes": { "web": web } })).await;
    let path = format!("/apps/{}/formations/{}", app.id, release.id);
    let _: Value = rig.send(Method::PUT, &path, &json!({ "processes": { "web": 2 } })).await;
    flynn(&["route", "add", "http", "--sticky", "shop.example.org"]).await.data();
    flynn(&["export", "-f", "shop.tar"]).await.assert_eq(0, "", "");
    let all = ["app.json", "routes.json", "release.json", "artifacts.json", "formation.json"];
    assert_eq!(members(&rig, "shop.tar"), all);
    let piped = flynn(&["export"]).await;
    file(&rig.home.work, "piped.tar", &piped.stdout);
    assert_eq!((members(&rig, "piped.tar"), piped.stderr.as_str()), (all.map(str::to_owned).into(), ""));

    rig.flynn(&["import", "-f", "shop.tar"]).await.assert_eq(
        1,
        "",
        "object_exists: application \"shop\" already exists\n",
    );
    let imported = "Imported new (added 1 routes, provisioned 0 resources)\n";
    rig.flynn(&["import", "-n", "new", "-f", "shop.tar"]).await.assert_eq(0, imported, "");
    let release = rig.get("/apps/new/release").await;
    assert_eq!((&release["env"], &release["artifacts"]), (&json!({ "A": "1" }), &json!([release["artifacts"][0]])));
    let web = &release["processes"]["web"];
    assert_eq!((&web["service"], &web["ports"][0]["service"]["name"]), (&json!("new-web"), &json!("new-web")));
    let path = format!("/apps/new/formations/{}", release["id"].as_str().unwrap());
    assert_eq!(rig.get(&path).await["processes"], json!({ "web": 2 }));

    // An archive repacked by another tool, imported while all its routes are in use.
    let repack = "tar xf shop.tar && mv shop other && tar cf other.tar $(ls -r other/*)";
    let packed = std::process::Command::new("sh").args(["-ec", repack]).current_dir(&rig.home.work).status();
    assert!(packed.unwrap().success());
    let imported = "Imported again (added 1 routes, provisioned 0 resources)\n";
    rig.flynn(&["import", "-r", "-n", "again", "-f", "other.tar"]).await.assert_eq(0, imported, "");

    // In another cluster, its routes are free.
    let elsewhere = Rig::start().await;
    std::fs::copy(rig.home.work.join("shop.tar"), elsewhere.home.work.join("shop.tar")).unwrap();
    let imported = "Imported moved (added 3 routes, provisioned 0 resources)\n";
    elsewhere.flynn(&["import", "--routes", "--name", "moved", "-f", "shop.tar"]).await.assert_eq(0, imported, "");
    let routes = elsewhere.get("/apps/moved/routes").await;
    let route = routes.as_array().unwrap().iter().find(|route| route["domain"] == "shop.example.org").unwrap();
    assert_eq!((&route["service"], &route["sticky"]), (&json!("moved-web"), &json!(true)));
}

/// Exports the app `shop` after these commands, and imports it into a new cluster with its routes.
async fn move_shop(rig: &Rig, lines: &[&str]) -> (Rig, CommandOutput) {
    for line in lines.iter().chain(&["export -f shop.tar"]) {
        rig.flynn(&[vec!["-a", "shop"], line.split(' ').collect()].concat()).await.data();
    }

    let elsewhere = Rig::start().await;
    std::fs::copy(rig.home.work.join("shop.tar"), elsewhere.home.work.join("shop.tar")).unwrap();
    let output = elsewhere.flynn(&["import", "-r", "-f", "shop.tar"]).await;
    (elsewhere, output)
}

async fn enable_automatic_certificates(rig: &Rig) {
    let config = json!({ "enabled": true, "contact_email": "ops@example.com", "terms_of_service_agreed": true });
    let _: Value = rig.send(Method::PUT, "/acme/config", &config).await;
}

#[tokio::test]
async fn an_app_moves_with_its_paths_to_a_cluster_without_automatic_certificates() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    enable_automatic_certificates(&rig).await;

    let lines = ["route add http shop.org", "route add http shop.org/api/", "route add http --auto-tls auto.org"];
    let (_, output) = move_shop(&rig, &lines).await;

    assert_eq!(output.stdout, "Imported shop (added 3 routes, provisioned 0 resources)\n", "{output:?}");
    assert!(output.stderr.starts_with("The route auto.org/ was not added: "), "{output:?}");
}

#[tokio::test]
async fn a_path_keeps_its_password_if_the_new_cluster_refuses_its_route() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    enable_automatic_certificates(&rig).await;

    let lines = ["route add http shop.org", "route add http --auto-tls --basic-auth ann:secret shop.org/admin/"];
    let (elsewhere, output) = move_shop(&rig, &lines).await;

    let routes = elsewhere.get("/apps/shop/routes").await;
    let site = routes.as_array().unwrap().iter().find(|route| route["domain"] == "shop.org").unwrap();
    let policy = &elsewhere.get("/apps/shop/route-policies").await[site["id"].as_str().unwrap()];
    assert!(policy["users"].to_string().contains("ann:"), "{policy} after {output:?}");
    assert!(output.stderr.contains("The route shop.org/ has got the restriction of shop.org/admin/"), "{output:?}");
}

#[tokio::test]
async fn a_public_site_with_a_protected_path_moves_as_it_is() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let domain = rig.get("/apps/shop/routes").await[0]["domain"].as_str().unwrap().to_owned();

    let (elsewhere, output) = move_shop(&rig, &[&format!("route add http --basic-auth ann:x {domain}/admin/")]).await;

    output.assert_eq(0, "Imported shop (added 2 routes, provisioned 0 resources)\n", "");
    let policies = elsewhere.get("/apps/shop/route-policies").await;
    for route in elsewhere.get("/apps/shop/routes").await.as_array().unwrap() {
        let has_password = policies[route["id"].as_str().unwrap()]["users"].is_array();
        assert_eq!(has_password, route["path"] == "/admin/", "{route} in {policies}");
    }

    // Beside the original, which keeps its routes, the import names the protection that it could not bring.
    let beside = rig.flynn(&["import", "-r", "-n", "copy", "-f", "shop.tar"]).await;
    assert!(beside.stderr.contains(&format!("the protected route {domain}/admin/ was not added")), "{beside:?}");
}

#[tokio::test]
async fn a_private_app_stays_private_after_an_import() {
    let rig = Rig::start().await;
    rig.app("shop").await;
    let remove = format!("route remove {}", rig.get("/apps/shop/routes").await[0]["domain"].as_str().unwrap());

    let (elsewhere, output) = move_shop(&rig, &[&remove]).await;

    output.assert_eq(0, "Imported shop (added 0 routes, provisioned 0 resources)\n", "");
    assert_eq!(elsewhere.get("/apps/shop/routes").await, json!([]));
}

#[tokio::test]
async fn an_app_that_needs_the_volumes_of_its_project_is_imported_with_a_warning() {
    let rig = Rig::start().await;
    let app = rig.app("shop").await;
    rig.release(&app, json!({ "meta": { BORROWED_VOLUMES: "db app data" } })).await;

    let (elsewhere, output) = move_shop(&rig, &[]).await;

    assert!(output.status == 0 && output.stderr.contains("the volumes of another app"), "{output:?}");
    assert_eq!(elsewhere.current().await["meta"][BORROWED_VOLUMES], Value::Null);
}

#[tokio::test]
async fn an_incomplete_archive_creates_no_app() {
    let rig = Rig::start().await;
    rig.flynn(&["import"]).await.assert_eq(1, "", "missing app.json\n");
    rig.app("shop").await;
    rig.flynn(&["-a", "shop", "export", "-f", "shop.tar"]).await.data();
    let bytes = std::fs::read(rig.home.work.join("shop.tar")).unwrap();
    std::fs::write(rig.home.work.join("half.tar"), &bytes[..1024]).unwrap();
    let output = rig.flynn(&["import", "-n", "new", "-f", "half.tar"]).await;
    assert!(output.status == 1 && output.stderr.starts_with("the archive is not complete"), "{output:?}");
    let wrong = file(&rig.home.work, "wrong", "{}");
    assert_eq!(rig.flynn(&["import", "-n", "new", "-f", &wrong]).await.status, 1);
    assert_eq!(rig.get("/apps").await.as_array().unwrap().len(), 1);
}
