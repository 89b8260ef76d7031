//! An older backup does not open what people have closed since.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains};

fn wait_for_status(platform: &Platform, url: &str, status: &str) {
    let host = platform.cluster.host(0);
    let router = format!("::{}:", host.ip());
    let request = ["curl", "-sk", "-m", "10", "-o", "/dev/null", "-w", "%{http_code}", "--connect-to", &router, url];
    wait_until(CHANGE_TIMEOUT, &format!("{url} answers {status}"), || match host.output(request) {
        Ok(answer) if answer == status => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
}

#[test]
fn a_site_that_was_closed_after_its_backup_stays_closed_as_a_copy_and_when_restored() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let shop = Repository::new(&platform, &user, "shop");
    shop.commit("index.html", "shop");
    shop.run(
        "flynn create shop; flynn deployment min-uptime 0
         for path in api news; do flynn route add http shop.demo.localhost/$path/; done
         flynn route add http --basic-auth ann:old shop.demo.localhost/admin/",
    );

    // People are sent to the front page, although the route of a path is newer.
    let addresses = shop.run("git push flynn main 2>&1; flynn open --print");
    assert_contains(&addresses, &["http://shop.demo.localhost/ (build", "\nhttp://shop.demo.localhost/\n"]);

    shop.run("flynn cluster backup -q --file ../cluster.tar");
    shop.run(
        "flynn route update shop.demo.localhost/news/ --basic-auth ann:new
         flynn route update shop.demo.localhost/admin/ --basic-auth ann:new
         flynn route add http --basic-auth ann:new shop.demo.localhost/staff/
         flynn route remove shop.demo.localhost/api/
         flynn route update shop.demo.localhost/ --https-redirect --hsts 200",
    );

    shop.run("flynn cluster restore -q -y --file ../cluster.tar --app shop --as copy");
    wait_for_status(&platform, "https://copy.demo.localhost/", "200");
    wait_for_status(&platform, "http://copy.demo.localhost/", "308");
    for path in ["/news/", "/admin/", "/staff/"] {
        wait_for_status(&platform, &format!("https://ann:old@copy.demo.localhost{path}"), "401");
        // The app itself answers that it has no such page.
        wait_for_status(&platform, &format!("https://ann:new@copy.demo.localhost{path}"), "404");
    }

    // A restricted path that another app has taken over does not keep the app from being restored.
    shop.run(
        "flynn route remove shop.demo.localhost/admin/
         flynn create --remote '' office
         flynn -a office route add http shop.demo.localhost/admin/",
    );
    let report = shop.run("flynn cluster restore -q -y --file ../cluster.tar --app shop 2>&1");
    assert_contains(&report, &["Warning: shop.demo.localhost/admin was restricted"]);
    let returned = shop.run("flynn route --json");
    let routes: Vec<serde_json::Value> = serde_json::from_str(&returned).unwrap();
    let api = routes.iter().find(|route| route["path"] == "/api/").expect(&returned);
    assert_eq!(api["https_redirect"], true, "{api}");
    assert!(api["hsts"].to_string().contains("200"), "{api}");

    // The cluster has no room for the restricted path, so the open front page would take its requests.
    shop.run(
        "flynn -a office route remove shop.demo.localhost/admin/
         flynn -a controller env set MAX_ROUTES_PER_APP=4",
    );
    let refusal = shop.run("! flynn cluster restore -q -y --file ../cluster.tar --app shop 2>&1");
    let cause = "would serve shop.demo.localhost/admin without its restriction";
    assert_contains(&refusal, &["back on its previous release", cause, "MAX_ROUTES_PER_APP"]);
    wait_for_status(&platform, "https://shop.demo.localhost/", "200");
}
