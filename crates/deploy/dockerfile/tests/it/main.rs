//! Whole builds, each part by the very command of its job, in a folder that is the root of its process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{self, DefaultBodyLimit, State};
use axum::routing::{get, post, put};
use flynn_dockerfile::{Base, BuildStage, Dockerfile, Image, Order, Repository, tools};
use flynn_types::build::BUILD_URL;
use http::StatusCode;
use sha2::{Digest as _, Sha256};

const DOCKERFILE: &str = r#"FROM busybox AS build
ARG WORD=unsaid
ENV SAID="$WORD there"
WORKDIR /srv
COPY pages/* ./
RUN --mount=type=cache,target=/cache --mount=type=secret,id=KEY --mount=source=pages,target=/pages \
    --mount=type=tmpfs,target=/scratch \
    echo "$(id -u) $SAID $(cat /cache/*) $(cat /run/secrets/KEY /pages/index.html)" >>index.html; \
    echo kept >/cache/file; touch /pages/new /scratch/new; rm /etc/gone
USER me
RUN id -un >/tmp/who; ls / /srv; [ ! -e /scratch/new ]
FROM scratch
COPY --from=build --chown=7:8 /srv /tmp/who /www/
ADD --chown=5:6 data.tgz /data/
ADD --chmod=g=r,o= URL/fetched /www/
ADD --chown=5:6 URL/code.git#v1:pages /cloned
COPY --parents --exclude=*.tgz **/index.html data.* /kept/
EXPOSE 443 80
ENTRYPOINT ["/httpd"]
"#;

/// Of the first stage's image.
const ON_BUILD: &str = "COPY pages/index.html /triggered";

/// What a receiver has, and what its jobs have sent.
#[derive(Default)]
struct FakeReceiver {
    order: Order,
    source: Vec<u8>,
    number: usize,
    files: BTreeMap<usize, Bytes>,
    cache: Option<Bytes>,
    layers: Vec<Bytes>,
    /// As they were told.
    steps: Vec<usize>,
}

type Shared = State<Arc<Mutex<FakeReceiver>>>;

fn api(fake_receiver: &Arc<Mutex<FakeReceiver>>) -> Router {
    let add_layer = async |State(fake_receiver): Shared, extract::Path(id): extract::Path<String>, body: Bytes| {
        assert_eq!(hex::encode(Sha256::digest(&body)), id);
        fake_receiver.lock().unwrap().layers.push(body);
    };
    let give = async |State(fake_receiver): Shared, body: Bytes| {
        let mut fake_receiver = fake_receiver.lock().unwrap();
        let number = fake_receiver.number;
        fake_receiver.files.insert(number, body);
    };
    let given = async |State(fake_receiver): Shared, extract::Path(part): extract::Path<usize>| {
        fake_receiver.lock().unwrap().files[&part].clone()
    };
    let cache =
        async |State(fake_receiver): Shared| fake_receiver.lock().unwrap().cache.clone().ok_or(StatusCode::NOT_FOUND);
    // Any repository has the code itself.
    let repository = async |State(fake_receiver): Shared, extract::Query(wanted): extract::Query<Repository>| {
        assert!(wanted.url.ends_with("/code.git") && wanted.reference == "v1", "{wanted:?}");
        fake_receiver.lock().unwrap().source.clone()
    };
    let alive = async || Body::from_stream(futures_util::stream::pending::<std::io::Result<Bytes>>());
    Router::new()
        .route(
            "/dockerfile",
            get(async |State(fake_receiver): Shared| axum::Json(fake_receiver.lock().unwrap().order.clone())),
        )
        .route("/source", get(async |State(fake_receiver): Shared| fake_receiver.lock().unwrap().source.clone()))
        .route(
            "/cache",
            get(cache).put(async |State(fake_receiver): Shared, body| fake_receiver.lock().unwrap().cache = Some(body)),
        )
        .route("/image-layer/{id}", put(add_layer))
        .route("/files", put(give))
        .route("/files/{part}", get(given))
        .route(
            "/steps",
            post(async |State(fake_receiver): Shared, axum::Json(all)| fake_receiver.lock().unwrap().steps.push(all)),
        )
        .route("/repository", get(repository))
        .route("/alive", get(alive))
        .route("/fetched", get(async || "fetched\n"))
        .layer(DefaultBodyLimit::disable())
        .with_state(Arc::clone(fake_receiver))
}

/// What the command of a job runs: this program, with this name as its argument.
#[tokio::test]
async fn dockerfile() {
    if let Ok(url) = std::env::var(BUILD_URL) {
        flynn_dockerfile::build(&url).await.unwrap();
    }
}

