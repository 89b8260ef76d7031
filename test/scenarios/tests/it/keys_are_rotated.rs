//! An operator replaces the cluster's certificate and key. Stories of `apps_are_kept_out`.

use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};
use http::{Method, StatusCode};

use crate::users_push_code::{Repository, assert_contains};

/// Fails unless git trusts the server, and the server's key is good for the controller.
const GIT_WORKS: &str = "git ls-remote https://git.demo.localhost/shop.git";

pub(crate) fn the_certificate_is_replaced(platform: &Platform, user: &User<'_>) {
    let shell = Repository::new(platform, user, "certificate");
    shell.run("mkdir colleague; cp -a ~/.flynnrc ~/.flynn ~/.gitconfig colleague");
    let served = "flynn-host cli-add-command | cut -d ' ' -f 5";
    let before = shell.run(served);
    assert_contains(&shell.refused("echo x >x; flynn cluster certificate --tls-cert x --tls-key x"), &["certificate"]);
    let output = shell.run("flynn cluster certificate");
    let after = shell.run(served);
    assert!(before != after && output.contains(after.trim()), "{before} {after} {output}");
    shell.run(&format!("flynn apps; {GIT_WORKS}"));
    let as_colleague = |line: &str| format!("export HOME=$PWD/colleague; {line}");
    assert_contains(&shell.refused(&as_colleague("flynn apps")), &["did not match the provided pin"]);
    shell.run(&as_colleague("flynn cluster update-pin; flynn apps"));
}

/// The platform's own requests fail afterwards, because they have the old key.
pub(crate) fn the_key_is_replaced(platform: &Platform, user: &User<'_>) {
    let shell = Repository::new(platform, user, "key");
    let old = shell.run("flynn -a controller env get AUTH_KEY");
    shell.run(&format!("flynn -a tools env set TOKEN={old}"));
    let mut interrupted = user.start(["cluster", "rotate-key"]).unwrap();
    while interrupted.line().unwrap() != "giving it to gitreceive" {}
    interrupted.signal("KILL").unwrap();
    interrupted.wait().unwrap();
    assert_eq!(platform.api(Method::GET, "/apps", None).unwrap().status, StatusCode::OK);

    let output = shell.run("flynn cluster rotate-key");
    let new = shell.run("flynn -a controller env get AUTH_KEY");
    assert_contains(&output, &[&format!("The key is now {}.", new.trim()), "tools still has the old key"]);
    assert_eq!(platform.api(Method::GET, "/apps", None).unwrap().status, StatusCode::UNAUTHORIZED);
    for app in ["router", "gitreceive", "taffy"] {
        assert_eq!(shell.run(&format!("flynn -a {app} env get CONTROLLER_KEY")), new);
    }
    // Scheduler, worker and router still obey.
    shell.run(&format!("flynn -a shop env set A=1; flynn -a shop route add http new.demo.localhost; {GIT_WORKS}"));
    platform.wait_for_response("new", "shop", CHANGE_TIMEOUT).unwrap();
    platform.wait_until_healthy(CHANGE_TIMEOUT).unwrap();
}
