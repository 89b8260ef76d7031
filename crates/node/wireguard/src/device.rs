//! A device in user space: moves packets between a TUN device and a UDP socket. `boringtun` does the protocol.
//!
//! One thread encrypts, one decrypts, and one runs the timers. The TUN device passes up to 64 KiB of a TCP stream at once.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};

use boringtun::noise::errors::WireGuardError;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};
use ipnet::Ipv4Net;
use parking_lot::{Mutex, RwLock};
use tun_rs::{DeviceBuilder, GROTable, IDEAL_BATCH_SIZE, SyncDevice, VIRTIO_NET_HDR_LEN};

use crate::udp::{Batch, Socket};
use crate::{Config, Key, Peer};

const TIMER_INTERVAL: Duration = Duration::from_millis(250);
/// The protocol waits five seconds before it repeats a handshake, which is half the lifetime of a registration.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(500);
/// Holds the largest packet with any header.
const BUFFER_BYTES: usize = (64 << 10) + 64;

pub(crate) struct Device {
    tun: SyncDevice,
    socket: Socket,
    private_key: StaticSecret,
    public_key: PublicKey,
    /// Only checks that a handshake was made for our public key, which is cheap. Each link limits its own rate.
    handshake_filter: RateLimiter,
    links: RwLock<Vec<Link>>,
}

/// A peer and its sessions.
struct Link {
    public_key: Key,
    endpoint: SocketAddrV4,
    networks: Vec<Ipv4Net>,
    /// The upper 24 bits of the ids of its sessions.
    index: u32,
    protocol: Arc<Mutex<Protocol>>,
}

struct Protocol {
    tunnel: Tunn,
    last_handshake_attempt: Option<Instant>,
}

impl Link {
    fn has(&self, address: Ipv4Addr) -> bool {
        self.networks.iter().any(|network| network.contains(&address))
    }
}