fn sh(folder: &Path, line: &str) -> String {
    let output = Command::new("sh").args(["-ec", line]).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A folder with code, and who has it built.
struct Workshop {
    folder: tempfile::TempDir,
    fake_receiver: Arc<Mutex<FakeReceiver>>,
    url: String,
}

impl Workshop {
    async fn open() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let code = "mkdir -p code/pages; echo a page >code/pages/index.html; echo 1 >code/pages/secret
            mkdir data; echo 2 >data/file; tar -czf code/data.tgz -C data .; tar -C code -cf code.tar .";
        sh(folder.path(), code);
        tools::pack(std::fs::File::create(folder.path().join("tools.tar")).unwrap()).unwrap();
        let source = std::fs::read(folder.path().join("code.tar")).unwrap();
        let fake_receiver = Arc::new(Mutex::new(FakeReceiver { source, ..FakeReceiver::default() }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, api(&fake_receiver)).into_future());
        Self { folder, fake_receiver, url }
    }

    fn fake_receiver(&self) -> MutexGuard<'_, FakeReceiver> {
        self.fake_receiver.lock().unwrap()
    }

    /// The file system of a part's job.
    fn root(&self, number: usize, base: &Base) -> PathBuf {
        let root = self.folder.path().join(number.to_string());
        std::fs::create_dir_all(root.join("proc")).unwrap();
        sh(&root, "mkdir -p dev tmp .flynn/work; tar -xf ../tools.tar");
        if *base != Base::Scratch {
            sh(
                &root,
                "mkdir bin etc; cp /bin/busybox bin; for name in sh id cat rm ls touch; do ln -s busybox bin/$name; done
                echo me:x:1000:1001::/:/bin/sh >etc/passwd; touch etc/gone; chmod 1777 tmp",
            );
        }
        root
    }

    /// Runs the job of a part after this many of its steps; returns what people read.
    async fn build(&self, number: usize, root: &Path, part: &BuildStage, done: usize) -> String {
        let variables = [("WORD", "hello"), ("KEY", "hidden")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let on_build = if number == 0 { vec![ON_BUILD.to_owned()] } else { Vec::new() };
        let order = Order {
            dockerfile: DOCKERFILE.replace("URL", &self.url),
            base: Image { on_build, ..Image::default() },
            ignored: "**/secret\n".to_owned(),
            part: part.clone(),
            done,
            variables: variables.into(),
        };
        {
            let mut fake_receiver = self.fake_receiver();
            (fake_receiver.order, fake_receiver.number) = (order, number);
        }
        let mounts = "mount -t proc proc proc; mount --bind /dev dev; mount -t tmpfs work .flynn/work";
        let line = format!("{mounts}; exec chroot . {}", tools::COMMAND.join(" "));
        let mut job = tokio::process::Command::new("unshare");
        job.args(["--mount", "sh", "-ec", &line]).current_dir(root).env(BUILD_URL, &self.url);
        let output = job.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stages_become_an_image() {
    let workshop = Workshop::open().await;
    let plan = Dockerfile::parse(DOCKERFILE).unwrap().plan(&BTreeMap::new()).unwrap();
    let [build, last] = &plan[..] else { panic!("{plan:?}") };

    let root = workshop.root(0, &build.base);
    let said = workshop.build(0, &root, build, 0).await;
    // Nothing of the mounts is left but a cache's folder, and nothing came that is ignored.
    assert!(
        said.contains("/:\nbin\ncache\ndev\netc\nproc\nscratch\nsrv\ntmp\ntriggered\n\n/srv:\nindex.html\n"),
        "{said}"
    );
    // After the first command: the layer is for the next build alone. Its commands need not run again.
    let told = |fake_receiver: MutexGuard<'_, FakeReceiver>| (fake_receiver.steps.clone(), fake_receiver.layers.len());
    assert_eq!(told(workshop.fake_receiver()), (vec![6], 1));
    let said = workshop.build(0, &root, build, 6).await;
    assert!(said.contains("-----> RUN id") && !said.contains("COPY"), "{said}");

    let root = workshop.root(1, &last.base);
    workshop.build(1, &root, last, 0).await;
    assert_eq!(told(workshop.fake_receiver()), (vec![6, 7], 2));
    let fake_receiver = workshop.fake_receiver();
    let image = workshop.folder.path().join("image");
    std::fs::create_dir(&image).unwrap();
    std::fs::write(image.join("layer.tar"), &fake_receiver.layers[1]).unwrap();
    let texts = sh(&image, "tar -xf layer.tar; cat www/index.html www/who www/fetched");
    assert_eq!(texts, "a page\n0 hello there  hiddena page\nme\nfetched\n");
    let files = sh(&image, "find cloned data www kept -type f | sort | xargs stat -c '%n %u:%g %a'");
    let wanted = "cloned/index.html 5:6 644\ncloned/secret 5:6 644\ndata/file 5:6 644\nkept/pages/index.html 0:0 644\nwww/fetched 0:0 640\nwww/index.html 7:8 644\n\
                  www/who 7:8 644\n";
    assert_eq!(files, wanted);
    assert!(fake_receiver.cache.as_ref().is_some_and(|tar| tar.windows(4).any(|bytes| bytes == b"kept")));
}
