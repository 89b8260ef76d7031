//! Pages of the documentation are followed by somebody who types what they say.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use flynn_documents::{Names, blocks, corrected, shown};
use flynn_scenarios::{Person, Platform, busybox_file};

/// Set to `write`, the pages get what commands print now.
const DOCUMENTS: &str = "FLYNN_DOCUMENTS";

/// Guides for whoever has code and a cluster, in the order in which they are read.
const GUIDES: [(&str, &str); 2] = [
    ("docs/cli.md", include_str!("../../../../docs/cli.md")),
    ("docs/deploy.md", include_str!("../../../../docs/deploy.md")),
];

/// Beginnings of lines that want more than that, or are for other times: who follows the guide has a client and its cluster,
/// and no login server, cron or foreign repositories.
const LEFT_OUT: [&str; 7] =
    ["script/", "flynn cluster add ", "flynn login", "0 3 * * *", "cd ", "flynn -a gitreceive env", "flynn -a taffy"];

/// What follows a log goes on until the reader has seen enough.
const ENDLESS: &str = "flynn log -f";

/// Beginnings of commands that only look: what they show may be there a moment later.
const LOOKS: [&str; 4] = ["curl ", "flynn log", "flynn ps", "flynn volume"];

/// What people would call slow.
const SLOW_THRESHOLD: Duration = Duration::from_secs(3);

/// A folder with what readers have of their own: a name, an archive of an image, an image that hosts have.
pub(crate) fn prepare(platform: &Platform, person: &Person<'_>, folder: &Path) {
    std::fs::create_dir_all(folder).unwrap();
    // curl takes all names below `localhost` for the loopback interface.
    let router = format!("echo 'resolve = \"*:80:{}\"' >~/.curlrc", platform.cluster.host(0).ip());
    types(person, folder, &router).unwrap();
    types(person, folder, "git config --global user.name Ann; git config --global user.email ann@localhost").unwrap();
    types(person, folder, crate::images_are_pushed::IMAGE).unwrap();
    types(person, folder, crate::streams_last::BUILDPACK).unwrap();
    std::fs::copy(busybox_file(), folder.join("busybox.json")).unwrap();
}

/// Types the commands that a page shows; returns those that print anything else.
#[expect(clippy::print_stderr, reason = "how long people wait is a result")]
pub(crate) fn commands_print_what_is_shown(
    person: &Person<'_>,
    folder: &Path,
    (name, page): (&str, &str),
) -> Vec<String> {
    let (mut names, mut wrong, mut new) = (Names::default(), Vec::new(), Vec::new());
    for shown in shown(page) {
        let command = names.here(&shown.command);
        let looks = LOOKS.iter().any(|begin| command.starts_with(begin));
        let begin = Instant::now();
        let end = begin + flynn_test_support::timeout::seconds(if looks { 10 } else { 0 });
        loop {
            let (Ok(printed) | Err(printed)) = types(person, folder, &command);
            if names.fit(&shown.output, &printed) {
                break;
            }
            if Instant::now() >= end {
                names.suppose(&shown.output, &printed);
                wrong.push(format!("{name}:{}: {command}\n{printed}", shown.line));
                new.push((shown, names.on_page(&printed)));
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        if begin.elapsed() > SLOW_THRESHOLD {
            eprintln!("{:.1} s: {command}", begin.elapsed().as_secs_f64());
        }
    }
    if std::env::var(DOCUMENTS).is_ok_and(|wish| wish == "write") {
        let page = new.iter().rev().fold(page.to_owned(), |page, (shown, output)| corrected(&page, shown, output));
        std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name), page).unwrap();
    }
    wrong
}

/// Types the guides' commands one after the other; returns the lines that fail, with what they say.
pub(crate) fn guides_can_be_followed(person: &Person<'_>, folder: &Path) -> Vec<String> {
    std::fs::create_dir_all(folder).unwrap();
    let code = "git init -q -b main; echo read >index.html; mkdir .profile.d; echo 'echo noise' >.profile.d/noise.sh
        git add .; git commit -qm begun";
    types(person, folder, code).unwrap();
    let (mut typed, mut refused) = (Vec::new(), Vec::new());
    for (page, text) in GUIDES {
        for block in blocks(text) {
            for (at, line) in block.text.lines().enumerate() {
                let line = line.split(" #").next().unwrap_or_default().trim().replace("shop", "guide");
                if line.is_empty() || typed.contains(&line) || LEFT_OUT.iter().any(|begin| line.starts_with(begin)) {
                    continue;
                }
                let command = match line.as_str() {
                    ENDLESS => format!("timeout --signal=INT 2 {line} || [ $? = 124 ]"),
                    line => line.to_owned(),
                };
                if let Err(said) = types(person, folder, &command) {
                    refused.push(format!("{page}:{}: {line}: {said}", block.line + at + 1));
                }
                typed.push(line);
            }
        }
    }
    assert!(typed.len() > 10, "{typed:?}");
    // What is exported is whole, although the app's profile prints.
    for line in [
        "flynn run env | grep COLOUR=red",
        "flynn export -f guide.tar; tar -tf guide.tar | grep layer",
        "flynn deployment | grep complete",
    ] {
        refused.extend(types(person, folder, line).err().map(|said| format!("{line}: {said}")));
    }
    refused
}

/// What a line prints, by its success.
fn types(person: &Person<'_>, folder: &Path, line: &str) -> Result<String, String> {
    let output = person.shell(folder, line).unwrap().stdin(Stdio::null()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(printed) } else { Err(printed) }
}
