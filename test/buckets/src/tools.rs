//! The programs with which people read a bucket without Flynn.

use std::process::Command;

use flynn_test_support::checkout::images_dir;

/// Unpacks packages of Debian 13 into `$1`, with an apt of its own. Of the machine's, only the way to the network is used.
const INSTALL: &str = r#"
    cd "$1"; mkdir -p apt/etc/apt/apt.conf.d apt/etc/apt/preferences.d apt/var/cache/apt/archives/partial apt/var/lib/apt/lists/partial
    cp "$2" apt/key.asc
    echo "deb [signed-by=$PWD/apt/key.asc] http://deb.debian.org/debian trixie main" >apt/etc/apt/sources.list
    apt-config dump | sed -nE '/^Acquire::(https?::Proxy|Check-Valid-Until|Check-Date) /p' >apt/apt.conf
    echo "Dir \"$PWD/apt\"; Dir::State::status \"/dev/null\"; APT::Sandbox::User \"root\";" >>apt/apt.conf

    export APT_CONFIG=$PWD/apt/apt.conf
    apt-get -q update --error-on=any; apt-get -q download age restic
    for package in *.deb; do dpkg-deb -x "$package" .; done
    rm -r apt *.deb"#;

/// Returns a value for `PATH` that begins with age, and with the restic that the image `flynn-system` has.
pub fn path_with_backup_tools() -> String {
    let dir = flynn_test_support::install::ensure_installed("backup-tools-debian-13", |dir| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", INSTALL, "install"]).arg(dir).arg(images_dir().join("keys/debian-13.asc"));
        shell
    });
    format!("{}/usr/bin:{}", dir.display(), std::env::var("PATH").unwrap_or_default())
}
