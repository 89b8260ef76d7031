//! Connections to sinks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use flynn_http::AnyCertificate;
use flynn_tcp::MonitoredStream;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs, UdpSocket};
use tokio_rustls::TlsConnector;

use super::config::{Syslog, Target, Transport};

/// Probes at this interval keep firewalls and load balancers from dropping a quiet connection, which would lose the next lines.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Lines that are written to a dead receiver are lost, so its connection ends after this time.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An open connection to a sink.
pub(super) enum SinkConnection {
    Stream { read: ReadHalf<Box<dyn Stream>>, write: WriteHalf<Box<dyn Stream>> },
    Datagrams(UdpSocket),
}

/// Messages as bytes, and where each ends.
#[derive(Debug, Default)]
pub(super) struct EncodedBatch {
    pub(super) bytes: Vec<u8>,
    pub(super) ends: Vec<usize>,
}

pub(super) async fn connect(target: &Target) -> io::Result<SinkConnection> {
    let Syslog { transport, host, port, .. } = match target {
        Target::Aggregator { addr } => return Ok(over_stream(connect_tcp(addr.as_str()).await?)),
        Target::Syslog(config) => config,
    };
    let host = host.as_str();
    match transport {
        Transport::Tcp => Ok(over_stream(connect_tcp((host, *port)).await?)),
        Transport::Tls { verify } => {
            let stream = connect_tcp((host, *port)).await?;
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let tls = TlsConnector::from(tls_config(*verify)?).connect(name, stream).await?;
            Ok(over_stream(tls))
        }
        Transport::Udp => {
            let address = tokio::net::lookup_host((host, *port)).await?.next();
            let address = address.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
            let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            let socket = UdpSocket::bind(any).await?;
            socket.connect(address).await?;
            Ok(SinkConnection::Datagrams(socket))
        }
    }
}

async fn connect_tcp(address: impl ToSocketAddrs) -> io::Result<MonitoredStream> {
    let stream = TcpStream::connect(address).await?;
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE_INTERVAL).with_interval(KEEP_ALIVE_INTERVAL);
    SockRef::from(&stream).set_tcp_keepalive(&keep_alive)?;
    Ok(MonitoredStream::new(stream, ACKNOWLEDGEMENT_TIMEOUT))
}

fn over_stream(stream: impl Stream + 'static) -> SinkConnection {
    let (read, write) = tokio::io::split(Box::new(stream) as Box<dyn Stream>);
    SinkConnection::Stream { read, write }
}

impl SinkConnection {
    /// Sends all messages. Fails if a write stalls for `write_timeout` or the sink closes the connection.
    pub(super) async fn send(&mut self, outgoing: &EncodedBatch, write_timeout: Duration) -> io::Result<()> {
        match self {
            Self::Stream { read, write } => {
                let writing = async {
                    let mut rest = outgoing.bytes.as_slice();
                    while !rest.is_empty() {
                        let n = tokio::time::timeout(write_timeout, write.write(rest)).await??;
                        rest = rest.get(n..).filter(|_| n > 0).ok_or(io::ErrorKind::WriteZero)?;
                    }
                    tokio::time::timeout(write_timeout, write.flush()).await?
                };
                tokio::select! {
                    biased;
                    err = drain_until_closed(read) => Err(err),
                    written = writing => written,
                }
            }
            Self::Datagrams(socket) => {
                let mut start = 0;
                for end in &outgoing.ends {
                    socket.send(outgoing.bytes.get(start..*end).unwrap_or(&[])).await?;
                    start = *end;
                }
                Ok(())
            }
        }
    }

    /// Waits until the connection fails or the sink closes it, and returns the error.
    pub(super) async fn wait_until_closed(&mut self) -> io::Error {
        match self {
            Self::Stream { read, .. } => drain_until_closed(read).await,
            Self::Datagrams(socket) => loop {
                if let Err(err) = socket.recv(&mut [0; 512]).await {
                    return err;
                }
            },
        }
    }
}

/// Discards input, which sinks should not send, until the connection closes.
async fn drain_until_closed(read: &mut ReadHalf<Box<dyn Stream>>) -> io::Error {
    let mut buffer = [0; 512];
    loop {
        match read.read(&mut buffer).await {
            Ok(0) => return io::Error::new(io::ErrorKind::ConnectionAborted, "the other side closed the connection"),
            Ok(_) => {}
            Err(err) => return err,
        }
    }
}

fn tls_config(verify: bool) -> io::Result<Arc<ClientConfig>> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let config = if verify {
        let mut roots = RootCertStore::empty();
        let native = rustls_native_certs::load_native_certs();
        roots.add_parsable_certificates(native.certs);
        if roots.is_empty() {
            return Err(io::Error::other("no certificate authorities are installed on this host"));
        }
        builder.with_root_certificates(roots).with_no_client_auth()
    } else {
        // The operator turned verification off with `insecure`.
        let verifier = Arc::new(AnyCertificate::of(&provider));
        builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()
    };
    Ok(Arc::new(config))
}
