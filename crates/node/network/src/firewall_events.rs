//! Detects firewall changes through netlink, which is cheaper than running nft to list the rules.

use std::io::{self, ErrorKind};

use nix::libc::NETLINK_NETFILTER;
use rtnetlink::sys::{Socket, SocketAddr};

use crate::KernelError;

/// Bit mask of the multicast group for nftables changes (`NFNLGRP_NFTABLES` in linux/netfilter/nfnetlink.h).
const GROUP: u32 = 1 << (7 - 1);

/// Receives the changes in the network namespace where it was created.
pub(crate) struct FirewallEvents(Socket);

impl FirewallEvents {
    pub(crate) fn listen() -> Result<Self, KernelError> {
        let listen = || -> io::Result<_> {
            let socket = Socket::new(NETLINK_NETFILTER)?;
            socket.bind(&SocketAddr::new(0, GROUP))?;
            socket.set_nonblocking(true)?;
            Ok(socket)
        };
        listen().map(Self).map_err(|err| KernelError::new("listen to changes of the firewall", err))
    }

    /// Whether any process, including this one, changed a rule since the last call.
    pub(crate) fn has_changed(&self) -> bool {
        let (mut message, mut changed) = ([0; 4096], false);
        loop {
            match self.0.recv(&mut message, 0) {
                Err(err) if err.kind() == ErrorKind::WouldBlock => return changed,
                // The content does not matter. An error means that the queue overflowed.
                Ok(_) | Err(_) => changed = true,
            }
        }
    }
}
