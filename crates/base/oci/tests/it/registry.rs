use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use flynn_http::Client;
use flynn_oci::{Digest, Image, Login, Reference};
use http::{Method, Request, Response, StatusCode, header};
use tempfile::TempDir;

use crate::made::TestImage;

/// The reference registry (Debian's `docker-registry`; `script/setup` installs it), with one user.
struct Registry {
    address: String,
    client: Client,
    child: Child,
    _folder: TempDir,
}

/// `me` with the password `secret`, as `htpasswd -nbB` writes it: the registry takes no other hashes.
const USERS: &str = "me:$2b$04$eyMiKwzwFK.51dSksAiC4e2J43qkRpQYWRpOyG6wKTMT5MVHbaUbK\n";

impl Registry {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{}", flynn_test_support::port::reserve());
        let users = folder.path().join("users");
        std::fs::write(&users, USERS).unwrap();
        let config = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: {address}}}\n\
             auth: {{htpasswd: {{realm: test, path: {}}}}}\n",
            folder.path().join("data").display(),
            users.display()
        );
        std::fs::write(folder.path().join("config.yml"), config).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(folder.path().join("config.yml")).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().expect("docker-registry is installed by script/setup");
        let client = Client::new(&format!("http://{address}")).with_connect_patience(Duration::from_secs(30));
        let registry = Self { address, client, child, _folder: folder };
        // Only this request waits for it to listen.
        let _ = registry.client.get_text("/").await;
        registry
    }

    async fn send(&self, method: Method, url: &str, kind: &str, body: Vec<u8>) -> Response<Bytes> {
        let url = if url.starts_with('/') { format!("http://{}{url}", self.address) } else { url.to_owned() };
        let login = format!("Basic {}", base64::prelude::BASE64_STANDARD.encode("me:secret"));
        let request = Request::builder().method(method).uri(url).header(header::AUTHORIZATION, login);
        let request = request.header(header::CONTENT_TYPE, kind).body(Bytes::from(body)).unwrap();
        let answer = self.client.send_as_is(request, 1 << 20).await.unwrap();
        assert!(answer.status().is_success(), "{answer:?}");
        answer
    }

    async fn push(&self, made: &TestImage) {
        for bytes in [&made.config, &made.layers[0], &made.layers[1]] {
            let begun = self.send(Method::POST, "/v2/team/shop/blobs/uploads/", "", Vec::new()).await;
            let place = begun.headers()[header::LOCATION].to_str().unwrap();
            let url = format!("{place}&digest={}", Digest::of(bytes));
            self.send(Method::PUT, &url, "application/octet-stream", bytes.clone()).await;
        }
        let kind = "application/vnd.oci.image.manifest.v1+json";
        let answer =
            self.send(Method::PUT, "/v2/team/shop/manifests/v1", kind, made.manifest().to_string().into()).await;
        assert_eq!(answer.status(), StatusCode::CREATED);
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn an_image_is_fetched_by_who_may() {
    let (registry, made) = (Registry::start().await, TestImage::new());
    registry.push(&made).await;
    let fetch = |name: &str, password: Option<&str>| {
        let reference: Reference = format!("{}/{name}", registry.address).parse().unwrap();
        let login = password.map(|password| Login { user: "me".into(), password: password.into() });
        async move { Image::from_registry(&reference, login, "amd64").await }
    };
    made.is(&fetch("team/shop:v1", Some("secret")).await.unwrap()).await;
    let digest = Digest::of(made.manifest().to_string().as_bytes());
    made.is(&fetch(&format!("team/shop@{digest}"), Some("secret")).await.unwrap()).await;
    for (name, password, reason) in [
        ("team/shop:v1", None, "without a login"),
        ("team/shop:v1", Some("wrong"), "to this login"),
        ("team/shop:v2", Some("secret"), "the registry has no image"),
    ] {
        let said = fetch(name, password).await.unwrap_err().to_string();
        assert!(said.contains(reason), "{said}");
    }
}
