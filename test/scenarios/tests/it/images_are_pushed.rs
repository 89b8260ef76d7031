//! People deploy container images.

use flynn_scenarios::{CHANGE_TIMEOUT, Person, Platform, Printed};

/// What the archive of an app has whose image has two layers, in this order.
const MEMBERS: &str = "app.json routes.json release.json artifacts.json layer layer formation.json ";

/// Makes an image as `docker save` writes it: busybox, a page that a later layer replaces, a folder that it empties.
pub(crate) const IMAGE: &str = r#"
mkdir -p one/bin one/etc one/old one/www two/old two/www
cp /bin/busybox one/bin/busybox
for name in sh id pwd ls httpd; do ln -s busybox one/bin/$name; done
echo me:x:1000:1001::/:/bin/sh >one/etc/passwd
touch one/old/file one/gone
echo first >one/www/index.html
touch two/.wh.gone two/old/.wh..wh..opq
echo second >two/www/index.html
tar -C one -cf one.tar .
tar -C two -cf two.tar .
digest() { sha256sum $1 | cut -d ' ' -f 1; }
cat >config.json <<END
{"architecture": "amd64", "os": "linux",
 "config": {"User": "me", "Env": ["PATH=/bin", "TAB=a\tb", "COLOUR=blue"], "WorkingDir": "/www",
            "Entrypoint": ["httpd"], "Cmd": ["-f", "-p", "80"], "ExposedPorts": {"80/tcp": {}}},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(digest one.tar)", "sha256:$(digest two.tar)"]}}
END
echo '[{"Config": "config.json", "RepoTags": null, "Layers": ["one.tar", "two.tar"]}]' >manifest.json
tar -cf image.tar manifest.json config.json one.tar two.tar
"#;

pub(crate) fn an_image_is_pushed(platform: &Platform, person: &Person<'_>) {
    let folder = platform.cluster.dir().join("image");
    std::fs::create_dir_all(&folder).unwrap();
    let made = person.shell(&folder, IMAGE).unwrap().output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let archive = folder.join("image.tar").display().to_string();
    let flynn = |words: &[&str]| person.flynn(words.iter().copied()).unwrap();
    let push = |app: &str| {
        let pushed = flynn(&["-a", app, "docker", "push", &archive]);
        assert!(pushed.status == 0, "{pushed:?}");
        pushed.stderr.matches("uploading layer ").count()
    };
    assert_eq!(flynn(&["create", "image"]).status, 0);
    assert_eq!(push("image"), 2);
    assert_eq!(flynn(&["-a", "image", "scale", "app=1"]).status, 0);
    platform.wait_answer("image", "second", CHANGE_TIMEOUT).unwrap();

    let look = ["-a", "image", "run", "sh", "-c", "id -u; id -g; pwd; ls /old /gone 2>&1; echo \"$TAB $COLOUR\""];
    let seen = "1000\n1001\n/www\nls: /gone: No such file or directory\n/old:\na\tb blue\n";
    assert_eq!(flynn(&look), Printed { status: 0, stdout: seen.into(), stderr: String::new() });

    // Another app has the same layers, and keeps them.
    assert_eq!(flynn(&["-a", "image", "env", "set", "COLOUR=red"]).status, 0);
    assert_eq!((push("image"), flynn(&["-a", "image", "env", "get", "COLOUR"]).text().as_str()), (0, "red\n"));
    let saved = folder.join("saved.tar").display().to_string();
    assert_eq!(flynn(&["-a", "image", "export", "-f", &saved]).status, 0);
    let members = format!("tar -tf {saved} | sed 's#.*/##; s#.*[.]layer#layer#' | tr '\\n' ' '");
    let members = person.shell(&folder, &members).unwrap().output().unwrap().stdout;
    assert_eq!(String::from_utf8_lossy(&members), MEMBERS);
    assert_eq!(flynn(&["create", "image2"]).status, 0);
    assert_eq!(push("image2"), 0);
    let deleted = flynn(&["-a", "image", "delete", "-y"]);
    assert_eq!(deleted.status, 0, "{deleted:?}");
    assert_eq!(push("image2"), 0);

    // With its last app, an image is gone, but for the archive.
    assert_eq!(flynn(&["-a", "image2", "delete", "-y"]).status, 0);
    assert_eq!(flynn(&["create", "image2"]).status, 0);
    assert_eq!(push("image2"), 2);
    assert_eq!(flynn(&["-a", "image2", "delete", "-y"]).status, 0);
    let imported = flynn(&["import", "-n", "image3", "-f", &saved]);
    assert_eq!(imported.text(), "Imported image3 (added 1 routes, provisioned 0 resources)\n", "{imported:?}");
    platform.wait_answer("image3", "second", CHANGE_TIMEOUT).unwrap();
}
