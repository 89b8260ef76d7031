//! Repositories as people have them: several apps in one, Dockerfiles with today's syntax, files from Windows.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains, utf16};

const DOCKERFILE: &str = r#"FROM scratch AS base
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
ARG VERSION=v1.2.3 WWW=/www PEM
SHELL ["/bin/sh", "-euc"]
FROM --platform=$BUILDPLATFORM base
ARG BUILDARCH
ENV A=${NOTHING-default} B=${VERSION#v} C=${VERSION%.*} D=${VERSION/v/release-} CERT=$PEM
COPY . $WWW
RUN SECRET_KEY_BASE_DUMMY=1 true
RUN <<EOF
#!/bin/awk -f
BEGIN { print ENVIRON["A"], ENVIRON["B"], ENVIRON["C"], ENVIRON["D"], ENVIRON["BUILDARCH"] > "/www/index.html" }
EOF
CMD httpd -f -p 8080 -h /www
"#;

/// Rebuilds the same commit into a page of the same size, and requests it with the old and the new ETag.
const REBUILD: &str = r#"
page() { curl -s -H 'Host: site.demo.localhost' -o /dev/null "$@" http://$ADDRESS/; }
old=$(page -w '%header{etag}')
page -w '%{http_code} ' -H "If-None-Match: $old"
{ flynn env set API=two; flynn build again; } >&2
page -w '%{http_code} ' -H "If-None-Match: $old"
page -w '%{http_code}' -H "If-None-Match: $(page -w '%header{etag}')"
"#;

fn one_folder_is_built_by_a_dockerfile_from_windows(platform: &Platform, code: &Repository<'_>) {
    code.write("apps/api/Dockerfile.prod", &utf16(DOCKERFILE));
    code.write("apps/api/.dockerignore", &utf16("notes.txt\n"));
    code.run("cp /bin/busybox apps/api; echo ok >apps/api/healthz");
    code.commit("apps/api/notes.txt", "secret\n");
    let output = code.run(
        r#"flynn create api; flynn env set PEM="$(printf 'one\n\ttwo')"
        flynn meta set build.folder=apps/api build.dockerfile=Dockerfile.prod health.path=/healthz
        git push flynn main"#,
    );
    assert_contains(
        &output,
        &["Using the folder apps/api", "SECRET_KEY_BASE is set to a random value", "Application deployed"],
    );
    platform.wait_for_response("api", "default 1.2.3 v1.2 release-1.2.3 amd64", CHANGE_TIMEOUT).unwrap();
    assert_eq!(platform.get("api", "/notes.txt").unwrap().status, 404);
    assert_eq!(code.run(r#"flynn run sh -c 'echo "$CERT $LANG ${VERSION-none}"'"#), "one\n\ttwo C.UTF-8 none\n");
    assert_contains(&code.run("flynn release show --json"), &[r#""path":"/healthz""#]);
}

fn a_failing_heredoc_script_fails_the_push(code: &Repository<'_>) {
    let script = "SHELL [\"/bin/sh\", \"-c\"]\nRUN <<EOF\n#!/bin/sh -eu\ncp /no/such/file /www\necho built\nEOF\n";
    code.commit("apps/api/Dockerfile.prod", &format!("{DOCKERFILE}{script}"));
    assert_contains(&code.refused("git push flynn main"), &["/no/such/file", "the build failed"]);
}

fn another_folder_is_a_static_site(platform: &Platform, code: &Repository<'_>) {
    code.write("site/$dist/docs/index.html", b"docs\n");
    code.write("site/$dist/index.html", b"home\n");
    code.commit("site/Staticfile", "root: \"$dist\"\n");
    code.run("git remote remove flynn; flynn create site; flynn meta set build.folder=site");
    code.run("flynn env set UID=1000 app=shop; git push flynn main");
    platform.wait_for_response("site", "home", CHANGE_TIMEOUT).unwrap();
    let address = platform.cluster.host(0).ip();
    let curl = format!("curl -s -H 'Host: site.demo.localhost' -o /dev/null 'http://{address}/docs?a=1'");
    assert_eq!(code.run(&format!("{curl} -w '%{{http_code}} %header{{location}}'")), "301 /docs/?a=1");
    assert_eq!(platform.get("site", "/docs/").unwrap().text(), "docs\n");
    assert_eq!(platform.get("site", "/missing").unwrap().status, 404);
}

fn a_rebuilt_page_gets_a_new_etag(platform: &Platform, code: &Repository<'_>) {
    let address = platform.cluster.host(0).ip();
    let file_time = || code.run("flynn run stat -c %Y Staticfile").trim().parse::<u64>().unwrap();
    let before = file_time();
    code.run(&format!("until [ $(date +%s) -gt {before} ]; do sleep 0.1; done"));
    assert_eq!(code.run(&format!("ADDRESS={address}; exec 2>../rebuild; {REBUILD}")), "304 200 304");
    assert!(file_time() > before, "apps that serve files themselves make ETags of the time");
}

fn an_app_stays_on_its_stack_until_it_is_moved(code: &Repository<'_>) {
    let runs_on = |name: &str, number: &str| {
        let image = code.run(&format!("flynn -a gitreceive env get SLUGRUNNER_{number}_IMAGE_ID"));
        assert_contains(&code.run("flynn release show --json"), &[image.trim(), &format!(r#"stack":"{name}""#)]);
    };
    runs_on("debian-13", "13");
    code.run("flynn env set FLYNN_STACK=heroku-24; flynn build again; flynn env unset FLYNN_STACK");
    let output = code.run("git commit -qm next --allow-empty; git push flynn main");
    runs_on("heroku-24", "24");
    code.run(output.split_once("For newer languages: ").unwrap().1.lines().next().unwrap());
    runs_on("debian-13", "13");
}

fn content_that_git_does_not_push_is_named(code: &Repository<'_>) {
    let output = code.run(
        "git init -q site/theme; git -C site/theme -c user.name=P -c user.email=p@localhost commit -qm t --allow-empty
        git add -A; git commit -qm theme; git push flynn main",
    );
    assert_contains(&output, &["site/theme is a repository of its own: its files were not pushed"]);
    code.commit(".gitmodules", "[submodule \"theme\"]\npath = site/theme\nurl = ../theme.git\n");
    assert_contains(
        &code.refused("git push flynn main"),
        &["the submodule theme has the relative address ../theme.git"],
    );
    code.run("git reset -q --hard HEAD^");
}

fn code_without_a_process_type_is_not_called_deployed(code: &Repository<'_>) {
    code.commit("tools/Procfile", "# later\n");
    let output =
        code.run("git remote remove flynn; flynn create tools; flynn meta set build.folder=tools; git push flynn main");
    assert!(output.contains("`web: COMMAND`") && !output.contains("Application deployed"), "{output}");
}

fn a_new_app_gets_the_secret_that_its_framework_needs(code: &Repository<'_>) {
    code.write("blog/Procfile", b"web: /runner/static .\n");
    code.write("blog/bin/detect", b"#!/bin/sh\n");
    code.write("blog/bin/compile", b"#!/bin/sh\n");
    code.write("blog/bin/release", b"#!/bin/sh\necho 'secrets: [APP_KEY, OWN_KEY]'\n");
    code.run("chmod +x blog/bin/*; tar -czf blog/pack.tgz -C blog bin");
    code.commit("blog/.buildpacks", "file:///app/pack.tgz\n");
    code.run(
        "git remote remove flynn; flynn create blog; flynn meta set build.folder=blog; flynn env set OWN_KEY=mine",
    );
    assert_contains(&code.run("git push flynn main"), &["APP_KEY is set to a random value"]);
    let keys = || code.run("flynn env get APP_KEY; flynn env get OWN_KEY");
    let first = keys();
    assert_eq!(first.split_at(32).1, "\nmine\n");
    code.run("flynn build again");
    assert_eq!(keys(), first);
    // A new key would make the data of a running app unreadable.
    assert_contains(
        &code.run("flynn env unset APP_KEY; flynn build again"),
        &["may need a secret: flynn env set APP_KEY="],
    );
}

mod slow {
    use super::*;

    #[test]
    fn everyday_repositories_deploy() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let code = Repository::new(&platform, &user, "code");
        one_folder_is_built_by_a_dockerfile_from_windows(&platform, &code);
        a_failing_heredoc_script_fails_the_push(&code);
        another_folder_is_a_static_site(&platform, &code);
        a_rebuilt_page_gets_a_new_etag(&platform, &code);
        an_app_stays_on_its_stack_until_it_is_moved(&code);
        content_that_git_does_not_push_is_named(&code);
        code_without_a_process_type_is_not_called_deployed(&code);
        a_new_app_gets_the_secret_that_its_framework_needs(&code);
    }
}
