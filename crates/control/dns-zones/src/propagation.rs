//! Asks a zone's name servers whether they have a record. A certificate authority may ask any of them.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use flynn_types::setup::DnsChallengeStatus;
use futures_util::future::join_all;
use hickory_net::client::{Client, ClientHandle as _};
use hickory_net::runtime::TokioRuntimeProvider;
use hickory_net::udp::UdpClientStream;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};

const DNS_PORT: u16 = 53;
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads `IP` or `IP:PORT`.
pub(crate) fn parse_server(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, DNS_PORT)))
}

/// Returns the first server of `/etc/resolv.conf`.
pub(crate) async fn system_resolver() -> Option<SocketAddr> {
    let text = tokio::fs::read_to_string("/etc/resolv.conf").await.ok()?;
    text.lines().find_map(|line| parse_server(line.strip_prefix("nameserver")?.trim()))
}

/// Returns the IPv4 addresses of the servers that the zone's NS records name.
pub async fn name_servers(resolver: SocketAddr, zone: &str) -> Vec<SocketAddr> {
    let mut names = Vec::new();
    for record in query(resolver, zone, RecordType::NS).await.unwrap_or_default() {
        if let RData::NS(server) = record {
            names.push(server.0.to_ascii());
        }
    }

    let answers = join_all(names.iter().map(|name| query(resolver, name, RecordType::A))).await;
    let mut servers = Vec::new();
    for record in answers.into_iter().flatten().flatten() {
        if let RData::A(address) = record {
            servers.push(SocketAddr::new(IpAddr::V4(address.0), DNS_PORT));
        }
    }
    servers
}

/// A server that does not answer is in neither list, because a firewall may keep only the cluster from asking it.
pub async fn check(servers: &[SocketAddr], name: &str, value: &str) -> DnsChallengeStatus {
    let answers = join_all(servers.iter().map(|server| query(*server, name, RecordType::TXT))).await;
    let has_value = |record: &RData| matches!(record, RData::TXT(text) if text.txt_data.concat() == value.as_bytes());

    let mut status = DnsChallengeStatus::default();
    for (server, answer) in servers.iter().zip(answers) {
        match answer {
            Some(records) if records.iter().any(has_value) => status.confirmed_by.push(server.to_string()),
            Some(_) => status.missing_at.push(server.to_string()),
            None => {}
        }
    }
    status
}

/// Returns `None` if the server does not answer, or refuses to.
async fn query(server: SocketAddr, name: &str, kind: RecordType) -> Option<Vec<RData>> {
    let name = Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok()?;
    let stream = UdpClientStream::builder(server, TokioRuntimeProvider::new()).build();
    let (mut client, exchange) = Client::<TokioRuntimeProvider>::from_sender(stream);
    // The task ends when the client is dropped.
    tokio::spawn(exchange);

    let response = tokio::time::timeout(QUERY_TIMEOUT, client.query(name, DNSClass::IN, kind)).await.ok()?.ok()?;
    let is_answer = matches!(response.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    is_answer.then(|| response.answers.iter().map(|record| record.data.clone()).collect())
}
