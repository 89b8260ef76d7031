//! A SOCKS4a proxy on loopback, through which git reaches only what the app's own jobs could reach.
//!
//! Checking a submodule's URL would not be enough, because DNS, redirects and nested submodules all lead elsewhere.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use flynn_http::Egress;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

const GRANTED: [u8; 8] = [0, 0x5a, 0, 0, 0, 0, 0, 0];
const MAX_NAME_BYTES: u64 = 256;

pub(super) struct Gate {
    port: u16,
    /// Git reports only that its proxy has hung up.
    pub(super) failure: Arc<OnceLock<String>>,
    _serving: AbortOnDropHandle<()>,
}

impl Gate {
    pub(super) async fn open(egress: Egress) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let failure = Arc::new(OnceLock::new());

        let shared = failure.clone();
        let serving = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(BufReader::new(client), egress.clone(), shared.clone()));
            }
        });
        Ok(Self { port, failure, _serving: AbortOnDropHandle::new(serving) })
    }

    /// Sends all of git's protocols through the gate. The operator's own proxy, and their exceptions from it, take precedence.
    pub(super) fn configure(&self, env: &mut BTreeMap<String, String>, ssh: &mut String, dir: &Path) -> io::Result<()> {
        let script = dir.join("connect");
        std::fs::write(&script, include_str!("gate_client.sh"))?;
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o700))?;
        // OpenSSH refuses host names with characters that the shell of this command would interpret.
        *ssh += &format!(" -o 'ProxyCommand={} %h %p'", script.display());

        let exceptions =
            env.get("NO_PROXY").map_or("", |hosts| hosts.trim_start_matches(flynn_build_env::DIRECT_HOSTS)).to_owned();
        let variables = [
            ("FLYNN_GATE_PORT", self.port.to_string()),
            ("GIT_PROXY_COMMAND", script.display().to_string()),
            ("GIT_ALLOW_PROTOCOL", "https:http:ssh:git".to_owned()),
            ("all_proxy", format!("socks4a://127.0.0.1:{}", self.port)),
            ("no_proxy", exceptions.clone()),
            ("NO_PROXY", exceptions),
        ];
        env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
        Ok(())
    }
}

async fn relay(mut client: BufReader<TcpStream>, egress: Egress, failure: Arc<OnceLock<String>>) -> io::Result<()> {
    let (host, port) = read_request(&mut client).await?;
    let connecting = async {
        let addresses = tokio::net::lookup_host((host.as_str(), port)).await?.collect();
        TcpStream::connect(&egress.admit(addresses).await.map_err(io::Error::other)?[..]).await
    };
    let mut server = connecting.await.inspect_err(|err| drop(failure.set(format!("{host}: {err}"))))?;

    client.write_all(&GRANTED).await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// A request has a version, a command, a port, an address and a user. A host name follows if the address is 0.0.0.x.
async fn read_request(client: &mut BufReader<TcpStream>) -> io::Result<(String, u16)> {
    let (_, port, address) = (client.read_u16().await?, client.read_u16().await?, client.read_u32().await?);
    read_name(client).await?;
    Ok((if address < 256 { read_name(client).await? } else { Ipv4Addr::from(address).to_string() }, port))
}

async fn read_name(client: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut name = Vec::new();
    client.take(MAX_NAME_BYTES).read_until(0, &mut name).await?;
    Ok(String::from_utf8_lossy(&name).trim_end_matches('\0').to_owned())
}
