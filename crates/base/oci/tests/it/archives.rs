use std::io::Write as _;

use flynn_oci::{Digest, Image};
use serde_json::json;
use tar::{Builder, EntryType, Header};

use crate::fixture::TestImage;

fn tar(files: &[(&str, &[u8])], links: &[(&str, &str)]) -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    let mut header = Header::new_gnu();
    header.set_mode(0o644);
    for (name, bytes) in files {
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, *bytes).unwrap();
    }
    for (name, target) in links {
        header.set_size(0);
        header.set_entry_type(EntryType::Symlink);
        tar.append_link(&mut header, name, target).unwrap();
    }
    tar.into_inner().unwrap()
}

fn blob(bytes: &[u8]) -> String {
    format!("blobs/sha256/{}", Digest::of(bytes).hex())
}

fn read(bytes: &[u8]) -> Result<Image, String> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    let image = Image::from_archive(file.path(), "amd64");
    drop(file.into_temp_path().keep()); // read after this
    image.map_err(|err| flynn_types::error::with_causes(&err))
}

#[tokio::test]
async fn archives_of_old_and_new_engines_are_read() {
    let fixture = TestImage::new();
    let [below, above] = &fixture.layers;
    let saved = json!([{"Config": "c.json", "RepoTags": null, "Layers": ["a/layer.tar", "b/layer.tar"]}]).to_string();
    let files: [(&str, &[u8]); 4] = [
        ("manifest.json", saved.as_bytes()),
        ("c.json", &fixture.config),
        ("x/layer.tar", below),
        ("b/layer.tar", above),
    ];
    let old = tar(&files, &[("a/layer.tar", "../x/layer.tar")]);
    fixture.assert_matches(&read(&old).unwrap()).await;
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&old).unwrap();
    fixture.assert_matches(&read(&packed.finish().unwrap()).unwrap()).await;

    let manifest = fixture.manifest().to_string();
    let descriptor = json!({"digest": Digest::of(manifest.as_bytes()), "size": manifest.len()});
    let index = json!({"schemaVersion": 2, "manifests": [descriptor]}).to_string();
    let blobs = [manifest.as_bytes(), &fixture.config, below, above].map(|bytes| (blob(bytes), bytes));
    let mut files: Vec<_> = blobs.iter().map(|(name, bytes)| (name.as_str(), *bytes)).collect();
    files.push(("index.json", index.as_bytes()));
    fixture.assert_matches(&read(&tar(&files, &[])).unwrap()).await;
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("blobs/sha256")).unwrap();
    files.iter().for_each(|(name, bytes)| std::fs::write(directory.path().join(name), bytes).unwrap());
    fixture.assert_matches(&Image::from_archive(directory.path(), "amd64").unwrap()).await;
    let found = Image::from_archive(directory.path(), "arm64").unwrap_err().to_string();
    assert_eq!(found, "there is no image for linux/arm64, only for linux/amd64");
}

#[test]
fn invalid_archives_are_rejected_with_a_reason() {
    let one = |text: &str| tar(&[("manifest.json", text.as_bytes())], &[]);
    let two = r#"[{"Config":"a","Layers":[]},{"Config":"a","Layers":[]}]"#;
    for (bytes, reason) in [
        (tar(&[("a", b"b")], &[]), "is not an image: it has neither manifest.json nor index.json"),
        (one(two), "expected 1 docker manifest, got 2"),
        (one("[]"), "expected 1 docker manifest, got 0"),
        (one(r#"[{"Config":"../a","Layers":[]}]"#), "the archive is not complete: it lacks ../a"),
        (one(r#"[{}]"#), "manifest.json in the archive cannot be parsed: missing field `Config`"),
        (b"text".repeat(1000), "read "),
        (tar(&[("a", &[1; 5000])], &[])[..3000].to_vec(), "it is truncated within a"),
    ] {
        let message = read(&bytes).unwrap_err();
        assert!(message.contains(reason), "{message}");
    }
}
