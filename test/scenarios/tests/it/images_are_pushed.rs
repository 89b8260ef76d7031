//! Users deploy container images.

use flynn_scenarios::{CHANGE_TIMEOUT, CommandOutput, Platform, User};

/// The entries, in order, in the export of an app whose image has two layers.
const MEMBERS: &str = "app.json routes.json release.json artifacts.json layer layer formation.json ";

/// Makes an image as `docker save` writes it: busybox, a page that a later layer replaces, a directory that it empties.
pub(crate) const IMAGE: &str = r#"
mkdir -p one/bin one/etc one/old one/www two/old two/www
cp /bin/busybox one/bin/busybox
for name in sh id pwd ls httpd; do ln -s busybox one/bin/$name; done
echo me:x:1000:1001::/home/me:/bin/sh >one/etc/passwd
echo web:x:33:me >one/etc/group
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

pub(crate) fn an_image_is_pushed(platform: &Platform, user: &User<'_>) {
    let dir = platform.cluster.dir().join("image");
    std::fs::create_dir_all(&dir).unwrap();
    let build_output = user.shell(&dir, IMAGE).unwrap().output().unwrap();
    assert!(build_output.status.success(), "{build_output:?}");
    let archive = dir.join("image.tar").display().to_string();
    let flynn = |words: &[&str]| user.flynn(words.iter().copied()).unwrap();
    let push = |app: &str| {
        let pushed = flynn(&["-a", app, "docker", "push", &archive]);
        assert!(pushed.status == 0, "{pushed:?}");
        pushed.stderr.matches("uploading layer ").count()
    };
    assert_eq!(flynn(&["create", "image"]).status, 0);
    assert_eq!(push("image"), 2);
    assert_eq!(flynn(&["-a", "image", "scale", "app=1"]).status, 0);
    platform.wait_for_response("image", "second", CHANGE_TIMEOUT).unwrap();

    let inspect =
        ["-a", "image", "run", "sh", "-c", "id -u; id -G; echo $HOME; pwd; ls /old /gone 2>&1; echo \"$TAB $COLOUR\""];
    let expected = "1000\n1001 33\n/home/me\n/www\nls: /gone: No such file or directory\n/old:\na\tb blue\n";
    assert_eq!(flynn(&inspect), CommandOutput { status: 0, stdout: expected.into(), stderr: String::new() });

    // Another app has the same layers, and keeps them.
    assert_eq!(flynn(&["-a", "image", "env", "set", "COLOUR=red"]).status, 0);
    assert_eq!((push("image"), flynn(&["-a", "image", "env", "get", "COLOUR"]).text().as_str()), (0, "red\n"));
    let saved = dir.join("saved.tar").display().to_string();
    assert_eq!(flynn(&["-a", "image", "export", "-f", &saved]).status, 0);
    let members = format!("tar -tf {saved} | sed 's#.*/##; s#.*[.]layer#layer#' | tr '\\n' ' '");
    let members = user.shell(&dir, &members).unwrap().output().unwrap().stdout;
    assert_eq!(String::from_utf8_lossy(&members), MEMBERS);
    assert_eq!(flynn(&["create", "image2"]).status, 0);
    assert_eq!(push("image2"), 0);
    let deleted = flynn(&["-a", "image", "delete", "-y", "--purge"]);
    assert_eq!(deleted.status, 0, "{deleted:?}");
    assert_eq!(push("image2"), 0);

    // An image is deleted with its last app, but can be imported from the archive.
    assert_eq!(flynn(&["-a", "image2", "delete", "-y", "--purge"]).status, 0);
    assert_eq!(flynn(&["create", "image2"]).status, 0);
    assert_eq!(push("image2"), 2);
    assert_eq!(flynn(&["-a", "image2", "delete", "-y", "--purge"]).status, 0);
    let imported = flynn(&["import", "-n", "image3", "-f", &saved]);
    assert_eq!(imported.text(), "Imported image3 (added 1 routes, provisioned 0 resources)\n", "{imported:?}");
    platform.wait_for_response("image3", "second", CHANGE_TIMEOUT).unwrap();

    // The image replaces the code of an app that `git push` has built, and its site stays up.
    let built = "mkdir ../built; cd ../built; echo built >index.html; git init -qb main; git add -A
        git -c user.name=a -c user.email=a@example.com commit -qm built; flynn create built; git push -q flynn main";
    let built = user.shell(&dir, built).unwrap().output().unwrap();
    assert!(built.status.success(), "{built:?}");
    push("built");
    platform.wait_for_response("built", "second", CHANGE_TIMEOUT).unwrap();
    let rebuilt = flynn(&["-a", "built", "build", "again"]);
    assert!(rebuilt.status == 1 && rebuilt.stderr.contains("was not pushed with git"), "{rebuilt:?}");
}
