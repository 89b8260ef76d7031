//! The clusters in `~/.flynnrc`.

use crate::rig::Home;

#[tokio::test]
async fn clusters_are_added_and_removed() {
    let home = Home::new();
    let add = async |words: &[&str]| home.flynn(&[&["cluster", "add", "--no-git"], words].concat()).await;
    let added = "Cluster \"foo\" added and set as default.\n";
    add(&["foo", "https://controller.foo.example.com", "KEY"]).await.assert_eq(0, "", added);
    let text = "default = \"foo\"\n\n[[cluster]]\n  Name = \"foo\"\n  Key = \"KEY\"\n  ControllerURL = \"https://controller.foo.example.com\"\n  GitURL = \"\"\n  ImageURL = \"https://images.foo.example.com\"\n\n";
    assert_eq!(home.config(), text);
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        assert_eq!(std::fs::metadata(home.config_path()).unwrap().permissions().mode() & 0o777, 0o600);
    }
    add(&["-p", "PIN", "test", "test.example.com", "KEY"]).await.assert_eq(0, "", "Cluster \"test\" added.\n");
    let exists = "Cluster \"test\" already exists in ~/.flynnrc\n";
    add(&["test", "other.example.com", "KEY"]).await.assert_eq(1, "", exists);
    let same = "A cluster with the URL \"https://controller.test.example.com\" already exists in ~/.flynnrc\n";
    add(&["new", "test.example.com", "KEY"]).await.assert_eq(1, "", same);
    let conflict = add(&["-f", "foo", "test.example.com", "KEY"]).await;
    assert!(conflict.status == 1 && conflict.stderr.contains("conflict with"), "{conflict:?}");
    add(&["-f", "-d", "foo", "foo.example.com", "KEY"]).await.assert_eq(0, "", added);
    let list = "NAME  CONTROLLER URL                       GIT URL  IMAGE URL\n\
                test  https://controller.test.example.com  (none)   https://images.test.example.com\n\
                foo   https://controller.foo.example.com   (none)   https://images.foo.example.com  (default)\n";
    home.flynn(&["cluster"]).await.assert_eq(0, list, "");
    home.flynn(&["cluster", "default"]).await.assert_eq(
        0,
        "NAME  URL\nfoo   https://controller.foo.example.com  (default)\n",
        "",
    );
    home.flynn(&["cluster", "default", "test"]).await.assert_eq(0, "", "\"test\" is now the default cluster.\n");
    let missing = "Cluster \"missing\" does not exist and cannot be set as default.\n";
    home.flynn(&["cluster", "default", "missing"]).await.assert_eq(1, "", missing);
    home.flynn(&["cluster", "remove", "nosuch"]).await.assert_eq(0, "", "");
    let next = "Cluster \"test\" removed and \"foo\" is now the default cluster.\n";
    home.flynn(&["cluster", "remove", "test"]).await.assert_eq(0, "", next);
    home.flynn(&["cluster", "remove", "foo"]).await.assert_eq(0, "", "Cluster \"foo\" removed.\n");
    assert_eq!((home.config().as_str(), home.config_path().exists()), ("", true));
}

#[tokio::test]
async fn git_gets_the_key_of_its_cluster_and_no_other() {
    let home = Home::new();
    home.add_clusters(&[("prod", "https://controller.prod.example.com", "")]);
    let ask = async |operation: &str, input: &str| home.flynn_with(&["git-credentials", operation], &[], input).await;
    let request = "protocol=https\nhost=git.prod.example.com\n\n";
    ask("get", request).await.assert_eq(
        0,
        "protocol=https\nusername=user\nhost=git.prod.example.com\npassword=test-key\n",
        "",
    );
    for (operation, input) in [
        ("get", "protocol=http\nhost=git.prod.example.com\n\n"),
        ("get", "protocol=https\nhost=git.example.com\n\n"),
        ("get", ""),
        ("store", request),
        ("erase", request),
    ] {
        ask(operation, input).await.assert_eq(0, "", "");
    }
    std::fs::write(home.config_path(), "no TOML").unwrap();
    ask("get", request).await.assert_eq(0, "", "");
    let broken = home.flynn(&["apps"]).await;
    assert!(broken.status == 1 && broken.stderr.contains(".flynnrc cannot be parsed: "), "{broken:?}");
}

#[tokio::test]
async fn environment_variables_select_cluster_and_app() {
    let home = Home::new();
    let nowhere = "http://127.0.0.1:9";
    home.add_clusters(&[("one", nowhere, ""), ("two", nowhere, "")]);
    let shown = |variables: &'static [(&'static str, &'static str)], words: &'static [&'static str]| {
        home.flynn_with(words, variables, "")
    };
    let unknown = |name: &str| format!("unknown cluster \"{name}\"\n");
    shown(&[("FLYNN_CLUSTER", "x")], &["apps"]).await.assert_eq(1, "", &unknown("x"));
    shown(&[("FLYNN_CLUSTER", "x")], &["-c", "y", "apps"]).await.assert_eq(1, "", &unknown("y"));
    let none = "no app found, run from a repo with a flynn remote or specify one with -a\n";
    shown(&[], &["env"]).await.assert_eq(1, "", none);
    let path = home.directory.path().join("other");
    let other = path.display().to_string();
    home.flynn_with(&["cluster"], &[("FLYNNRC", &other)], "").await.assert_eq(
        0,
        "NAME  CONTROLLER URL  GIT URL  IMAGE URL\n",
        "",
    );
}
