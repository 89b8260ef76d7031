//! Resolves names in the discoverd zone.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use crate::directory::{Directory, Instance};
use crate::wire::{Owner, Query, ResponseWriter, push_label, rcode, rtype};

/// Maximum number of instances in a UDP response.
const MAX_UDP_INSTANCES: usize = 3;
/// Offsets beyond this cannot be pointed to.
const MAX_POINTER_OFFSET: usize = 0x3fff;

/// The zone's name, `discoverd` by default, as lower-case labels.
#[derive(Debug)]
pub(crate) struct Zone {
    pub(crate) labels: Vec<Vec<u8>>,
}

/// The protocol over which a query arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// Buffers that are reused for every response.
#[derive(Default)]
pub(crate) struct Scratch {
    order: Vec<u32>,
    picked: Vec<u32>,
    seen: HashSet<IpAddr>,
}

impl Zone {
    pub(crate) fn new(domain: &str) -> Self {
        let labels = domain.split('.').filter(|label| !label.is_empty());
        Self { labels: labels.map(|label| label.to_ascii_lowercase().into_bytes()).collect() }
    }

    /// Returns the service whose leader the query asks for, if it asks for one.
    pub(crate) fn leader_asked_for<'a>(&self, query: &'a Query<'_>) -> Option<&'a str> {
        let name = &query.name;
        if name.labels_before(&self.labels) != Some(2) || name.label(0) != b"leader" {
            return None;
        }
        std::str::from_utf8(name.label(1)).ok()
    }

    /// Writes the records for `query`, whose name has `prefix_labels` labels before the zone's.
    pub(crate) fn respond(
        &self,
        query: &Query<'_>,
        prefix_labels: usize,
        transport: Transport,
        directory: &dyn Directory,
        scratch: &mut Scratch,
        response: &mut ResponseWriter<'_>,
    ) {
        response.authoritative();
        let zone_at = query.name.offset(prefix_labels);
        match find(query, prefix_labels, directory) {
            LookupResult::Apex => {}
            LookupResult::NotLoaded => {
                response.code(rcode::SERVFAIL);
                return;
            }
            LookupResult::NotFound => response.code(rcode::NXDOMAIN),
            LookupResult::One(instance) => respond_with_instance(query, transport, &instance, response),
            LookupResult::InstanceSet { service, instances, proto } => {
                let many = InstanceSet { zone: self, service, transport, instances: &instances, proto };
                many.respond(query, scratch, response);
            }
        }
        if response.is_empty() {
            // The SOA goes into the answer section for an SOA query of an existing name, otherwise into the authority
            // section.
            let authority = query.qtype != rtype::SOA || response.is_negative();
            response.soa(authority, zone_at, serial());
        }
    }
}

/// Answers for a private name. Without addresses, the answer is empty and has no SOA record, so that resolvers do not cache it.
pub(crate) fn respond_with_addresses(query: &Query<'_>, mut addresses: Vec<IpAddr>, response: &mut ResponseWriter<'_>) {
    response.authoritative();
    if matches!(query.qtype, rtype::A | rtype::ANY) {
        addresses.shuffle(&mut rand::rng());
        for address in addresses.into_iter().filter(IpAddr::is_ipv4).take(MAX_UDP_INSTANCES) {
            response.address(false, Owner::Question, address);
        }
    }
}

enum LookupResult<'a> {
    /// The zone itself.
    Apex,
    NotFound,
    /// The registry has not been loaded yet.
    NotLoaded,
    One(Arc<Instance>),
    InstanceSet {
        service: &'a str,
        instances: Arc<[Instance]>,
        proto: Option<&'a [u8]>,
    },
}

fn find<'a>(query: &'a Query<'_>, prefix_labels: usize, directory: &dyn Directory) -> LookupResult<'a> {
    let name = &query.name;
    let (label, proto, selector): (&[u8], Option<&[u8]>, Selector<'_>) = match prefix_labels {
        0 => return LookupResult::Apex,
        1 => (name.label(0), None, Selector::All),
        2 => match (name.label(0), name.label(1)) {
            ([b'_', service @ ..], [b'_', proto @ ..]) => (service, Some(proto), Selector::All),
            (b"leader", service) => (service, None, Selector::Leader),
            (instance, service) => (service, None, Selector::Name(instance)),
        },
        3 if name.label(2) == b"_i" => (name.label(1), None, Selector::Instance(name.label(0))),
        _ => return LookupResult::NotFound,
    };
    let Some(service) = std::str::from_utf8(label).ok().filter(|name| !name.is_empty()) else {
        return LookupResult::NotFound;
    };
    let Some(view) = directory.service(service) else {
        return if directory.is_complete() { LookupResult::NotFound } else { LookupResult::NotLoaded };
    };
    match selector {
        Selector::All if view.instances.is_empty() => LookupResult::NotFound,
        Selector::All => LookupResult::InstanceSet { service, instances: view.instances, proto },
        Selector::Leader => view.leader.map_or(LookupResult::NotFound, LookupResult::One),
        Selector::Name(name) => {
            // A job that has just restarted is registered twice. The newer instance is the live one.
            let named = view
                .instances
                .iter()
                .filter(|instance| instance.name.as_ref().is_some_and(|own| own.as_bytes().eq_ignore_ascii_case(name)));
            let newest = named.max_by_key(|instance| instance.index);
            newest.map_or(LookupResult::NotFound, |instance| LookupResult::One(instance.clone().into()))
        }
        Selector::Instance(id) => {
            let found = view.instances.iter().find(|instance| instance.id.as_bytes().eq_ignore_ascii_case(id));
            found.map_or(LookupResult::NotFound, |instance| LookupResult::One(instance.clone().into()))
        }
    }
}

