//! The routes of one device.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteMetricLock, RouteScope,
};

use crate::kernel::{Link, Netlink};
use crate::{Ipv4Net, KernelError};

pub(crate) const MAIN_TABLE: u8 = 254;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) source: Option<Ipv4Addr>,
    /// The kernel learns no other MTU for the destination.
    pub(crate) locked_mtu: Option<u32>,
}

/// Adds the missing routes and removes the device's others from the table. Returns the number of changes.
pub(crate) async fn apply(
    netlink: &Netlink,
    device: &Link,
    table: u8,
    desired: &BTreeMap<Ipv4Net, Route>,
) -> Result<usize, KernelError> {
    let mut missing = desired.clone();
    let mut removed = 0;
    for message in netlink.routes(table).await? {
        let Some((to, route, _)) = parse(&message).filter(|(.., index)| *index == device.index) else { continue };
        match desired.get(&to) {
            Some(desired) if *desired == route => _ = missing.remove(&to),
            Some(_) => {} // replaced below
            None => {
                netlink.delete_route(message).await?;
                removed += 1;
            }
        }
    }
    for (to, route) in &missing {
        let builder = RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(to.address(), to.prefix_len());
        let mut message = builder.output_interface(device.index).table_id(table.into()).build();
        message.attributes.extend(route.source.map(|source| RouteAttribute::PrefSource(RouteAddress::Inet(source))));
        let lock = |mtu| RouteAttribute::Metrics(vec![RouteMetric::Lock(RouteMetricLock::Mtu), RouteMetric::Mtu(mtu)]);
        message.attributes.extend(route.locked_mtu.map(lock));
        match route.gateway {
            Some(gateway) => {
                message.attributes.push(RouteAttribute::Gateway(RouteAddress::Inet(gateway)));
                message.header.flags |= RouteFlags::OnLink;
            }
            None => message.header.scope = RouteScope::Link,
        }
        netlink.add_route(message, *to).await?;
    }
    Ok(removed + missing.len())
}

/// Returns the destination, the route, and the index of its device.
fn parse(message: &RouteMessage) -> Option<(Ipv4Net, Route, u32)> {
    let (mut to, mut route, mut index) = (None, Route::default(), None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => to = Some(*address),
            RouteAttribute::Gateway(RouteAddress::Inet(address)) => route.gateway = Some(*address),
            RouteAttribute::PrefSource(RouteAddress::Inet(address)) => route.source = Some(*address),
            RouteAttribute::Metrics(metrics) => {
                route.locked_mtu =
                    metrics.iter().find_map(|it| if let RouteMetric::Mtu(mtu) = it { Some(*mtu) } else { None });
            }
            RouteAttribute::Oif(oif) => index = Some(*oif),
            _ => {}
        }
    }
    Some((Ipv4Net::containing(to?, message.header.destination_prefix_length)?, route, index?))
}
