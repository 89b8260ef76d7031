//! A container's interface: a namespace, and a veth pair between it and the bridge.

use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use flynn_types::id::JobId;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::{LinkUnspec, LinkVeth};

use crate::kernel::{Netlink, change, gateway_route};
use crate::{Access, Ipv4Net, KernelError, MacAddr, namespace};

/// The network settings of an attached container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    pub mac: MacAddr,
    pub ip: Ipv4Addr,
    pub prefix_len: u8,
    pub gateway: Ipv4Addr,
    /// In bytes.
    pub mtu: u32,
    /// Name of the host's end of the veth pair.
    pub veth_host: String,
}

#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    #[error("connect job {job} to the network")]
    Kernel {
        job: JobId,
        #[source]
        source: KernelError,
    },
    #[error("connect job {job} to the network: interface {name} exists and is not ours; remove it")]
    NameTaken { job: JobId, name: String },
}

/// The inputs for attaching a container.
pub(crate) struct AttachSpec<'a> {
    pub(crate) job: &'a JobId,
    pub(crate) ip: Ipv4Addr,
    pub(crate) prefix_len: u8,
    pub(crate) gateway: Ipv4Addr,
    /// The network of the containers of all hosts.
    pub(crate) network: Ipv4Net,
    pub(crate) mtu: u32,
    pub(crate) bridge: u32,
    pub(crate) access: Access,
    pub(crate) netns: &'a Path,
}

/// Returns the name of the host's end of a container's veth pair. It is derived from the address, so it need not be
/// stored. It is unique because two containers of a host never share the last two bytes (a subnet is at most a /16).
pub(crate) fn veth_name(ip: Ipv4Addr) -> String {
    let [_, _, c, d] = ip.octets();
    format!("veth{c:02x}{d:02x}")
}

/// Creates the namespace and the interface. Removes both on error.
pub(crate) async fn attach(netlink: &Netlink, spec: &AttachSpec<'_>) -> Result<Attachment, AttachError> {
    match build(netlink, spec).await {
        Ok(attachment) => Ok(attachment),
        Err(err) if matches!(err, AttachError::NameTaken { .. }) => {
            let _ = namespace::remove_pin(spec.netns);
            Err(err)
        }
        Err(err) => {
            // The first error is more useful than a clean-up error.
            let _ = detach(netlink, spec.job, Some(spec.ip), spec.netns).await;
            Err(err)
        }
    }
}

async fn build(netlink: &Netlink, spec: &AttachSpec<'_>) -> Result<Attachment, AttachError> {
    let kernel = |source| AttachError::Kernel { job: spec.job.clone(), source };
    let name = veth_name(spec.ip);
    let inside = namespace::create(spec.netns).await.map_err(kernel)?;
    let mac = spec.access.mac(spec.ip);
    // One request makes both ends complete: nothing has to be moved or renamed.
    let pair = || veth_pair(&name, spec, mac, inside.file.as_raw_fd());
    match netlink.add_link(&name, pair()).await {
        Err(err) if err.is_already_exists() => {
            // A job that had this address before was not detached.
            let old = netlink.link(&name).await.map_err(kernel)?;
            if let Some(old) = old {
                if old.kind != Some(InfoKind::Veth) || (old.alias.is_none() && old.controller != Some(spec.bridge)) {
                    return Err(AttachError::NameTaken { job: spec.job.clone(), name });
                }
                netlink.delete_link(old.index).await.map_err(kernel)?;
            }
            netlink.add_link(&name, pair()).await.map_err(kernel)?;
        }
        added => added.map_err(kernel)?,
    }
    // A browser on this machine would take each new link-local address for a change of its network, and abort its requests.
    crate::proc_sys::disable_ipv6(&name);

    let configured = async {
        let loopback = inside.netlink.set_link("loopback", change(1).up().build());
        let eth0 = async {
            let link = inside.netlink.link("eth0").await?.ok_or_else(|| crate::bridge::missing("eth0"))?;
            inside.netlink.add_address(link.index, spec.ip, spec.prefix_len).await?;
            inside.netlink.set_link("eth0", change(link.index).up().build()).await?;
            let destination = (spec.access == Access::Confined).then_some(spec.network);
            inside.netlink.add_gateway_route(gateway_route(destination, spec.gateway, link.index)).await
        };
        // An alias cannot be set while creating an interface.
        let alias = async {
            let message = LinkUnspec::new_with_name(&name).alias(spec.job.as_str()).build();
            netlink.set_link(&name, message).await
        };
        tokio::try_join!(loopback, eth0, alias)
    };
    configured.await.map_err(kernel)?;
    Ok(Attachment {
        mac,
        ip: spec.ip,
        prefix_len: spec.prefix_len,
        gateway: spec.gateway,
        mtu: spec.mtu,
        veth_host: name,
    })
}

fn veth_pair(name: &str, spec: &AttachSpec<'_>, mac: MacAddr, netns: i32) -> LinkMessage {
    let mut peer = LinkMessage::default();
    peer.attributes = vec![
        LinkAttribute::IfName("eth0".to_owned()),
        LinkAttribute::Address(mac.0.to_vec()),
        LinkAttribute::Mtu(spec.mtu),
        LinkAttribute::NetNsFd(netns),
    ];
    let mut message = LinkVeth::new(name, "eth0").mtu(spec.mtu).controller(spec.bridge).up().build();
    for attribute in &mut message.attributes {
        if let LinkAttribute::LinkInfo(infos) = attribute {
            infos.retain(|info| !matches!(info, LinkInfo::Data(_)));
            infos.push(LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer.clone())])));
        }
    }
    message
}

/// Removes the interface and the namespace if they exist. `ip` is the job's address, if known.
pub(crate) async fn detach(
    netlink: &Netlink,
    job: &JobId,
    ip: Option<Ipv4Addr>,
    netns: &Path,
) -> Result<(), KernelError> {
    let link = match ip {
        Some(ip) => netlink.link(&veth_name(ip)).await?,
        None => netlink.links().await?.into_iter().find(|link| link.alias.as_deref() == Some(job.as_str())),
    };
    // An interface without an alias is from an unfinished attach. One with a different alias belongs to another job.
    if let Some(link) = link
        && link.kind == Some(InfoKind::Veth)
        && link.alias.as_deref().is_none_or(|alias| alias == job.as_str())
    {
        netlink.delete_link(link.index).await?;
    }
    namespace::remove_pin(netns)
}