enum Selector<'a> {
    All,
    Leader,
    Name(&'a [u8]),
    Instance(&'a [u8]),
}

/// A name that stands for one instance: the target of its service record is the name itself.
fn respond_with_instance(
    query: &Query<'_>,
    transport: Transport,
    instance: &Instance,
    response: &mut ResponseWriter<'_>,
) {
    let matches_type = |ip: &IpAddr| match query.qtype {
        rtype::A => ip.is_ipv4(),
        rtype::AAAA => ip.is_ipv6(),
        rtype::ANY => true,
        _ => false,
    };
    if let Some(ip) = instance.ip.filter(matches_type) {
        response.address(false, Owner::Question, ip);
    }
    if matches!(query.qtype, rtype::SRV | rtype::ANY) {
        let name = &query.packet[query.name.offset(0)..query.question_end - 4];
        response.service(instance.port, |out| out.extend_from_slice(name));
        if let Some(ip) = instance.ip
            && query.qtype == rtype::SRV
            && transport == Transport::Tcp
        {
            response.address(true, Owner::Question, ip);
        }
    }
}

/// A name that stands for several instances.
struct InstanceSet<'a> {
    zone: &'a Zone,
    service: &'a str,
    transport: Transport,
    instances: &'a [Instance],
    proto: Option<&'a [u8]>,
}

impl InstanceSet<'_> {
    fn respond(&self, query: &Query<'_>, scratch: &mut Scratch, response: &mut ResponseWriter<'_>) {
        match query.qtype {
            rtype::A => self.pick(scratch, true, |ip| ip.is_some_and(|ip| ip.is_ipv4())),
            rtype::AAAA => self.pick(scratch, true, |ip| ip.is_some_and(|ip| ip.is_ipv6())),
            rtype::SRV => self.pick(scratch, false, |_| true),
            rtype::ANY => self.pick(scratch, true, |_| true),
            _ => return,
        }
        if query.qtype != rtype::SRV {
            for instance in self.picked(scratch) {
                if let Some(ip) = instance.ip {
                    response.address(false, Owner::Question, ip);
                }
            }
        }
        if !matches!(query.qtype, rtype::SRV | rtype::ANY) {
            return;
        }
        let mut targets = Vec::new();
        for instance in self.picked(scratch) {
            let at = response.service(instance.port, |out| self.write_target(instance, out));
            if let (Some(at @ ..=MAX_POINTER_OFFSET), Some(ip)) = (at, instance.ip)
                && query.qtype == rtype::SRV
                && self.transport == Transport::Tcp
            {
                targets.push((at, ip));
            }
        }
        for (at, ip) in targets {
            response.address(true, Owner::At(at), ip);
        }
    }

    fn picked<'s>(&'s self, scratch: &'s Scratch) -> impl Iterator<Item = &'s Instance> {
        scratch.picked.iter().filter_map(|index| self.instances.get(*index as usize))
    }

    /// Chooses instances in random order, as many as the transport allows.
    fn pick(&self, scratch: &mut Scratch, distinct: bool, accepts_ip: impl Fn(Option<IpAddr>) -> bool) {
        let Scratch { order, picked, seen } = scratch;
        let max_instances = if self.transport == Transport::Udp { MAX_UDP_INSTANCES } else { usize::MAX };
        order.clear();
        order.extend(0..u32::try_from(self.instances.len()).unwrap_or(u32::MAX));
        picked.clear();
        seen.clear();
        let mut rng = rand::rng();
        for at in 0..order.len() {
            let other = rng.random_range(at..order.len());
            order.swap(at, other);
            let Some(instance) = self.instances.get(order[at] as usize) else { continue };
            let fits = self.proto.is_none_or(|proto| proto == instance.proto.as_bytes()) && accepts_ip(instance.ip);
            if fits && (!distinct || instance.ip.is_none_or(|ip| seen.insert(ip))) {
                picked.push(order[at]);
                if picked.len() == max_instances {
                    break;
                }
            }
        }
    }

    fn write_target(&self, instance: &Instance, out: &mut Vec<u8>) {
        for label in [instance.id.as_bytes(), self.service.as_bytes(), b"_i"] {
            push_label(out, label);
        }
        for label in &self.zone.labels {
            push_label(out, label);
        }
        out.push(0);
    }
}

/// Serial of the zone: unix time in seconds.
fn serial() -> u32 {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    (seconds & u64::from(u32::MAX)) as u32
}
