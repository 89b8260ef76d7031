//! A maintainer publishes releases, and both our client and the reference implementation of TUF read them.

use std::fs;
use std::process::Command;

use flynn_release::{Repository, Source, Trust};
use flynn_test_support::checkout;

/// Prints the stable channel's version as the reference implementation finds it.
const REFERENCE_CLIENT: &str = r#"
import pathlib, tempfile
from tuf.api.exceptions import DownloadHTTPError
from tuf.ngclient import FetcherInterface, Updater
class Files(FetcherInterface):
    def _fetch(self, url):
        if not pathlib.Path(url).exists():
            raise DownloadHTTPError(url, 404)
        return [pathlib.Path(url).read_bytes()]
with tempfile.TemporaryDirectory() as work:
    root = pathlib.Path("keys/1.root.json").read_bytes()
    updater = Updater(work, "repository/", work, "repository/targets/", Files(), bootstrap=root)
    print(open(updater.download_target(updater.get_targetinfo("channel-stable"))).read(), end="")
"#;

struct Maintainer(tempfile::TempDir);

impl Maintainer {
    fn new() -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        this.run(
            "mkdir programs images; for name in host init linux-x86_64; do echo $name >programs/flynn-$name; done",
        )
        .unwrap();
        this.run("publish new-keys").unwrap();
        this
    }

    /// Runs a shell line that has the functions `publish` and `add VERSION`. Returns its stdout, or else its stderr.
    fn run(&self, line: &str) -> Result<String, String> {
        let functions = r#"publish() { "$0" --keys keys "$@"; }
            add() { publish add --repository repository --programs programs --images images --output output --version "$@"; }"#;
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("{functions}\n{line}")])
            .arg(checkout::program("flynn-publish"))
            .current_dir(&self.0);
        let output = shell
            .env("CLIENT", REFERENCE_CLIENT)
            .env("PYTHONPATH", flynn_test_support::install::tuf())
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    async fn open(&self) -> Repository {
        let dir = self.0.path();
        let trust = Trust { database: dir.join("tuf.db"), root_file: Some(dir.join("keys/1.root.json")) };
        Repository::open(Source::directory(&dir.join("repository")), &trust).await.unwrap()
    }
}

#[tokio::test]
async fn a_nightly_release_becomes_stable_and_old_releases_stay() {
    let maintainer = Maintainer::new();
    maintainer
        .run("add v20270101.0; add v20270102.0 --channel nightly; grep -q v20270101.0 repository/install-flynn")
        .unwrap();
    assert_eq!(maintainer.open().await.channel("stable").await.unwrap().to_string(), "v20270101.0");
    maintainer.run("publish set-channel --repository repository stable v20270102.0").unwrap();
    assert_eq!(maintainer.run(r#"python3 -c "$CLIENT""#).unwrap(), "v20270102.0\n");
    let err = maintainer.open().await.manifest_target("v20270103.0".parse().unwrap()).unwrap_err();
    assert!(err.to_string().ends_with("its newest are: v20270102.0, v20270101.0"), "{err}");
}

#[tokio::test]
async fn releases_need_no_root_key_and_new_keys_need_two() {
    let maintainer = Maintainer::new();
    maintainer.run("mv keys/offline safe; mkdir keys/offline; add v20270101.0").unwrap();
    maintainer.open().await;
    let fetch_one_key = "mv safe/$(ls safe | head -n 1) keys/offline; publish new-keys";
    assert!(maintainer.run(fetch_one_key).unwrap_err().contains("has 1 of the 2 root keys"));
    maintainer.run(&format!("{fetch_one_key}; publish refresh --repository repository")).unwrap();
    assert!(maintainer.open().await.metadata().any(|(name, _)| name == "2.root.json"));
    assert_eq!(maintainer.run(r#"python3 -c "$CLIENT""#).unwrap(), "v20270101.0\n");
}

#[test]
fn a_published_version_and_its_keys_cannot_be_changed() {
    let maintainer = Maintainer::new();
    let err = maintainer.run("add v20270101.0; echo other >programs/flynn-host; add v20270101.0").unwrap_err();
    assert!(err.contains("choose a new version"), "{err}");
    let err = maintainer.run("rm -r keys; publish new-keys; add v20270102.0").unwrap_err();
    assert!(err.contains("signed with other keys"), "{err}");
}

#[test]
fn equal_inputs_give_an_equal_bundle() {
    let maintainer = Maintainer::new();
    let sums = || {
        maintainer
            .run("rm -rf repository output; touch programs/*; export SOURCE_DATE_EPOCH=1800000000; add v20270101.0")
            .unwrap();
        fs::read_to_string(maintainer.0.path().join("output/SHA256SUMS")).unwrap()
    };
    assert_eq!(sums(), sums());
}

#[tokio::test]
async fn a_renewed_bundle_repairs_a_host_that_has_seen_a_later_release() {
    let maintainer = Maintainer::new();
    maintainer.run("add v20270101.0; add v20270102.0").unwrap();
    maintainer.open().await;
    let dir = maintainer.0.path();
    let trust = Trust { database: dir.join("tuf.db"), root_file: None };
    let unpack = "rm -rf unpacked; mkdir unpacked; tar -xf output/flynn-v20270101.0.tar -C unpacked";

    maintainer.run(unpack).unwrap();
    let refusal = Repository::open(Source::directory(&dir.join("unpacked")), &trust).await.unwrap_err();
    assert!(refusal.to_string().contains("flynn-publish bundle"), "{refusal}");

    maintainer.run(&format!("publish bundle --repository repository --output output v20270101.0; {unpack}")).unwrap();
    let bundle = Repository::open(Source::directory(&dir.join("unpacked")), &trust).await.unwrap();
    let manifest = bundle.manifest_target("v20270101.0".parse().unwrap()).unwrap();
    assert!(dir.join("unpacked").join(manifest.path()).exists());
}
