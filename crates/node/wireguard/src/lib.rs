//! A WireGuard device: [`kernel`] configures the kernel's, and a [`Helper`] runs one in user space where the kernel has
//! none. Both speak the same protocol, so a cluster may mix them. IPv4 only.
//!
//! **Invariant:** a new [`Config`] keeps the sessions of the peers that stay.
//! **Invariant:** a decrypted packet is delivered only if its source is among its peer's networks.

#![forbid(unsafe_code)]

mod device;
mod helper;
pub mod kernel;
mod udp;

use std::net::{Ipv4Addr, SocketAddrV4};

use boringtun::x25519::{PublicKey, StaticSecret};
use serde::{Deserialize, Serialize};

pub use helper::{Helper, serve};

/// Bytes that WireGuard over IPv4 adds to a packet: IPv4 20, UDP 8, header 16, tag 16.
pub const OVERHEAD: u32 = 60;

pub type Key = [u8; 32];

/// Has no `Debug`, because it holds a private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub device: String,
    pub private_key: Key,
    pub port: u16,
    pub peers: Vec<Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub public_key: Key,
    pub endpoint: SocketAddrV4,
    /// The addresses behind the peer, each with its prefix length. Those of different peers must not overlap.
    pub networks: Vec<(Ipv4Addr, u8)>,
}

pub fn public_key(private_key: Key) -> Key {
    PublicKey::from(&StaticSecret::from(private_key)).to_bytes()
}
