//! A build that finds a workspace on its host gives the same files as one that does not.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains};

/// Counts the app's builds in the cache. The birth time of a file tells whether it was unpacked again.
const BUILD: &str = r#"cd $1; head -c 1000 /dev/zero >$2/downloads; echo >>$2/builds
echo "build $(wc -l <$2/builds) has $(ls films | xargs) with the title $(cat films/title)."
[ $(stat -c %.9W films/title) != "$(cat $2/born)" ] || echo the films were kept
stat -c %.9W films/title >$2/born
if [ -e vandal ]; then touch -r films/title vandal; echo bad >films/title; touch -r vandal films/title; fi"#;
const KEPT: &str = "the films were kept";
const PATCHED: &str = "As in the last one: most of films";
const REELS: &str = "mkdir reels; cd reels; mkdir a b c; echo old | tee ../extra a/1 a/2 b/1 c/1 d e";
/// Directories, files and links take each other's places.
const CHANGES: [&str; 3] = [
    "cd reels; rm -r a b c d; echo new >b; ln -s d c; mkdir d f; echo new | tee d/1 f/1 \"f/-é *$(seq -s _ 60)\"; chmod +x e",
    "cd reels; rm b f/1; mkdir a b; echo again | tee a/2 b/2",
    "rm -r reels/d",
];
const LIST: &str = r#"export LC_ALL=C; find films -printf "%p %y %m %l\n" | sort; grep -r . films/reels | sort"#;

#[test]
fn a_large_folder_stays_on_the_host_and_follows_each_commit() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let site = Repository::new(&platform, &user, "site");
    site.commit("index.html", "one");
    site.add_buildpack("pack.tgz", BUILD);
    site.run("flynn create site; flynn meta set deploy.min_uptime=0; git push flynn main");
    site.run("flynn env set BUILDPACK_URL=http://site-web.discoverd:8080/pack.tgz");
    site.commit("Procfile", "web: /runner/static .\n");

    let state = platform.cluster.host(0).dir().join("state");
    let find_workspace = format!("find {} -maxdepth 6 -path '*/workspaces/*/kind' | grep .", state.display());
    let push = |change: &str, title: &str| {
        let output = site.run(&format!("{change}; git add -A; git commit -qm change; git push -f flynn main"));
        assert_eq!(platform.get("site", "/films/title").unwrap().text().trim(), title);
        wait_until(CHANGE_TIMEOUT, "the host has the workspace", || {
            site.attempt(&find_workspace).0.then_some(()).ok_or("no")
        })
        .unwrap();
        output
    };

    push(&format!("mkdir films; truncate -s 33M films/film; echo old >films/title; (cd films; {REELS})"), "old");
    assert_contains(&push("echo two >index.html", "old"), &["build 2 has", KEPT, "As in the last one: films"]);

    // The change keeps the file's size and its modification time.
    assert_contains(&push("touch vandal", "bad"), &[KEPT]);
    assert_contains(&push("rm vandal", "old"), &["build 4 has extra film reels title with the title old."]);

    let rewritten = push("git reset -q --hard HEAD~2; rm films/extra; echo new >films/title", "new");
    assert_contains(&rewritten, &["build 5 has film reels title with the title new.", PATCHED]);

    // Each change builds on those before it, while the folder's own layer stays.
    for change in CHANGES {
        assert_contains(&push(&format!("(cd films; {change})"), "new"), &[KEPT, PATCHED]);
        assert_eq!(site.run(&format!("flynn run bash -c '{LIST}' </dev/null")), site.run(LIST));
    }
    let output = push("rm -r films/reels; git checkout HEAD~3 films; truncate -s 34M films/film", "new");
    assert!(output.contains(KEPT) && !output.contains(PATCHED), "a large change has the folder packed: {output}");

    // Without the workspace, a build starts from the cache that the first one has stored.
    site.run(&format!("rm $({find_workspace})"));
    let output = push("echo three >index.html", "new");
    assert_contains(&output, &["build 2 has film reels title", "As in the last one: films"]);
    assert!(!output.contains(KEPT), "{output}");

    // A build by a Dockerfile gets all files.
    site.run("flynn create -r image image; cp /bin/busybox .; git rm -q Procfile");
    site.commit(
        "Dockerfile",
        "FROM scratch\nCOPY busybox films/title /\nRUN [\"/busybox\", \"sed\", \"s/^/title: /\", \"/title\"]\n",
    );
    assert_contains(&site.attempt("git push image main").1, &["title: new"]);
}
