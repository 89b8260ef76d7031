//! The servers, one of each for all tests of a process.

use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::OnceLock;

use flynn_test_support::{checkout, install};

/// A script that serves until its stdin closes.
struct Server {
    /// Its stdout, held open so that its writes succeed.
    lines: Lines<BufReader<ChildStdout>>,
    /// Holds its stdin open.
    _process: Child,
}

/// S3, and Google Cloud Storage.
pub(crate) struct Moto {
    pub(crate) s3: u16,
    pub(crate) gcs: u16,
    /// Port of the fake metadata service for Amazon and Google.
    pub(crate) metadata: u16,
    /// The key file of the only account that the Google API accepts.
    pub(crate) account: String,
    _server: Server,
}

/// Azure's blob storage.
pub(crate) struct Azurite {
    pub(crate) port: u16,
    _server: Server,
}

/// The account that every Azurite has.
pub(crate) struct Account {
    pub(crate) account: &'static str,
    pub(crate) key: &'static str,
    /// Allows everything until 2099; signed with the key.
    pub(crate) token: &'static str,
}

pub(crate) const AZURITE: Account = Account {
    account: "devstoreaccount1",
    key: "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
    token: "sv=2019-12-12&ss=b&srt=sco&sp=rwdlac&se=2099-01-01T00:00:00Z&sig=YKAtmJudHaH98kax9IHOYkiCF9veHhGg4TBHNwluLXo%3D",
};

impl Moto {
    pub(crate) fn shared() -> &'static Self {
        static SERVER: OnceLock<Moto> = OnceLock::new();
        SERVER.get_or_init(|| {
            let mut server = Server::start("python3", "-c", include_str!("serve.py"), &install::moto());
            let line = server.lines.next().and_then(Result::ok).unwrap_or_default();
            let info: serde_json::Value =
                serde_json::from_str(&line).expect("moto starts: else remove it from the cache");
            let port = |name: &str| info[name].as_u64().and_then(|port| u16::try_from(port).ok()).expect("a port");
            let account = info["key"].to_string();
            Self { s3: port("s3"), gcs: port("gcs"), metadata: port("metadata"), account, _server: server }
        })
    }
}

impl Azurite {
    pub(crate) fn shared() -> &'static Self {
        static SERVER: OnceLock<Azurite> = OnceLock::new();
        SERVER.get_or_init(|| {
            let node = checkout::path("script/lib/node");
            let mut server =
                Server::start(&node.to_string_lossy(), "-e", include_str!("serve.js"), &install::azurite());
            let port = server.lines.by_ref().map_while(Result::ok).find_map(|line| {
                let (_, address) = line.split_once("successfully listens on ")?;
                address.trim().rsplit_once(':')?.1.parse().ok()
            });
            Self { port: port.expect("azurite starts: else remove it from the cache"), _server: server }
        })
    }
}

impl Server {
    /// Starts a script with the directory of its packages.
    fn start(program: &str, option: &str, script: &str, packages: &Path) -> Self {
        let mut command = Command::new(program);
        command.args([option, script]).arg(packages);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.spawn().unwrap_or_else(|err| panic!("{program}: {err}; script/setup installs it"));
        let lines = BufReader::new(process.stdout.take().expect("it was asked for")).lines();
        Self { lines, _process: process }
    }
}
