//! Invitations and forgotten passwords, with a real mail server.

use std::process::Stdio;

use flynn_test_controller::{Company, PASSWORD};
use flynn_test_support::timeout::seconds;
use flynn_test_support::{install, port};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::accounts::turn_on_second_factor;

/// Prints the recipient and the link of each message.
const SERVER: &str = r#"
import email, email.policy, re, signal, sys
from aiosmtpd.controller import Controller

class Mailbox:
    async def handle_DATA(self, server, session, envelope):
        text = email.message_from_bytes(envelope.content, policy=email.policy.default).get_content()
        print(*envelope.rcpt_tos, re.search(r"https://\S+", text)[0], flush=True)
        return "250 OK"

Controller(Mailbox(), "127.0.0.1", int(sys.argv[1]), server_hostname="mail", ready_timeout=60).start()
print("ready", flush=True)
signal.pause()
"#;

struct MailServer {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl MailServer {
    async fn start_for(company: &Company) -> Self {
        let port = port::reserve().to_string();
        let mut command = Command::new("python3");
        command.args(["-c", SERVER, &port]).env("PYTHONPATH", install::notification_receivers());
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut server = Self { lines: BufReader::new(process.stdout.take().unwrap()).lines(), process };
        assert_eq!(server.next().await, "ready");

        let settings =
            json!({ "smtp_url": format!("smtp://127.0.0.1:{port}?tls=off"), "mail_from": "flynn@example.com" });
        company.controller.put("/notification-settings", &settings).await.says(200, "");
        server
    }

    async fn next(&mut self) -> String {
        tokio::time::timeout(seconds(30), self.lines.next_line()).await.expect("a mail").unwrap().unwrap()
    }
}

#[tokio::test]
async fn an_invitation_arrives_by_mail_or_the_inviter_learns_that_it_did_not() {
    let company = Company::new().await;
    let lead = company.member("lead", "web", "admin").await;
    let mut mail = MailServer::start_for(&company).await;
    let invite = async || -> Value {
        lead.post("/invitations", json!({ "email": "new@example.com", "team": "web" })).await.json()
    };

    let invitation = invite().await;
    assert_eq!(invitation["is_mailed"], true);
    assert_eq!(mail.next().await, format!("new@example.com {}", invitation["url"].as_str().unwrap()));

    mail.process.kill().await.unwrap();
    let invitation = invite().await;
    assert!(invitation["is_mailed"] == false && invitation["mail_error"] != "" && invitation["url"] != "");
}

#[tokio::test]
async fn a_forgotten_password_is_replaced_by_mail_but_the_second_factor_stays() {
    let company = Company::new().await;
    let mut old = company.join("lead", "web", "admin").await;
    let codes = turn_on_second_factor(&mut old).await;
    let (token, _) = company.deploy_token(&company.log_in_client(&mut old).await).await;
    let mut mail = MailServer::start_for(&company).await;

    let mut browser = company.browser("192.0.2.2");
    for name in ["nobody", "Lead"] {
        browser.post("/auth/forgot", json!({ "email": format!("{name}@example.com") })).await.says(200, "");
    }
    let line = mail.next().await;
    let secret = line.strip_prefix("lead@example.com https://dashboard.example.com/reset#").expect(&line);
    token.get("/apps").await.says(200, "");

    let form = |code: &str| json!({ "secret": secret, "password": "a new and long password", "code": code });
    browser.post("/auth/reset", form("")).await.says(200, r#""needs_code":true"#);
    browser.post("/auth/reset", form("123456")).await.says(401, "code");
    browser.post("/auth/reset", form(&codes[0])).await.says(200, r#""needs_code":false"#);
    browser.post("/auth/reset", form(&codes[1])).await.says(404, "was used");

    browser.get("/api/apps/shop", &[]).await.says(200, "");
    old.get("/api/apps", &[]).await.says(401, "");
    token.get("/apps").await.says(401, "");
    old.log_in("lead", PASSWORD, &codes[1]).await.says(401, "password");
}
