//! Addresses of one host's containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use flynn_types::id::JobId;

use crate::Ipv4Net;

/// Ports of a bridge: `BR_MAX_PORTS` of the kernel, of which it does not use the first.
pub(crate) const MAX_CONTAINERS: usize = 1023;

/// Which container has which address. Addresses are handed out in order, so that a released one rests until the range
/// has wrapped: packets on their way to its last owner do not reach the next.
#[derive(Debug)]
pub(crate) struct Pool {
    subnets: Vec<Ipv4Net>,
    by_job: BTreeMap<JobId, Ipv4Addr>,
    taken: BTreeSet<Ipv4Addr>,
    last: Ipv4Addr,
}

/// The texts of the first three are what people see as their job's error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllocateError {
    #[error("no available ip addresses on network")]
    Exhausted,
    #[error("ip already allocated")]
    Taken(Ipv4Addr),
    #[error("requested ip is out of range")]
    OutOfRange(Ipv4Addr),
    #[error("this host has {MAX_CONTAINERS} containers, as many as its bridge has ports")]
    TooMany,
}

impl Pool {
    pub(crate) fn new(subnets: impl IntoIterator<Item = Ipv4Net>) -> Self {
        let subnets = subnets.into_iter().collect();
        Self { subnets, by_job: BTreeMap::new(), taken: BTreeSet::new(), last: Ipv4Addr::UNSPECIFIED }
    }

    /// Base, bridge and broadcast address are nobody's.
    fn is_for_containers(&self, ip: Ipv4Addr) -> bool {
        let is_in = |subnet: &Ipv4Net| ip > subnet.first_host() && ip < subnet.broadcast();
        self.subnets.iter().any(is_in)
    }

    /// An address for a job; the one it has already, if any.
    pub(crate) fn allocate(&mut self, job: &JobId, requested: Option<Ipv4Addr>) -> Result<Ipv4Addr, AllocateError> {
        if let Some(ip) = self.by_job.get(job)
            && requested.is_none_or(|requested| requested == *ip)
        {
            return Ok(*ip);
        }
        let ip = match requested {
            Some(ip) if !self.is_for_containers(ip) => return Err(AllocateError::OutOfRange(ip)),
            Some(ip) if self.taken.contains(&ip) => return Err(AllocateError::Taken(ip)),
            _ if self.used() >= MAX_CONTAINERS => return Err(AllocateError::TooMany),
            Some(ip) => ip,
            None => {
                self.last = self.next_free().ok_or(AllocateError::Exhausted)?;
                self.last
            }
        };
        self.give(job, ip);
        Ok(ip)
    }

    fn next_free(&self) -> Option<Ipv4Addr> {
        let all = |subnet: &Ipv4Net| subnet.first_host().to_bits() + 1..subnet.broadcast().to_bits();
        // The subnet of the last address comes first, from there on, and again at the end.
        let at = self.subnets.iter().position(|subnet| subnet.contains(self.last)).unwrap_or(0);
        let (before, from) = self.subnets.split_at(at);
        let rest = from.first().map_or(0..0, |subnet| {
            let all = all(subnet);
            (self.last.to_bits() + 1).clamp(all.start, all.end)..all.end
        });
        let others = from.iter().skip(1).chain(before).chain(from.first()).flat_map(all);
        rest.chain(others).map(Ipv4Addr::from_bits).find(|ip| !self.taken.contains(ip))
    }

    /// Notes the address of a container that outlived the last daemon, inside the subnet or not.
    pub(crate) fn reserve(&mut self, job: &JobId, ip: Ipv4Addr) -> Result<(), AllocateError> {
        match self.by_job.get(job) {
            Some(own) if *own == ip => Ok(()),
            _ if self.taken.contains(&ip) => Err(AllocateError::Taken(ip)),
            _ => {
                self.give(job, ip);
                if self.is_for_containers(ip) { Ok(()) } else { Err(AllocateError::OutOfRange(ip)) }
            }
        }
    }

    fn give(&mut self, job: &JobId, ip: Ipv4Addr) {
        if let Some(old) = self.by_job.insert(job.clone(), ip) {
            self.taken.remove(&old);
        }
        self.taken.insert(ip);
    }

    pub(crate) fn release(&mut self, job: &JobId) {
        if let Some(ip) = self.by_job.remove(job) {
            self.taken.remove(&ip);
        }
    }

    pub(crate) fn jobs(&self) -> impl Iterator<Item = (&JobId, Ipv4Addr)> {
        self.by_job.iter().map(|(job, ip)| (job, *ip))
    }

    pub(crate) fn used(&self) -> usize {
        self.by_job.len()
    }

    /// Containers that can have addresses here, with those that have one.
    pub(crate) fn capacity(&self) -> usize {
        let count = |subnet: &Ipv4Net| subnet.broadcast().to_bits() - subnet.first_host().to_bits() - 1;
        let count: u32 = self.subnets.iter().map(count).sum();
        usize::try_from(count).unwrap_or(usize::MAX).min(MAX_CONTAINERS)
    }

    /// Whether a further subnet should be leased: seven of eight addresses are taken, and the bridge has ports for more.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let capacity = self.capacity();
        capacity < MAX_CONTAINERS && self.used() * 8 >= capacity * 7
    }

    /// Goes on in these subnets. Containers keep their addresses of others.
    pub(crate) fn move_to(&mut self, subnets: impl IntoIterator<Item = Ipv4Net>) {
        self.subnets = subnets.into_iter().collect();
    }
}

#[cfg(test)]
mod tests;
