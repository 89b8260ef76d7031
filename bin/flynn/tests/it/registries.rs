//! Logins at registries for an app's builds (`docs/apps/dockerfiles.md`).

use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::rig::Rig;
use crate::terminal::in_terminal;

/// Returns the registry logins of the builds of `shop`, and asserts that its jobs have none.
async fn logins(rig: &Rig) -> Value {
    let release = rig.current().await;
    assert_eq!(release["env"]["DOCKER_AUTH_CONFIG"], Value::Null);
    let text = release["processes"]["slugbuilder"]["env"]["DOCKER_AUTH_CONFIG"].as_str().unwrap().to_owned();
    serde_json::from_str::<Value>(&text).unwrap()["auths"].take()
}

#[tokio::test]
async fn a_registry_password_is_read_without_echo_stored_and_removed() {
    let rig = Rig::start().await;
    rig.shop().await;
    let mut script = in_terminal(&rig.home, "-a shop docker set-login ghcr.io me");
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keys = script.stdin.take().unwrap();
    let mut screen = script.stdout.take().unwrap();
    let question = "Password or token of me at ghcr.io: ";
    let mut screen_text = Vec::new();
    while !screen_text.ends_with(question.as_bytes()) {
        assert!(screen.read_buf(&mut screen_text).await.unwrap() > 0, "{}", String::from_utf8_lossy(&screen_text));
    }
    keys.write_all(b"tr0ub4dox\x7fr\r").await.unwrap();
    screen.read_to_end(&mut screen_text).await.unwrap();
    let screen_text = String::from_utf8(screen_text).unwrap();
    assert!(
        screen_text.ends_with("Builds of shop fetch from ghcr.io as me.\r\n") && !screen_text.contains("tr0ub"),
        "{screen_text:?}"
    );
    // "me:tr0ub4dor"
    assert_eq!(logins(&rig).await["ghcr.io"]["auth"], "bWU6dHIwdWI0ZG9y");

    let words = ["-a", "shop", "docker", "set-login", "quay.io", "you"];
    rig.home.flynn_with(&words, &[], "token\n").await.assert_eq(0, "", "Builds of shop fetch from quay.io as you.\n");
    let logout = rig.flynn(&["-a", "shop", "docker", "logout", "ghcr.io"]).await;
    logout.assert_eq(0, "", "Builds of shop have no login for ghcr.io.\n");
    let left = logins(&rig).await;
    assert_eq!(left.as_object().unwrap().keys().collect::<Vec<_>>(), ["quay.io"]);
}
