//! Users' text arrives unchanged, from any editor, and stays text.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use flynn_test_support::checkout;
use serde_json::json;

use crate::rig::{Home, Rig};

#[tokio::test]
async fn setting_variables_from_a_dotenv_file_works_in_any_encoding() {
    let rig = Rig::start().await;
    rig.shop().await;
    let text = "\u{feff}# the shop\r\nA=Köln\r\nexport B='p$w'\r\nPEM=\"a\r\nb\"\r\nC=file\r\n";
    let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (number, bytes) in [("1", text.as_bytes()), ("2", &utf16)] {
        std::fs::write(rig.home.work.join(".env"), bytes).unwrap();
        rig.flynn(&["-a", "shop", "env", "set", "--file", ".env", &format!("C={number}")]).await.data();
        assert_eq!(rig.current().await["env"], json!({ "A": "Köln", "B": "p$w", "PEM": "a\nb", "C": number }));
    }
    let from_input = async |text| rig.home.flynn_with(&["-a", "shop", "env", "set", "-f", "-"], &[], text).await;
    from_input("A=2\nsecret\n").await.assert_eq(1, "", "-: line 2: expected NAME=value\n");
    from_input("B=3").await.data();
    assert_eq!(rig.current().await["env"], json!({ "A": "Köln", "B": "3", "PEM": "a\nb", "C": "2" }));
}

#[tokio::test]
async fn a_person_copies_variables_from_heroku_as_json_and_every_value_stays_as_it_is() {
    let rig = Rig::start().await;
    rig.shop().await;
    let from_input = async |text: &str| rig.home.flynn_with(&["-a", "shop", "env", "set", "-f", "-"], &[], text).await;
    let variables = json!({ "A": r#"{"private_key":"BEGIN\nabc"}"#, "B": "it's `great`!\n$HOME" });

    from_input(&format!("{variables:#}")).await.data();
    assert_eq!(rig.current().await["env"], variables);

    let reason = "-: line 2: expected a JSON object whose values are strings\n";
    from_input("{\n\"PIN\": 1234, \"A\": \"1\"\n}").await.assert_eq(1, "", reason);
}

#[tokio::test]
async fn setting_a_variable_in_latin_1_is_refused() {
    let home = Home::new();
    let output = home.command(&["env", "set"]).arg(OsStr::from_bytes(b"CITY=K\xf6ln")).output().await.unwrap();
    let message = "argument 3 is not valid UTF-8: set the terminal to UTF-8\n";
    assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stderr)), (Some(1), message));
}

#[tokio::test]
async fn adding_a_route_with_a_path_from_a_browser_decodes_it() {
    let rig = Rig::start().await;
    rig.shop().await;
    let add = async |address| rig.flynn(&["-a", "shop", "route", "add", "http", address]).await;
    add("shop.example").await.data();
    add("shop.example/a%20b/").await.data();
    let routes = rig.get("/apps/shop/routes").await;
    assert!(routes.as_array().unwrap().iter().any(|route| route["path"] == "/a b/"), "{routes}");
    assert_eq!(add("shop.example/a?b=1").await.status, 1);
}

#[tokio::test]
async fn completing_a_cluster_name_in_bash_quotes_it() {
    let home = Home::new();
    home.add_clusters(&[("Production $(EU) *", "https://controller.example", "key")]);
    let script = r#"flynn() { "$0" "$@"; }; eval "$(flynn completion bash)"; COMP_CWORD=2
        for start in P X; do COMP_WORDS=(flynn -c $start); _flynn; echo "${#COMPREPLY[@]} ${COMPREPLY[*]}"; done"#;
    let mut bash = tokio::process::Command::new("bash");
    bash.args(["-c", script]).arg(checkout::program("flynn")).env("FLYNNRC", home.config_path());
    let output = bash.output().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "1 Production\\ \\$\\(EU\\)\\ \\*\n0 \n", "{output:?}");
}
