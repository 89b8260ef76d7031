//! The messages of `POST /cluster/join`.
//!
//! Both sides make an X25519 key for this one exchange, and the answer is encrypted with their shared key. A token enters
//! that key, so it authenticates both sides and is never sent. Without a token, only the addresses do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use flynn_wireguard::Key;
use serde::{Deserialize, Serialize};

use crate::addresses::Aliases;
use crate::rotation::History;
use crate::secret::{ClusterSecret, JoinToken, hex_key, mac};
use crate::state::JoinRules;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    #[serde(with = "hex_key")]
    public_key: Key,
    /// The id of the cluster that the caller belongs to already.
    pub(crate) cluster: Option<String>,
    pub(crate) proof: Option<Proof>,
    /// The caller's own address. The request may come from another one, or through NAT. Earlier releases send none.
    #[serde(default)]
    pub(crate) address: Option<Ipv4Addr>,
    /// Whether the caller only looks at the cluster, and does not join at this address.
    #[serde(default)]
    pub(crate) is_inquiry: bool,
}

/// Shows that the caller has a token.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Proof {
    pub(crate) expires_at: i64,
    #[serde(with = "hex_key")]
    mac: Key,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Response {
    #[serde(with = "hex_key")]
    public_key: Key,
    /// An encrypted [`Welcome`] as hex digits.
    welcome: String,
}

/// Everything that a new member needs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) secret: ClusterSecret,
    #[serde(default)]
    pub(crate) history: History,
    pub(crate) rules: JoinRules,
    /// The addresses of the other hosts.
    pub(crate) hosts: BTreeSet<Ipv4Addr>,
    /// The ids and addresses of the answering host, and of those that have a subnet.
    pub(crate) host_ids: BTreeMap<String, Ipv4Addr>,
    /// The answering host's own address. Earlier releases send neither this nor the following fields.
    #[serde(default)]
    pub(crate) address: Option<Ipv4Addr>,
    /// All private addresses of the answering host.
    #[serde(default)]
    pub(crate) private_addresses: BTreeSet<Ipv4Addr>,
    /// The aliases that the answering host knows.
    #[serde(default)]
    pub(crate) aliases: Aliases,
}

/// One side's key for one exchange.
pub(crate) struct Exchange {
    private_key: Key,
    token: Option<JoinToken>,
}

fn proof_of(token: &JoinToken, public_key: &Key, caller: Ipv4Addr) -> Key {
    mac(&token.key, &[b"proof".as_slice(), public_key, &caller.octets()].concat())
}

impl Request {
    /// Returns the caller's token, if its proof was made with this secret and for this address.
    pub(crate) fn token(&self, secret: &ClusterSecret, caller: Ipv4Addr) -> Option<JoinToken> {
        let proof = self.proof.as_ref()?;
        let token = secret.token(proof.expires_at);
        let expected = proof_of(&token, &self.public_key, caller);
        aws_lc_rs::constant_time::verify_slices_are_equal(&expected, &proof.mac).ok().map(|()| token)
    }
}

impl Exchange {
    pub(crate) fn new(token: Option<JoinToken>) -> Self {
        Self { private_key: rand::random(), token }
    }

    pub(crate) fn request(&self, own_address: Ipv4Addr, cluster: Option<String>) -> Request {
        let public_key = flynn_wireguard::public_key(self.private_key);
        let prove = |token| Proof { mac: proof_of(token, &public_key, own_address), expires_at: token.expires_at };
        let proof = self.token.as_ref().map(prove);
        Request { public_key, cluster, proof, address: Some(own_address), is_inquiry: false }
    }

    /// Returns `None` if the caller's key is invalid.
    pub(crate) fn respond(self, request: &Request, welcome: &Welcome) -> Option<Response> {
        let mut bytes = serde_json::to_vec(welcome).ok()?;
        self.cipher(&request.public_key)?.seal_in_place_append_tag(only_nonce(), Aad::empty(), &mut bytes).ok()?;
        Some(Response { public_key: flynn_wireguard::public_key(self.private_key), welcome: hex::encode(bytes) })
    }

    /// Returns `None` if the response was not made for this exchange, or without the token.
    pub(crate) fn open(self, response: &Response) -> Option<Welcome> {
        let mut bytes = hex::decode(&response.welcome).ok()?;
        let json = self.cipher(&response.public_key)?.open_in_place(only_nonce(), Aad::empty(), &mut bytes).ok()?;
        serde_json::from_slice(json).ok()
    }

    fn cipher(&self, other: &Key) -> Option<LessSafeKey> {
        let own = PrivateKey::from_private_key(&X25519, &self.private_key).ok()?;
        let salt = self.token.as_ref().map_or([0; 32], |token| token.key);
        let derive = |shared: &[u8]| Ok(mac(&salt, &[b"welcome", shared].concat()));
        let key = agree(&own, UnparsedPublicKey::new(&X25519, other), (), derive).ok()?;
        UnboundKey::new(&CHACHA20_POLY1305, &key).ok().map(LessSafeKey::new)
    }
}

/// Each key encrypts one message.
fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 5);

    fn welcome(secret: &ClusterSecret) -> Welcome {
        Welcome {
            history: History::default(),
            secret: secret.clone(),
            rules: JoinRules::default(),
            hosts: [].into(),
            host_ids: [].into(),
            address: None,
            private_addresses: [].into(),
            aliases: Aliases::default(),
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_cluster_address_and_expiry() {
        let secret = ClusterSecret::generate();
        let mut request = Exchange::new(Some(secret.token(100))).request(CALLER, None);
        assert_eq!(request.token(&secret, CALLER), Some(secret.token(100)));
        assert_eq!(request.token(&secret, Ipv4Addr::new(203, 0, 113, 6)), None);
        assert_eq!(request.token(&ClusterSecret::generate(), CALLER), None);
        request.proof.as_mut().unwrap().expires_at = 200;
        assert_eq!(request.token(&secret, CALLER), None);
    }

    #[test]
    fn a_host_with_a_token_joins_no_other_cluster() {
        let secret = ClusterSecret::generate();
        for (own, theirs, is_opened) in [
            (None, None, true),
            (Some(secret.token(1)), Some(secret.token(1)), true),
            (Some(secret.token(1)), None, false),
            (Some(secret.token(1)), Some(ClusterSecret::generate().token(1)), false),
        ] {
            let exchange = Exchange::new(own);
            let response = Exchange::new(theirs).respond(&exchange.request(CALLER, None), &welcome(&secret)).unwrap();
            assert_eq!(exchange.open(&response).is_some_and(|welcome| welcome.secret == secret), is_opened);
        }
    }

    #[test]
    fn a_listener_cannot_read_the_secret() {
        let (secret, exchange) = (ClusterSecret::generate(), Exchange::new(None));
        let response = Exchange::new(None).respond(&exchange.request(CALLER, None), &welcome(&secret)).unwrap();
        assert!(Exchange::new(None).open(&response).is_none());
    }
}
