//! A client for the few commands that a peer sends.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::ValkeyError;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to a server. It is unusable after a call was cancelled.
pub struct Connection(BufReader<TcpStream>);

/// The reply to `INFO`.
pub(crate) struct Info(String);

impl Connection {
    pub async fn open(address: SocketAddr, user: &str, password: &str) -> Result<Self, ValkeyError> {
        let mut connection = Self(BufReader::new(with_timeout(TcpStream::connect(address)).await?));
        connection.call(&["AUTH", user, password]).await?;
        Ok(connection)
    }

    /// Sends a command and returns its reply as text, with one line for each item of a list.
    pub async fn call(&mut self, words: &[&str]) -> Result<String, ValkeyError> {
        self.send(words).await?;

        let reply = with_timeout(self.read_reply()).await?;
        reply.map_err(|message| ValkeyError::Refused { command: words[0].to_owned(), message })
    }

    /// Sends a command without reading a reply.
    pub(crate) async fn send(&mut self, words: &[&str]) -> Result<(), ValkeyError> {
        let mut request = format!("*{}\r\n", words.len());
        for word in words {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
        with_timeout(self.0.write_all(request.as_bytes())).await
    }

    async fn read_reply(&mut self) -> io::Result<Result<String, String>> {
        let mut items = Vec::new();
        let mut remaining = 1_u64;
        while remaining > 0 {
            remaining -= 1;
            let mut line = String::new();
            self.0.read_line(&mut line).await?;
            match line.strip_suffix("\r\n").and_then(|line| line.split_at_checked(1)).ok_or(ErrorKind::UnexpectedEof)? {
                ("-", message) => return Ok(Err(message.to_owned())),
                ("+" | ":", text) => items.push(text.to_owned()),
                ("$" | "*", "-1") => {}
                ("*", count) => remaining += u64::from(count.parse::<u32>().map_err(io::Error::other)?),
                ("$", length) => {
                    let mut bytes = Vec::new();
                    (&mut self.0).take(length.parse().map_err(io::Error::other)?).read_to_end(&mut bytes).await?;
                    self.0.read_exact(&mut [0; 2]).await?;
                    items.push(String::from_utf8_lossy(&bytes).into_owned());
                }
                _ => return Err(ErrorKind::InvalidData.into()),
            }
        }
        Ok(Ok(items.join("\n")))
    }

    pub(crate) async fn set(&mut self, setting: &str, value: &str) -> Result<(), ValkeyError> {
        self.call(&["CONFIG", "SET", setting, value]).await.map(drop)
    }

    pub(crate) async fn info(&mut self) -> Result<Info, ValkeyError> {
        self.call(&["INFO", "clients", "memory", "persistence", "replication"]).await.map(Info)
    }
}

async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> Result<T, ValkeyError> {
    let result = tokio::time::timeout(REPLY_TIMEOUT, work).await;
    result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(ValkeyError::Connection)
}

impl Info {
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default()
    }

    pub(crate) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or_default()
    }

    pub(crate) fn offset(&self) -> u64 {
        self.number("master_repl_offset")
    }

    /// Returns the offset that the downstream has acknowledged, if it is connected and has its copy.
    pub(crate) fn downstream_offset(&self) -> Option<u64> {
        self.downstream().map(|(offset, _)| offset)
    }

    pub(crate) fn downstream_ip(&self) -> Option<std::net::IpAddr> {
        self.downstream()?.1.parse().ok()
    }

    /// Returns the downstream's offset and address from a line like `slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0`.
    fn downstream(&self) -> Option<(u64, &str)> {
        // An app that takes a dump is listed too, but is not allowed to announce a port.
        let middle = format!(",port={},state=online,offset=", crate::PORT);
        let replicas = self.0.lines().filter_map(|line| line.split_once(":ip=")?.1.split_once(&middle));
        replicas.filter_map(|(ip, rest)| Some((rest.split(',').next()?.parse().ok()?, ip))).max()
    }

    /// Whether this replica has applied everything that its primary had written at the time of that report.
    pub(crate) fn has_received_all_of(&self, primary: &Self) -> bool {
        primary.text("role") == "master"
            && self.text("master_link_status") == "up"
            && self.text("master_replid") == primary.text("master_replid")
            && self.offset() >= primary.offset()
    }
}
