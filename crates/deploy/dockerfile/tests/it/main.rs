//! Complete builds. Each stage runs its job's real command in a chroot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{self, DefaultBodyLimit, State};
use axum::routing::{get, post, put};
use flynn_dockerfile::{Base, BuildStage, Dockerfile, Image, Order, Repository, builder_layer};
use flynn_types::build::BUILD_URL;
use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};

const DOCKERFILE: &str = r#"FROM busybox AS build
ARG WORD=unsaid
ENV SAID="$WORD there"
WORKDIR /srv
COPY pages/* yarn.lock* go.su[m] ./
RUN --mount=type=cache,target=/cache --mount=type=secret,id=KEY --mount=source=pages,target=/pages \
    --mount=type=tmpfs,target=/scratch --mount=type=tmpfs,target=/bin --mount=type=cache,target=/pages/built \
    --mount=source=pages/index.html,target=/etc/passwd \
    echo "$(id -u) $SAID $(cat /cache/*) $(cat /run/secrets/KEY /pages/index.html)" >>index.html; \
    [ "$(cat /etc/passwd) $WORD" = "a page hello" ] || exit; echo kept >/cache/file; touch /pages/new /scratch/new; rm /etc/gone; \
    (busybox setsid busybox sleep 30 & echo $! >/tmp/daemon)
USER me
WORKDIR /tmp/own/work
RUN --mount=type=cache,target=/tmp/owned,uid=${OWNER:-7},gid=8,mode=0770 --mount=type=tmpfs,target=/tmp/open \
    [ "$(busybox stat -c %u:%g:%a /tmp/owned) $(busybox stat -c %a /tmp/open)" = "7:8:770 1777" ] || exit; \
    (busybox sleep 0.1 & echo $! >/tmp/open/daemon); \
    busybox timeout 20 sh -c "while [ -e /proc/$(cat /tmp/open/daemon) ]; do busybox sleep 0.05; done" || exit; \
    id -un >/tmp/who; ls / /srv; [ ! -e /scratch/new ] && [ ! -e /proc/$(cat /tmp/daemon) ] && touch here ../above && [ /triggered -nt /etc/passwd ]
FROM scratch
COPY --from=build --chown=7:8 /srv /tmp/who /www/
ADD --chown=5:6 data.tgz /data/new/
ADD --chmod=g=r,o= URL/fetch%65d /www/
ADD --chown=5:6 URL/code.git#v1:pages /cloned
COPY --parents --exclude=*.tgz **/index.html data.* /kept/
EXPOSE 443 80
ENTRYPOINT ["/httpd"]
"#;

/// The trigger of the first stage's base image.
const ON_BUILD: &str = "COPY pages/index.html /triggered";

/// The inputs and uploads of the jobs.
#[derive(Default)]
struct FakeReceiver {
    order: Order,
    source: Vec<u8>,
    number: usize,
    files: BTreeMap<usize, Bytes>,
    cache: Option<Bytes>,
    layers: Vec<Bytes>,
    /// The reported checkpoints.
    steps: Vec<usize>,
}

type Shared = State<Arc<Mutex<FakeReceiver>>>;

fn api(fake_receiver: &Arc<Mutex<FakeReceiver>>) -> Router {
    let add_layer = async |State(fake_receiver): Shared, extract::Path(id): extract::Path<String>, body: Bytes| {
        assert_eq!(hex::encode(Sha256::digest(&body)), id);
        fake_receiver.lock().layers.push(body);
    };
    let put_outputs = async |State(fake_receiver): Shared, body: Bytes| {
        let mut fake_receiver = fake_receiver.lock();
        let number = fake_receiver.number;
        fake_receiver.files.insert(number, body);
    };
    let outputs = async |State(fake_receiver): Shared, extract::Path(stage): extract::Path<usize>| {
        fake_receiver.lock().files[&stage].clone()
    };
    let cache = async |State(fake_receiver): Shared| fake_receiver.lock().cache.clone().ok_or(StatusCode::NOT_FOUND);
    // Every repository contains the app's source.
    let repository = async |State(fake_receiver): Shared, extract::Query(expected): extract::Query<Repository>| {
        assert!(expected.url.ends_with("/code.git") && expected.reference == "v1", "{expected:?}");
        fake_receiver.lock().source.clone()
    };
    let alive = async || Body::from_stream(futures_util::stream::pending::<std::io::Result<Bytes>>());
    Router::new()
        .route("/dockerfile", get(async |State(fake_receiver): Shared| axum::Json(fake_receiver.lock().order.clone())))
        .route("/source", get(async |State(fake_receiver): Shared| fake_receiver.lock().source.clone()))
        .route(
            "/cache",
            get(cache).put(async |State(fake_receiver): Shared, body| fake_receiver.lock().cache = Some(body)),
        )
        .route("/image-layer/{id}", put(add_layer))
        .route("/files", put(put_outputs))
        .route("/files/{stage}", get(outputs))
        .route(
            "/steps",
            post(async |State(fake_receiver): Shared, axum::Json(all)| fake_receiver.lock().steps.push(all)),
        )
        .route("/repository", get(repository))
        .route("/alive", get(alive))
        .route("/fetch%65d", get(async || "fetched\n"))
        .layer(DefaultBodyLimit::disable())
        .with_state(Arc::clone(fake_receiver))
}

/// The job's entry point: its command runs this test binary with this test's name as the argument.
#[tokio::test]
async fn dockerfile() {
    if let Ok(url) = std::env::var(BUILD_URL) {
        flynn_dockerfile::build(&url).await.unwrap();
    }
}

