//! Addresses of one host's containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use flynn_types::id::JobId;

use crate::Ipv4Net;

/// Ports of a bridge: `BR_MAX_PORTS` of the kernel, of which it does not use the first.
pub(crate) const MAX_CONTAINERS: usize = 1023;

/// Tracks which container has which address. Allocation is round-robin, so a released address is not reused until the
/// range wraps, and late packets for its previous owner do not reach the next one.
#[derive(Debug)]
pub(crate) struct Pool {
    subnets: Vec<Ipv4Net>,
    by_job: BTreeMap<JobId, Ipv4Addr>,
    allocated: BTreeSet<Ipv4Addr>,
    last: Ipv4Addr,
}

/// Users see the first three messages as their job's error.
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
        Self { subnets, by_job: BTreeMap::new(), allocated: BTreeSet::new(), last: Ipv4Addr::UNSPECIFIED }
    }

    /// The base, bridge and broadcast addresses are reserved.
    fn is_for_containers(&self, ip: Ipv4Addr) -> bool {
        let is_in = |subnet: &Ipv4Net| ip > subnet.first_host() && ip < subnet.broadcast();
        self.subnets.iter().any(is_in)
    }

    /// Allocates an address to a job, or returns the one it already has.
    pub(crate) fn allocate(&mut self, job: &JobId, requested: Option<Ipv4Addr>) -> Result<Ipv4Addr, AllocateError> {
        if let Some(ip) = self.by_job.get(job)
            && requested.is_none_or(|requested| requested == *ip)
        {
            return Ok(*ip);
        }
        let ip = match requested {
            Some(ip) if !self.is_for_containers(ip) => return Err(AllocateError::OutOfRange(ip)),
            Some(ip) if self.allocated.contains(&ip) => return Err(AllocateError::Taken(ip)),
            _ if self.used() >= MAX_CONTAINERS => return Err(AllocateError::TooMany),
            Some(ip) => ip,
            None => {
                self.last = self.next_free().ok_or(AllocateError::Exhausted)?;
                self.last
            }
        };
        self.assign(job, ip);
        Ok(ip)
    }

    fn next_free(&self) -> Option<Ipv4Addr> {
        let all = |subnet: &Ipv4Net| subnet.first_host().to_bits() + 1..subnet.broadcast().to_bits();
        // Search the rest of the last address's subnet, then the other subnets, then that subnet from its start.
        let at = self.subnets.iter().position(|subnet| subnet.contains(self.last)).unwrap_or(0);
        let (before, from) = self.subnets.split_at(at);
        let rest = from.first().map_or(0..0, |subnet| {
            let all = all(subnet);
            (self.last.to_bits() + 1).clamp(all.start, all.end)..all.end
        });
        let others = from.iter().skip(1).chain(before).chain(from.first()).flat_map(all);
        rest.chain(others).map(Ipv4Addr::from_bits).find(|ip| !self.allocated.contains(ip))
    }

    /// Records the address of a container that outlived the last daemon, even if it is outside our subnets.
    pub(crate) fn reserve(&mut self, job: &JobId, ip: Ipv4Addr) -> Result<(), AllocateError> {
        match self.by_job.get(job) {
            Some(own) if *own == ip => Ok(()),
            _ if self.allocated.contains(&ip) => Err(AllocateError::Taken(ip)),
            _ => {
                self.assign(job, ip);
                if self.is_for_containers(ip) { Ok(()) } else { Err(AllocateError::OutOfRange(ip)) }
            }
        }
    }

    fn assign(&mut self, job: &JobId, ip: Ipv4Addr) {
        if let Some(old) = self.by_job.insert(job.clone(), ip) {
            self.allocated.remove(&old);
        }
        self.allocated.insert(ip);
    }

    pub(crate) fn release(&mut self, job: &JobId) {
        if let Some(ip) = self.by_job.remove(job) {
            self.allocated.remove(&ip);
        }
    }

    pub(crate) fn jobs(&self) -> impl Iterator<Item = (&JobId, Ipv4Addr)> {
        self.by_job.iter().map(|(job, ip)| (job, *ip))
    }

    pub(crate) fn used(&self) -> usize {
        self.by_job.len()
    }

    /// Returns the maximum number of containers, including the current ones.
    pub(crate) fn capacity(&self) -> usize {
        let count = |subnet: &Ipv4Net| subnet.broadcast().to_bits() - subnet.first_host().to_bits() - 1;
        let count: u32 = self.subnets.iter().map(count).sum();
        usize::try_from(count).unwrap_or(usize::MAX).min(MAX_CONTAINERS)
    }

    /// Whether to lease an additional subnet: seven eighths of the addresses are in use, and the bridge has ports for
    /// more.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let capacity = self.capacity();
        capacity < MAX_CONTAINERS && self.used() * 8 >= capacity * 7
    }

    /// Allocates from these subnets from now on. Existing containers keep their addresses.
    pub(crate) fn set_subnets(&mut self, subnets: impl IntoIterator<Item = Ipv4Net>) {
        self.subnets = subnets.into_iter().collect();
    }
}

#[cfg(test)]
mod tests;
