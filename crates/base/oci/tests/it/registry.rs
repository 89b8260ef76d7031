use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use flynn_http::Client;
use flynn_oci::{Digest, Image, Login, Reference};
use http::{Method, Request, Response, StatusCode, header};
use tempfile::TempDir;

use crate::fixture::TestImage;

/// The reference registry (Debian's `docker-registry`; `script/setup` installs it), with one user.
struct Registry {
    address: String,
    client: Client,
    child: Child,
    _directory: TempDir,
}

/// `me` with the password `secret`, as `htpasswd -nbB` writes it: the registry takes no other hashes.
const USERS: &str = "me:$2b$04$eyMiKwzwFK.51dSksAiC4e2J43qkRpQYWRpOyG6wKTMT5MVHbaUbK\n";

impl Registry {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{}", flynn_test_support::port::reserve());
        let users = directory.path().join("users");
        std::fs::write(&users, USERS).unwrap();
        let config = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: {address}}}\n\
             auth: {{htpasswd: {{realm: test, path: {}}}}}\n",
            directory.path().join("data").display(),
            users.display()
        );
        std::fs::write(directory.path().join("config.yml"), config).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(directory.path().join("config.yml")).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().expect("docker-registry is installed by script/setup");
        let client = Client::new(&format!("http://{address}")).with_connect_retry_timeout(Duration::from_secs(30));
        let registry = Self { address, client, child, _directory: directory };
        // Only this request waits for it to listen.
        let _ = registry.client.get_text("/").await;
        registry
    }

    async fn send(&self, method: Method, url: &str, kind: &str, body: Vec<u8>) -> Response<Bytes> {
        let url = if url.starts_with('/') { format!("http://{}{url}", self.address) } else { url.to_owned() };
        let login = format!("Basic {}", base64::prelude::BASE64_STANDARD.encode("me:secret"));
        let request = Request::builder().method(method).uri(url).header(header::AUTHORIZATION, login);
        let request = request.header(header::CONTENT_TYPE, kind).body(Bytes::from(body)).unwrap();
        let response = self.client.send_as_is(request, 1 << 20).await.unwrap();
        assert!(response.status().is_success(), "{response:?}");
        response
    }

    async fn push(&self, fixture: &TestImage) {
        for bytes in [&fixture.config, &fixture.layers[0], &fixture.layers[1]] {
            let upload = self.send(Method::POST, "/v2/team/shop/blobs/uploads/", "", Vec::new()).await;
            let location = upload.headers()[header::LOCATION].to_str().unwrap();
            let url = format!("{location}&digest={}", Digest::of(bytes));
            self.send(Method::PUT, &url, "application/octet-stream", bytes.clone()).await;
        }
        let kind = "application/vnd.oci.image.manifest.v1+json";
        let response =
            self.send(Method::PUT, "/v2/team/shop/manifests/v1", kind, fixture.manifest().to_string().into()).await;
        assert_eq!(response.status(), StatusCode::CREATED);
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn pulling_requires_valid_credentials() {
    let registry = Registry::start().await;
    let fixture = TestImage::new();
    registry.push(&fixture).await;
    let fetch = |name: &str, password: Option<&str>| {
        let reference: Reference = format!("{}/{name}", registry.address).parse().unwrap();
        let login = password.map(|password| Login { user: "me".into(), password: password.into() });
        async move { Image::from_registry(&reference, login, "amd64").await }
    };
    fixture.assert_matches(&fetch("team/shop:v1", Some("secret")).await.unwrap()).await;
    let digest = Digest::of(fixture.manifest().to_string().as_bytes());
    fixture.assert_matches(&fetch(&format!("team/shop@{digest}"), Some("secret")).await.unwrap()).await;
    for (name, password, reason) in [
        ("team/shop:v1", None, "without a login"),
        ("team/shop:v1", Some("wrong"), "to this login"),
        ("team/shop:v2", Some("secret"), "the registry has no image"),
    ] {
        let message = fetch(name, password).await.unwrap_err().to_string();
        assert!(message.contains(reason), "{message}");
    }
}
