//! Posts a notification to a URL that a team has chosen.
//!
//! The controller can reach much that no app can. So each address is checked after it is resolved, redirects are not followed,
//! and the response is never shown.

use std::net::{IpAddr, SocketAddr};

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_core::{ApiState, hosts};
use flynn_http::{Client, Egress};
use flynn_types::error::with_causes;
use flynn_types::notification::{Channel, ChannelKind, Notification, NotificationSettings};
use ipnet::IpNet;
use url::Url;

use crate::message::Message;

/// Secrets and signatures follow the specification of Standard Webhooks, for which many languages have a library.
const SECRET_PREFIX: &str = "whsec_";

/// The networks that are not on the public internet, or that embed IPv4 addresses (IANA's special-purpose registries).
const PRIVATE_NETWORKS: &str = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 \
    192.0.2.0/24 192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 224.0.0.0/3 \
    ::/3 2001::/23 2001:db8::/32 2002::/16 4000::/2 8000::/1";
/// The APIs of a host's daemon and router, which trust the controller's address.
const HOST_API_PORTS: [u16; 4] = [1111, 1112, 1113, 5000];

pub(crate) fn new_secret() -> String {
    format!("{SECRET_PREFIX}{}", BASE64_STANDARD.encode(rand::random::<[u8; 24]>()))
}

/// Reads a network, or a single address.
pub(crate) fn network(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()
}

pub(crate) fn parse_url(text: &str) -> Result<Url, String> {
    let url =
        Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@'));
    url.ok_or_else(|| "the address must start with https:// or http://, and have no user or password".to_owned())
}

pub(crate) async fn send(
    api: &ApiState,
    settings: &NotificationSettings,
    channel: &Channel,
    notification: &Notification,
    message: &Message,
) -> Result<(), String> {
    let url = parse_url(&channel.target)?;
    let mut request = http::Request::post(url.as_str()).header(http::header::CONTENT_TYPE, "application/json");
    let body = match channel.kind {
        ChannelKind::Slack => message.for_slack().to_string(),
        ChannelKind::Discord => message.for_discord().to_string(),
        ChannelKind::Webhook | ChannelKind::Email => {
            let (id, time, body) = (&notification.id, chrono::Utc::now().timestamp(), serde_json::json!(notification));
            let signature = sign(&channel.secret, &format!("{id}.{time}.{body}"));
            request = request
                .header("webhook-id", id)
                .header("webhook-timestamp", time)
                .header("webhook-signature", signature);
            body.to_string()
        }
    };
    let request = request.body(body.into()).map_err(|err| err.to_string())?;

    let server = url.origin().ascii_serialization();
    let response = Client::with_egress(&server, &egress(api, settings).await?).open_as_is(request).await;
    // The rest of the URL is a secret.
    let status = response.map_err(|err| with_causes(&err).replace(url.as_str(), &server))?.status();
    if status.is_success() { Ok(()) } else { Err(format!("{server} answered {status}")) }
}

fn sign(secret: &str, content: &str) -> String {
    let key = BASE64_STANDARD.decode(secret.trim_start_matches(SECRET_PREFIX)).unwrap_or_default();
    format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), content.as_bytes())))
}

/// Returns the rules for other requests of the controller to an address that a team has chosen.
pub async fn team_egress(api: &ApiState) -> Result<Egress, String> {
    let reading = async { crate::queries::settings(&mut *api.sql().await?).await };
    egress(api, &reading.await.map_err(|err| err.to_string())?).await
}

async fn egress(api: &ApiState, settings: &NotificationSettings) -> Result<Egress, String> {
    let hosts = hosts::all_if_any(api).await.map_err(|err| err.to_string())?;
    let hosts: Vec<_> = hosts.iter().filter_map(|host| Some(host.addr.parse::<SocketAddr>().ok()?.ip())).collect();
    let allowed: Vec<_> = settings.allowed_networks.iter().filter_map(|text| network(text)).collect();
    Ok(Egress::default().with_gate(move |address| std::future::ready(admit(address, &hosts, &allowed))))
}

fn admit(address: SocketAddr, hosts: &[IpAddr], allowed: &[IpNet]) -> Result<(), String> {
    let ip = address.ip().to_canonical();
    if hosts.contains(&ip) && HOST_API_PORTS.contains(&address.port()) {
        return Err(format!("{address} is an API of the platform"));
    }

    let is_private = PRIVATE_NETWORKS.split_whitespace().filter_map(network).any(|network| network.contains(&ip));
    if (is_private || hosts.contains(&ip)) && !allowed.iter().any(|network| network.contains(&ip)) {
        return Err(format!(
            "{ip} is private or part of the platform; an administrator can allow it in the settings of notifications"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_reaches_only_public_and_allowed_addresses() {
        let hosts = ["11.0.0.1", "10.1.0.1"].map(|ip| ip.parse().unwrap());
        let allowed = [network("10.1.0.0/16").unwrap()];

        for address in ["11.0.0.2:443", "[2a00::1]:443", "10.1.0.9:5000", "10.1.0.1:80"] {
            assert_eq!(admit(address.parse().unwrap(), &hosts, &allowed), Ok(()));
        }
        let private =
            "0.0.0.0:80 10.2.0.1:80 100.100.1.2:80 169.254.1.1:80 [::1]:80 [::ffff:127.0.0.1]:80 [fd00::1]:80";
        for address in private.split(' ').chain(["11.0.0.1:80", "10.1.0.1:1113"]) {
            assert!(admit(address.parse().unwrap(), &hosts, &allowed).is_err(), "{address}");
        }
        assert!(PRIVATE_NETWORKS.split_whitespace().all(|text| network(text).is_some()));
    }
}