impl Device {
    /// Starts the threads, which run until the process exits. The peers are added by [`Self::set_peers`].
    pub(crate) fn start(config: &Config) -> io::Result<Arc<Self>> {
        let socket = Socket::bind(config.port)?;
        let tun = DeviceBuilder::new().name(&config.device).offload(true).inherit_enable_state().build_sync()?;
        tun.persist()?;
        let private_key = StaticSecret::from(config.private_key);
        let public_key = PublicKey::from(&private_key);
        let handshake_filter = RateLimiter::new(&public_key, u64::MAX);
        let device =
            Arc::new(Self { tun, socket, private_key, public_key, handshake_filter, links: RwLock::default() });
        for work in [Self::encrypt, Self::decrypt, Self::run_timers] {
            let device = Arc::clone(&device);
            std::thread::Builder::new().spawn(move || {
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(&device)));
                // The daemon starts another process.
                std::process::exit(1);
            })?;
        }
        Ok(device)
    }

    pub(crate) fn set_peers(&self, peers: &[Peer]) {
        let mut links = self.links.write();
        let old = std::mem::take(&mut *links);
        for peer in peers {
            let (index, protocol) = match old.iter().find(|link| link.public_key == peer.public_key) {
                Some(link) => (link.index, Arc::clone(&link.protocol)),
                None => {
                    let is_free = |index: &u32| old.iter().chain(&*links).all(|link| link.index != *index);
                    let index = std::iter::repeat_with(|| rand::random::<u32>() >> 8).find(is_free).unwrap_or_default();
                    let tunnel = Tunn::new(self.private_key.clone(), peer.public_key.into(), None, None, index, None);
                    let mut protocol = Protocol { tunnel, last_handshake_attempt: None };
                    // The peer may still send to a session of our predecessor.
                    self.shake_hands(&mut protocol, peer.endpoint);
                    (index, Arc::new(Mutex::new(protocol)))
                }
            };
            let networks = peer.networks.iter().filter_map(|(ip, len)| Ipv4Net::new(*ip, *len).ok()).collect();
            links.push(Link { public_key: peer.public_key, endpoint: peer.endpoint, networks, index, protocol });
        }
    }

    fn shake_hands(&self, protocol: &mut Protocol, endpoint: SocketAddrV4) {
        if protocol.last_handshake_attempt.is_some_and(|at| at.elapsed() < HANDSHAKE_INTERVAL) {
            return;
        }
        protocol.last_handshake_attempt = Some(Instant::now());
        if let TunnResult::WriteToNetwork(datagram) = protocol.tunnel.format_handshake_initiation(&mut [0; 256], true) {
            self.socket.send(datagram, endpoint);
        }
    }

    /// Returns when the TUN device was deleted.
    fn encrypt(&self) {
        let (mut read, mut encrypted) = (vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES]);
        // One allocation, of which only the pages in use take memory.
        let mut space = vec![0; IDEAL_BATCH_SIZE * BUFFER_BYTES];
        let mut packets: Vec<_> = space.chunks_mut(BUFFER_BYTES).collect();
        let (mut lengths, mut batch) = ([0; IDEAL_BATCH_SIZE], Batch::default());
        loop {
            let count = match self.tun.recv_multiple(&mut read, &mut packets, &mut lengths, 0) {
                Ok(count) => count,
                Err(err) if err.raw_os_error().is_some() && err.kind() != io::ErrorKind::Interrupted => return,
                Err(_) => continue, // a malformed packet
            };
            // The packets of one read are segments of one stream.
            let Some(IpAddr::V4(destination)) = Tunn::dst_address(&packets[0][..lengths[0]]) else { continue };
            let links = self.links.read();
            let Some(link) = links.iter().find(|link| link.has(destination)) else { continue };
            let mut protocol = link.protocol.lock();
            if protocol.tunnel.time_since_last_handshake().is_none() {
                self.shake_hands(&mut protocol, link.endpoint);
            }
            for (packet, length) in packets.iter().zip(lengths).take(count) {
                if let TunnResult::WriteToNetwork(datagram) =
                    protocol.tunnel.encapsulate(&packet[..length], &mut encrypted)
                {
                    self.socket.push(&mut batch, datagram, link.endpoint);
                }
            }
            drop(protocol);
            self.socket.flush(&mut batch, link.endpoint);
        }
    }

    fn decrypt(&self) {
        let (mut received, mut decrypted) = (vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES]);
        // Segments of one stream are joined in the buffer of the first.
        let mut packets: Vec<Vec<u8>> = (0..IDEAL_BATCH_SIZE).map(|_| Vec::with_capacity(BUFFER_BYTES)).collect();
        let mut streams = GROTable::default();
        loop {
            let (sender, datagrams) = self.socket.receive(&mut received);
            let mut count = 0;
            for datagram in datagrams.take(IDEAL_BATCH_SIZE) {
                if let Some(packet) = self.open(sender.ip(), datagram, &mut decrypted) {
                    packets[count].clear();
                    packets[count].resize(VIRTIO_NET_HDR_LEN, 0);
                    packets[count].extend_from_slice(packet);
                    count += 1;
                }
            }
            let _ = self.tun.send_multiple(&mut streams, &mut packets[..count], VIRTIO_NET_HDR_LEN); // as packet loss
        }
    }

    /// Returns the packet in a datagram, and answers one that belongs to a handshake.
    fn open<'a>(&self, sender: IpAddr, datagram: &[u8], buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        let links = self.links.read();
        let link = self.sender_of(datagram, &links)?;
        let mut protocol = link.protocol.lock();
        match protocol.tunnel.decapsulate(Some(sender), datagram, buffer) {
            TunnResult::WriteToTunnelV4(packet, source) => return link.has(source).then_some(packet),
            TunnResult::WriteToNetwork(reply) => self.socket.send(reply, link.endpoint),
            // The peer has restarted with a clock that is behind. It accepts a handshake of ours.
            TunnResult::Err(WireGuardError::WrongTai64nTimestamp) => self.shake_hands(&mut protocol, link.endpoint),
            TunnResult::Done => {}
            TunnResult::Err(_) | TunnResult::WriteToTunnelV6(..) => return None,
        }
        if protocol.tunnel.time_since_last_handshake().is_some() {
            let mut buffer = vec![0; BUFFER_BYTES];
            while let TunnResult::WriteToNetwork(queued) = protocol.tunnel.decapsulate(None, &[], &mut buffer) {
                self.socket.send(queued, link.endpoint);
            }
        }
        None
    }

    /// Returns the link that a datagram claims to come from.
    fn sender_of<'a>(&self, datagram: &[u8], links: &'a [Link]) -> Option<&'a Link> {
        let session = match self.handshake_filter.verify_packet(None, datagram, &mut [0; 64]).ok()? {
            Packet::HandshakeInit(handshake) => {
                let peer = parse_handshake_anon(&self.private_key, &self.public_key, &handshake).ok()?;
                return links.iter().find(|link| link.public_key == peer.peer_static_public);
            }
            Packet::HandshakeResponse(packet) => packet.receiver_idx,
            Packet::PacketCookieReply(packet) => packet.receiver_idx,
            Packet::PacketData(packet) => packet.receiver_idx,
        };
        links.iter().find(|link| link.index == session >> 8)
    }

    fn run_timers(&self) {
        loop {
            std::thread::sleep(TIMER_INTERVAL);
            let links = self.links.read();
            for link in links.iter() {
                let mut buffer = [0; 256];
                let due = link.protocol.lock().tunnel.update_timers(&mut buffer);
                if let TunnResult::WriteToNetwork(datagram) = due {
                    self.socket.send(datagram, link.endpoint);
                }
            }
        }
    }
}
