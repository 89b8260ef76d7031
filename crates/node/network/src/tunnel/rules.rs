//! The routing rules that send the cluster's TCP ports to the tunnel's table.

use rtnetlink::packet_route::route::RouteProtocol;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use rtnetlink::packet_route::{AddressFamily, IpProtocol};

use super::JOIN_SOURCE_PORT;
use crate::KernelError;
use crate::kernel::Netlink;

/// Has a route to the address of each other host.
pub(super) const TABLE: u8 = 111;
/// Priorities. They come before those of VPNs and of clouds' second interfaces.
const BYPASS: u32 = 1110;
const LOOK_UP: u32 = 1111;
const END: u32 = 1112;

struct Rule {
    action: RuleAction,
    attributes: Vec<RuleAttribute>,
}

impl Rule {
    fn new(priority: u32, action: RuleAction, attributes: impl IntoIterator<Item = RuleAttribute>) -> Self {
        // systemd-networkd deletes the rules of other programs, but not those of the kernel.
        let common = [RuleAttribute::Priority(priority), RuleAttribute::Protocol(RouteProtocol::Kernel)];
        Self { action, attributes: common.into_iter().chain(attributes).collect() }
    }

    /// Returns a rule for each direction.
    fn for_port(port: u16, priority: u32, action: RuleAction, target: &RuleAttribute) -> [Self; 2] {
        let range = RulePortRange::new(port, port);
        [RuleAttribute::SourcePortRange(range), RuleAttribute::DestinationPortRange(range)].map(|ports| {
            Self::new(priority, action, [RuleAttribute::IpProtocol(IpProtocol::Tcp), ports, target.clone()])
        })
    }

    fn message(&self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = AddressFamily::Inet;
        message.header.action = self.action;
        message.attributes.clone_from(&self.attributes);
        message
    }

    fn matches(&self, message: &RuleMessage) -> bool {
        message.header.action == self.action && self.attributes.iter().all(|it| message.attributes.contains(it))
    }
}

/// Adds the missing rules, and removes those for other ports.
pub(super) async fn apply(netlink: &Netlink, ports: &[u16]) -> Result<(), KernelError> {
    let mut desired = vec![Rule::new(END, RuleAction::Nop, [])];
    desired.extend(Rule::for_port(JOIN_SOURCE_PORT, BYPASS, RuleAction::Goto, &RuleAttribute::Goto(END)));
    let table = RuleAttribute::Table(TABLE.into());
    desired.extend(ports.iter().flat_map(|port| Rule::for_port(*port, LOOK_UP, RuleAction::ToTable, &table)));
    replace(netlink, desired).await
}

pub(super) async fn remove(netlink: &Netlink) -> Result<(), KernelError> {
    replace(netlink, Vec::new()).await
}

async fn replace(netlink: &Netlink, desired: Vec<Rule>) -> Result<(), KernelError> {
    let list = || netlink.handle.rule().dump().match_family(AddressFamily::Inet).execute();
    let mut existing = netlink.dump("routing rules", list).await?;
    existing.retain(is_ours);

    for rule in desired.iter().filter(|rule| !existing.iter().any(|message| rule.matches(message))) {
        netlink.ask("add a routing rule", netlink.handle.rule().add(rule.message()).execute()).await?;
    }
    for stale in existing.into_iter().filter(|message| !desired.iter().any(|rule| rule.matches(message))) {
        netlink.ask_to_delete("delete a routing rule", netlink.handle.rule().del(stale).execute()).await?;
    }
    Ok(())
}

fn is_ours(message: &RuleMessage) -> bool {
    let has = |attribute| message.attributes.contains(&attribute);
    has(RuleAttribute::Protocol(RouteProtocol::Kernel)) && (BYPASS..=END).map(RuleAttribute::Priority).any(has)
}
