//! Backups of Go Flynn are restored in both ways, and its client's jobs reach the blob store.

use std::path::PathBuf;
use std::process::Command;

use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, block_on};
use flynn_types::host::attach::{Frame, PROTOCOL, STREAM_STDIN, STREAM_STDOUT};
use http::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::released_state_opens::samples_of;
use crate::users_push_code::{Repository, assert_contains};

fn go_backup(platform: &Platform) -> PathBuf {
    let mut script = Command::new("bash");
    script.args(["-c", include_str!("go_flynn_users_move_in.sh"), "bash"]);
    script.arg(samples_of("c1e8124").join("cluster-backup.tar")).current_dir(platform.cluster.dir());
    assert!(script.status().unwrap().success());
    platform.cluster.dir().join("go.tar")
}

fn assert_shop_works(platform: &Platform, shell: &Repository<'_>) {
    platform.wait_for_response("shop", "written by c1e8124", CHANGE_TIMEOUT).unwrap();
    assert_contains(&shell.run("flynn -a shop pg psql -- -c 'CREATE TABLE copies AS TABLE orders'"), &["SELECT 1000"]);
}

/// Runs the blob store's release in the app `shop`, as Go Flynn's client does. Returns the output.
fn transfer(platform: &Platform, command: &str, input: &[&str]) -> String {
    let release = platform.call(Method::GET, "/apps/blobstore/release", Value::Null).unwrap();
    let args: Vec<_> = command.split(' ').collect();
    let job = json!({ "release": release["id"], "args": args, "disable_log": true });
    let client = platform.client().unwrap();

    let mut received = Vec::new();
    block_on(async {
        let mut connection = client.upgrade("/apps/shop/jobs", &job, PROTOCOL).await.unwrap();
        for text in input {
            let frame = Frame::Data { stream: STREAM_STDIN, payload: text.as_bytes().to_vec() };
            connection.write_all(&frame.encode()).await.unwrap();
        }
        tokio::time::timeout(CHANGE_TIMEOUT, connection.read_to_end(&mut received)).await.unwrap().unwrap();
    });
    assert!(received.ends_with(&Frame::Exit(0).encode()), "{}", String::from_utf8_lossy(&received));

    let mut output = Vec::new();
    while let Some((frame, used)) = Frame::decode(&received).unwrap() {
        received.drain(..used);
        if let Frame::Data { stream: STREAM_STDOUT, payload } = frame {
            output.extend(payload);
        }
    }
    String::from_utf8(output).unwrap()
}

#[test]
fn new_hosts_are_bootstrapped_from_a_go_backup() {
    let platform = Platform::hosts(ClusterOptions::default()).unwrap();

    let output = platform.bootstrap_command().unwrap().arg("--from-backup").arg(go_backup(&platform)).output().unwrap();

    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
    assert_contains(&printed, &["the redis resource", "of the app shop is kept without its data"]);
    let user = User::at(&platform).unwrap();
    let shell = Repository::new(&platform, &user, "shell");
    assert_shop_works(&platform, &shell);
    shell.run("flynn -a shop resource remove -y redis");
}

#[test]
fn an_isolated_cluster_takes_a_go_backup_and_serves_the_go_client() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let shell = Repository::new(&platform, &user, "shell");

    let printed = shell.run(&format!("flynn cluster restore -q -y --file {}", go_backup(&platform).display()));
    assert_contains(&printed, &["shop: restored, without its data of redis"]);
    assert_shop_works(&platform, &shell);

    let url = format!("http://blobstore.discoverd/slugs/layers/{}.squashfs", "a".repeat(64));
    transfer(&platform, &format!("curl --request PUT --upload-file - {url}"), &["layer", ""]);
    let response = transfer(&platform, &format!("curl --include --http1.1 --location --raw {url}"), &[]);
    assert_contains(&response.to_lowercase(), &["http/1.1 200", "content-length: 5\r\n", "\r\n\r\nlayer"]);

    shell.run("flynn -a shop pg psql -- -c 'ALTER TABLE copies ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY'");
    assert_contains(&shell.refused("flynn -a shop pg dump -q -f shop.dump"), &["ALTER TABLE copies NO FORCE"]);
}