fn sh(dir: &Path, line: &str) -> String {
    let output = Command::new("sh").args(["-ec", line]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Source code and a fake receiver.
struct Fixture {
    dir: tempfile::TempDir,
    fake_receiver: Arc<Mutex<FakeReceiver>>,
    url: String,
}

impl Fixture {
    async fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let code = "mkdir -p code/pages; echo a page >code/pages/index.html; echo 1 >code/pages/secret
            mkdir data; echo 2 >data/file; tar -czf code/data.tgz -C data .; tar --mtime=@1 -C code -cf code.tar .";
        sh(dir.path(), code);
        builder_layer::pack(std::fs::File::create(dir.path().join("tools.tar")).unwrap()).unwrap();
        let source = std::fs::read(dir.path().join("code.tar")).unwrap();
        let fake_receiver = Arc::new(Mutex::new(FakeReceiver { source, ..FakeReceiver::default() }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, api(&fake_receiver)).into_future());
        Self { dir, fake_receiver, url }
    }

    fn fake_receiver(&self) -> MutexGuard<'_, FakeReceiver> {
        self.fake_receiver.lock()
    }

    /// Creates the file system of a stage's job.
    fn root(&self, number: usize, base: &Base) -> PathBuf {
        let root = self.dir.path().join(number.to_string());
        std::fs::create_dir_all(root.join("proc")).unwrap();
        sh(&root, "mkdir -p dev tmp .flynn/work; tar -xf ../tools.tar");
        if *base != Base::Scratch {
            sh(
                &root,
                "mkdir bin etc; cp /bin/busybox bin; for name in sh id cat rm ls touch; do ln -s busybox bin/$name; done
                echo me:x:1000:1001::/:/bin/sh >etc/passwd; touch -d @2 etc/passwd; touch etc/gone; chmod 1777 tmp",
            );
        }
        root
    }

    /// Runs a stage's job, skipping `done` steps, and returns its output.
    async fn build(&self, number: usize, root: &Path, stage: &BuildStage, done: usize) -> String {
        let variables = [("WORD", "hello"), ("KEY", "hidden")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let on_build = if number == 0 { vec![ON_BUILD.to_owned()] } else { Vec::new() };
        let order = Order {
            dockerfile: DOCKERFILE.replace("URL", &self.url),
            base: Image { on_build, env: [("WORD".to_owned(), "of the base".to_owned())].into(), ..Image::default() },
            ignored: "**/secret\n".to_owned(),
            stage: stage.clone(),
            done,
            variables: variables.into(),
        };
        {
            let mut fake_receiver = self.fake_receiver();
            (fake_receiver.order, fake_receiver.number) = (order, number);
        }
        let mounts = "mount -t proc proc proc; mount --bind /dev dev; mount -t tmpfs work .flynn/work";
        let line = format!("{mounts}; exec chroot . {}", builder_layer::COMMAND.join(" "));
        let mut job = tokio::process::Command::new("unshare");
        job.args(["--mount", "sh", "-ec", &line]).current_dir(root).env(BUILD_URL, &self.url);
        let output = job.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stages_become_an_image() {
    let fixture = Fixture::open().await;
    let plan = Dockerfile::parse(DOCKERFILE).unwrap().plan(&BTreeMap::new()).unwrap();
    let [build, last] = &plan[..] else { panic!("{plan:?}") };

    let root = fixture.root(0, &build.base);
    let output = fixture.build(0, &root, build, 0).await;
    // Mounts leave nothing behind, and ignored files are not copied.
    assert!(output.contains("/:\nbin\ndev\netc\nproc\nsrv\ntmp\ntriggered\n\n/srv:\nindex.html\n"), "{output}");
    // The layer after the first command is only for the cache: the next build resumes from it.
    let reported =
        |fake_receiver: MutexGuard<'_, FakeReceiver>| (fake_receiver.steps.clone(), fake_receiver.layers.len());
    assert_eq!(reported(fixture.fake_receiver()), (vec![6], 1));
    let output = fixture.build(0, &root, build, 6).await;
    assert!(output.contains("id -un") && !output.contains("COPY"), "{output}");

    let root = fixture.root(1, &last.base);
    fixture.build(1, &root, last, 0).await;
    assert_eq!(reported(fixture.fake_receiver()), (vec![6, 7], 2));
    let fake_receiver = fixture.fake_receiver();
    let image = fixture.dir.path().join("image");
    std::fs::create_dir(&image).unwrap();
    std::fs::write(image.join("layer.tar"), &fake_receiver.layers[1]).unwrap();
    let texts = sh(&image, "tar -xf layer.tar; cat www/index.html www/who www/fetched");
    assert_eq!(texts, "a page\n0 hello there  hiddena page\nme\nfetched\n");
    let files = sh(&image, "find cloned data www kept -type f | sort | xargs stat -c '%n %u:%g %a'");
    let expected = "cloned/index.html 5:6 644\ncloned/secret 5:6 644\ndata/new/file 5:6 644\nkept/pages/index.html 0:0 644\nwww/fetched 0:0 640\nwww/index.html 7:8 644\n\
                  www/who 7:8 644\n";
    assert_eq!(files, expected);
    assert_eq!(sh(&image, "stat -c '%n %u:%g' data kept www"), "data 5:6\nkept 0:0\nwww 7:8\n");
    assert!(fake_receiver.cache.as_ref().is_some_and(|tar| tar.windows(4).any(|bytes| bytes == b"kept")));
}
