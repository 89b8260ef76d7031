//! The netlink requests that this crate needs.

use std::future::ready;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use nix::errno::Errno;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{InfoData, InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use rtnetlink::packet_route::route::{RouteMessage, RouteProtocol, RouteScope};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{Handle, LinkGetRequest, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use crate::{Ipv4Net, MacAddr};

/// A request to the kernel failed.
#[derive(Debug, thiserror::Error)]
#[error("{attempt}")]
pub struct KernelError {
    attempt: String,
    #[source]
    source: io::Error,
}

impl KernelError {
    pub(crate) fn new(attempt: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self { attempt: attempt.into(), source: source.into() }
    }

    fn from_netlink(attempt: impl Into<String>, err: rtnetlink::Error) -> Self {
        let source = match err {
            rtnetlink::Error::NetlinkError(message) => message.to_io(),
            err => io::Error::other(err),
        };
        Self::new(attempt, source)
    }

    fn errno(&self) -> Option<Errno> {
        self.source.raw_os_error().map(Errno::from_raw)
    }

    /// Whether the object to read or change does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self.errno(), Some(Errno::ENODEV | Errno::ENOENT | Errno::ESRCH | Errno::EADDRNOTAVAIL))
    }

    pub(crate) fn is_unsupported(&self) -> bool {
        self.errno() == Some(Errno::EOPNOTSUPP)
    }

    pub(crate) fn is_already_exists(&self) -> bool {
        self.errno() == Some(Errno::EEXIST)
    }
}

/// Maximum number of attempts at an interrupted dump.
const MAX_DUMP_ATTEMPTS: u32 = 100;
/// The kernel drops the answers that do not fit into the socket's buffer, which usually has 208 KiB. The description of an
/// interface takes a few KiB of it.
const MAX_OPEN_REQUESTS: usize = 16;
/// The kernel answers at once, so only a dropped answer takes this long. Without a limit, it would keep its permit for ever.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A netlink socket in one network namespace. Works from any thread.
pub(crate) struct Netlink {
    pub(crate) handle: Handle,
    connection: AbortHandle,
    open_requests: Semaphore,
    answer_timeout: Duration,
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// The attributes of a network interface that this crate uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) alias: Option<String>,
    pub(crate) mtu: u32,
    pub(crate) mac: Option<MacAddr>,
    pub(crate) is_up: bool,
    pub(crate) is_promiscuous: bool,
    /// Index of the bridge that it is a port of.
    pub(crate) controller: Option<u32>,
    pub(crate) kind: Option<InfoKind>,
    pub(crate) data: Option<InfoData>,
}

impl From<LinkMessage> for Link {
    fn from(message: LinkMessage) -> Self {
        let mut link = Self {
            index: message.header.index,
            name: String::new(),
            alias: None,
            mtu: 0,
            mac: None,
            is_up: message.header.flags.contains(LinkFlags::Up),
            is_promiscuous: message.header.flags.contains(LinkFlags::Promisc),
            controller: None,
            kind: None,
            data: None,
        };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::IfAlias(alias) => link.alias = Some(alias),
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Address(mac) => link.mac = mac.try_into().ok().map(MacAddr),
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::LinkInfo(infos) => {
                    for info in infos {
                        match info {
                            LinkInfo::Kind(kind) => link.kind = Some(kind),
                            LinkInfo::Data(data) => link.data = Some(data),
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        link
    }
}

/// Starts a message that changes an interface.
pub(crate) fn change(index: u32) -> LinkMessageBuilder<LinkUnspec> {
    LinkUnspec::new_with_ifindex(index)
}

/// Whether the objects have changed during a dump, or another dump was using the socket.
fn is_interrupted_dump(err: &rtnetlink::Error) -> bool {
    match err {
        rtnetlink::Error::IncompleteDump => true,
        rtnetlink::Error::NetlinkError(message) => message.to_io().raw_os_error() == Some(Errno::EBUSY as i32),
        _ => false,
    }
}

/// Whether the library cannot parse one object of a dump. That is another program's object, and must not hide ours.
fn is_unreadable_object(err: &rtnetlink::Error) -> bool {
    matches!(err, rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage { .. }))
}

impl Netlink {
    /// Opens a socket in the calling thread's network namespace; the current runtime drives it.
    pub(crate) fn open() -> Result<Self, KernelError> {
        let (connection, handle, _) =
            rtnetlink::new_connection().map_err(|err| KernelError::new("open a netlink socket", err))?;
        let open_requests = Semaphore::new(MAX_OPEN_REQUESTS);
        let connection = tokio::spawn(connection).abort_handle();
        Ok(Self { handle, connection, open_requests, answer_timeout: ANSWER_TIMEOUT })
    }

    /// Sends a request once the socket has room for its answer, and waits for that answer. All requests go through here.
    ///
    /// `request` must not send anything before it is polled. `attempt` describes it in an error.
    pub(crate) async fn ask<T>(
        &self,
        attempt: impl Into<String>,
        request: impl Future<Output = Result<T, rtnetlink::Error>>,
    ) -> Result<T, KernelError> {
        // The semaphore is never closed, so there is always a permit.
        let _permit = self.open_requests.acquire().await;

        match tokio::time::timeout(self.answer_timeout, request).await {
            Ok(answer) => answer.map_err(|err| KernelError::from_netlink(attempt, err)),
            Err(_) => Err(KernelError::new(attempt, Errno::ETIMEDOUT)),
        }
    }

    /// Like [`Self::ask`], for a request that deletes an object. Succeeds if the object does not exist.
    pub(crate) async fn ask_to_delete(
        &self,
        attempt: impl Into<String>,
        request: impl Future<Output = Result<(), rtnetlink::Error>>,
    ) -> Result<(), KernelError> {
        match self.ask(attempt, request).await {
            Err(err) if err.is_not_found() => Ok(()),
            deleted => deleted,
        }
    }

    /// Collects a dump. Repeats it if the objects have changed meanwhile, which the kernel reports by a flag or by EBUSY.
    pub(crate) async fn dump<T, L: Stream<Item = Result<T, rtnetlink::Error>>>(
        &self,
        what: &str,
        list: impl Fn() -> L,
    ) -> Result<Vec<T>, KernelError> {
        let collect = async {
            let mut attempts = 1;
            loop {
                let readable = list().filter(|item| ready(!item.as_ref().is_err_and(is_unreadable_object)));
                match readable.try_collect().await {
                    Err(err) if is_interrupted_dump(&err) && attempts < MAX_DUMP_ATTEMPTS => attempts += 1,
                    result => return result,
                }
            }
        };
        self.ask(format!("list {what}"), collect).await
    }

    /// All interfaces.
    pub(crate) async fn links(&self) -> Result<Vec<Link>, KernelError> {
        let links = self.dump("interfaces", || self.handle.link().dump().execute()).await?;
        Ok(links.into_iter().map(Link::from).collect())
    }

    pub(crate) async fn link(&self, name: &str) -> Result<Option<Link>, KernelError> {
        self.find_link(self.handle.link().dump().match_name(name), name).await
    }

    pub(crate) async fn link_at(&self, index: u32) -> Result<Option<Link>, KernelError> {
        self.find_link(self.handle.link().dump().match_ifindex(index), &index.to_string()).await
    }

    async fn find_link(&self, request: LinkGetRequest, name: &str) -> Result<Option<Link>, KernelError> {
        let first = async { request.execute().try_next().await };
        match self.ask(format!("look up interface {name}"), first).await {
            Err(err) if err.is_not_found() => Ok(None),
            found => Ok(found?.map(Link::from)),
        }
    }

    pub(crate) async fn add_link(&self, what: &str, message: LinkMessage) -> Result<(), KernelError> {
        self.ask(format!("create {what}"), self.handle.link().add(message).execute()).await
    }

    pub(crate) async fn set_link(&self, what: &str, message: LinkMessage) -> Result<(), KernelError> {
        self.ask(format!("change {what}"), self.handle.link().set(message).execute()).await
    }

    /// Succeeds if the interface does not exist.
    pub(crate) async fn delete_link(&self, index: u32) -> Result<(), KernelError> {
        self.ask_to_delete(format!("delete interface {index}"), self.handle.link().del_ifindex(index).execute()).await
    }

    /// The IPv4 addresses of one interface, or of all.
    pub(crate) async fn addresses(
        &self,
        index: Option<u32>,
    ) -> Result<Vec<(Ipv4Addr, u8, AddressMessage)>, KernelError> {
        let all = self.dump("addresses", || self.handle.address().dump().execute()).await?;
        let of_interface = all.into_iter().filter(|message| index.is_none_or(|index| message.header.index == index));
        Ok(of_interface
            .filter_map(|message| {
                let address = message.attributes.iter().find_map(|attribute| match attribute {
                    AddressAttribute::Local(IpAddr::V4(address)) => Some(*address),
                    _ => None,
                })?;
                Some((address, message.header.prefix_len, message))
            })
            .collect())
    }

    pub(crate) async fn add_address(&self, index: u32, address: Ipv4Addr, len: u8) -> Result<(), KernelError> {
        let request = self.handle.address().replace_ip(index, IpAddr::V4(address), len);
        self.ask(format!("add address {address}/{len}"), request.execute()).await
    }

    /// Adds the missing IPv4 addresses to an interface and removes all others. Returns whether anything changed.
    pub(crate) async fn set_addresses(&self, link: &Link, desired: &[(Ipv4Addr, u8)]) -> Result<bool, KernelError> {
        let current = self.addresses(Some(link.index)).await?;
        let mut changed = false;
        for (address, len) in desired {
            if !current.iter().any(|(actual, actual_len, _)| (actual, actual_len) == (address, len)) {
                self.add_address(link.index, *address, *len).await?;
                changed = true;
            }
        }
        for (actual, actual_len, message) in current {
            if !desired.contains(&(actual, actual_len)) {
                let attempt = format!("remove address {actual}/{actual_len} from {}", link.name);
                self.ask_to_delete(attempt, self.handle.address().del(message).execute()).await?;
                changed = true;
            }
        }
        Ok(changed)
    }

    /// Returns the IPv4 routes of a table, except those that the kernel created itself.
    pub(crate) async fn routes(&self, table: u8) -> Result<Vec<RouteMessage>, KernelError> {
        let mut routes =
            self.dump("routes", || self.handle.route().dump().match_family(AddressFamily::Inet).execute()).await?;
        routes.retain(|route| route.header.protocol != RouteProtocol::Kernel && route.header.table == table);
        Ok(routes)
    }

    pub(crate) async fn add_route(&self, message: RouteMessage, to: Ipv4Net) -> Result<(), KernelError> {
        self.ask(format!("route {to}"), self.handle.route().replace(message).execute()).await
    }

    pub(crate) async fn add_gateway_route(&self, message: RouteMessage) -> Result<(), KernelError> {
        self.ask("set the route through the gateway", self.handle.route().replace(message).execute()).await
    }

    /// Succeeds if the route does not exist.
    pub(crate) async fn delete_route(&self, message: RouteMessage) -> Result<(), KernelError> {
        self.ask_to_delete("delete a route", self.handle.route().del(message).execute()).await
    }
}

/// Returns a route through `gateway`. Without a destination, it is the default route.
pub(crate) fn gateway_route(destination: Option<Ipv4Net>, gateway: Ipv4Addr, index: u32) -> RouteMessage {
    let mut route = RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway).output_interface(index);
    if let Some(network) = destination {
        route = route.destination_prefix(network.address(), network.prefix_len());
    }
    route.scope(RouteScope::Universe).build()
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn lost_answers_fail_their_requests_and_do_not_block_later_ones() {
        let mut netlink = Netlink::open().unwrap();
        netlink.answer_timeout = Duration::from_millis(1);

        let lose_answer = |_| netlink.ask::<()>("wait", std::future::pending());
        for result in join_all((0..MAX_OPEN_REQUESTS).map(lose_answer)).await {
            assert_eq!(result.unwrap_err().errno(), Some(Errno::ETIMEDOUT));
        }

        netlink.answer_timeout = ANSWER_TIMEOUT;
        assert_eq!(netlink.link_at(1).await.unwrap().unwrap().name, "lo");
    }
}
