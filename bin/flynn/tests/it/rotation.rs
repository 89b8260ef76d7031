//! Rotations and invitations, against a stub. The real ones need database servers and a mail server.

use serde_json::{Value, json};

use crate::operations::against;

const ATTACHMENTS: &str = "GET /apps/shop/attachments";
const ROTATE: &str = "POST /apps/shop/resources/1/rotate";

fn attachments() -> [Value; 1] {
    let resource = json!({ "id": "1", "env": { "DATABASE_URL": "[hidden]", "DATABASE_POOL_URL": "[hidden]" } });
    [json!([{ "resource": resource, "provider_name": "postgres", "is_main": true }])]
}

fn operation(state: &str) -> [Value; 1] {
    [json!({ "id": "7", "app": "shop", "description": "Rotate", "state": state, "error": "web.1 has crashed" })]
}

#[tokio::test]
async fn a_person_rotates_a_password_and_waits_for_the_result() {
    let (attachments, running, succeeded) = (attachments(), operation("running"), operation("succeeded"));
    let script = [(ATTACHMENTS, &attachments[..]), (ROTATE, &running), ("GET /apps/shop/operations/7", &succeeded)];

    let (output, changes) = against(&script, &["resource", "rotate", "postgres"]).await;

    assert!(output.status == 0 && output.stderr.ends_with("the old one no longer works.\n"), "{output:?}");
    assert_eq!(changes, [ROTATE]);
}

#[tokio::test]
async fn a_script_that_removes_a_person_rotates_only_when_it_says_so() {
    let databases = ["broken", "1"].map(|id| json!({ "id": id, "name": "postgres", "can_rotate": true }));
    let script: [(_, &[_]); 5] = [
        ("GET /teams/web", &[json!({ "name": "web" })]),
        ("DELETE /teams/web/members/ann", &[json!(200)]),
        ("GET /users/ann/footprint", &[json!({ "apps": [{ "app": "shop", "databases": databases }] })]),
        ("POST /apps/shop/resources/broken/rotate", &operation("failed")),
        (ROTATE, &operation("succeeded")),
    ];

    let (output, changes) = against(&script, &["team", "remove", "web", "ann"]).await;
    assert!(output.status == 0 && output.stderr.ends_with("  flynn -a shop resource rotate 1\n"), "{output:?}");
    assert_eq!(changes.len(), 1);

    let (output, changes) = against(&script, &["team", "remove", "--rotate", "web", "ann"]).await;
    assert!(
        output.status == 1 && output.stderr.ends_with("again:\n  flynn -a shop resource rotate broken\n"),
        "{output:?}"
    );
    assert_eq!(changes.last().unwrap(), ROTATE);
}

#[tokio::test]
async fn an_analyst_gets_the_read_only_address() {
    let env = json!({ "DATABASE_URL": "postgres://ro", "DATABASE_POOL_URL": "[hidden]" });
    let script: [(_, &[_]); 5] = [
        (ATTACHMENTS, &attachments()),
        ("GET /apps/shop/permissions/reveal", &[json!(200)]),
        ("GET /apps/shop/resources/1/read-only", &[json!({})]),
        ("PUT /apps/shop/resources/1/read-only", &[json!({ "env": env })]),
        ("DELETE /apps/shop/resources/1/read-only", &[json!(200)]),
    ];

    against(&script, &["resource", "read-only", "postgres"]).await.0.assert_eq(0, "postgres://ro\n", "");

    let (_, changes) = against(&script, &["resource", "read-only", "--remove", "postgres"]).await;
    assert_eq!(changes, ["DELETE /apps/shop/resources/1/read-only"]);
}

#[tokio::test]
async fn a_person_who_moves_an_app_is_advised_to_rotate() {
    let script: [(_, &[_]); 4] = [
        (ATTACHMENTS, &attachments()),
        ("GET /apps/shop/access", &[json!({ "team": "web" }), json!({ "team": "data" })]),
        ("POST /apps/shop/access", &[json!(200)]),
        ("GET /apps/shop/permissions/read", &[json!(200)]),
    ];

    let (output, _) = against(&script, &["access", "move", "data"]).await;

    assert!(output.status == 0 && output.stderr.ends_with("  flynn -a shop resource rotate postgres\n"), "{output:?}");
}

#[tokio::test]
async fn an_inviter_learns_whether_the_link_was_mailed() {
    for (is_mailed, mail_error, expected) in
        [(true, "", "Mailed this link to ann."), (false, "no route", "Cannot mail the link: no route\nSend this link")]
    {
        let sent = json!({ "email": "ann", "url": "https://link", "is_mailed": is_mailed, "mail_error": mail_error });

        let (output, _) = against(&[("POST /invitations", &[sent])], &["user", "invite", "--admin", "ann"]).await;

        assert!(output.stdout == "https://link\n" && output.stderr.starts_with(expected), "{output:?}");
    }
}

#[tokio::test]
async fn an_older_cluster_removes_people_as_before_and_refuses_what_it_lacks() {
    let script: [(_, &[_]); 3] = [
        (ATTACHMENTS, &attachments()),
        ("GET /teams/web", &[json!({ "name": "web" })]),
        ("DELETE /teams/web/members/ann", &[json!(200)]),
    ];
    let (output, _) = against(&script, &["team", "remove", "web", "ann"]).await;
    output.assert_eq(0, "Removed ann from the team web.\n", "");

    for line in [
        "resource rotate postgres",
        "resource read-only postgres",
        "team quota web apps=5",
        "team require web nothing",
        "team remove --rotate web ann",
        "token create --team web ci",
        "user review ann",
        "user logins",
    ] {
        let (output, _) = against(&script, &line.split(' ').collect::<Vec<_>>()).await;
        assert!(output.status == 1 && output.stderr.ends_with(": update it\n"), "{line}: {output:?}");
    }
}
