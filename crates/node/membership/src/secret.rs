//! The cluster's secret, and the keys and tokens that are derived from it.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use aws_lc_rs::hmac;
use flynn_types::secret::Secret;
use flynn_wireguard::Key;
use serde::{Deserialize, Serialize};

/// Serialized as hex digits.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterSecret(#[serde(with = "hex_key")] Key);

pub(crate) fn mac(key: &[u8], message: &[u8]) -> Key {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl ClusterSecret {
    pub(crate) fn generate() -> Self {
        Self(rand::random())
    }

    fn derive(&self, purpose: &str) -> Key {
        mac(&self.0, purpose.as_bytes())
    }

    /// Returns the private WireGuard key of the host at this address.
    pub(crate) fn tunnel_key(&self, address: Ipv4Addr) -> Key {
        self.derive(&format!("tunnel {address}"))
    }

    pub(crate) fn database_key(&self) -> Secret {
        Secret::new(hex::encode(self.derive("database")))
    }

    /// Returns a name that does not reveal the secret. The controller knows its database's key by the same name.
    pub(crate) fn id(&self) -> String {
        let key: flynn_keyring::Key = self.database_key().expose().parse().expect("the key has 64 hex digits");
        key.id().to_owned()
    }

    /// Returns the proof that a holder of this secret has recovered the cluster without all other holders.
    pub(crate) fn recovery_notice(&self) -> String {
        hex::encode(self.derive("recovered without you"))
    }

    pub(crate) fn token(&self, expires_at: i64) -> JoinToken {
        JoinToken { expires_at, key: self.derive(&format!("join until {expires_at}")) }
    }

    /// Returns the token with which a member introduces itself.
    pub(crate) fn member_token(&self) -> JoinToken {
        self.token(i64::MAX)
    }
}

/// Lets its holder join the cluster. Written as `SECONDS.HEX`.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// In seconds since 1970.
    pub(crate) expires_at: i64,
    pub(crate) key: Key,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a token of flynn-host join-token: copy the whole word")]
pub struct InvalidToken;

impl JoinToken {
    pub(crate) fn expose(&self) -> String {
        format!("{}.{}", self.expires_at, hex::encode(self.key))
    }
}

impl FromStr for JoinToken {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let (seconds, key) = text.trim().split_once('.').ok_or(InvalidToken)?;
        let key = hex::FromHex::from_hex(key).map_err(|_| InvalidToken)?;
        Ok(Self { expires_at: seconds.parse().map_err(|_| InvalidToken)?, key })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

pub(crate) mod hex_key {
    use flynn_wireguard::Key;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(key: &Key, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(key))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Key, D::Error> {
        hex::FromHex::from_hex(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn derived_keys_stay_the_same_in_every_release() {
        let secret = ClusterSecret([7; 32]);
        assert_eq!(secret.database_key().expose(), "f830f4fbbdbd49ba71b461b900eded3ec4f6b5deb924a5d7a67133290ec39bbb");
        let key = hex::encode(secret.tunnel_key(Ipv4Addr::new(10, 0, 0, 1)));
        assert_eq!(key, "a33dc1a50d39bbbd3c680a5e1a91e19e931745448a9b8bc480d6e0824d51b430");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_pasted_token_is_the_same_and_a_cut_one_is_refused(key: Key, expires_at: i64, cut in 1_usize..65) {
            let token = JoinToken { expires_at, key };
            let text = token.expose();
            prop_assert_eq!(format!(" {text}\r\n").parse(), Ok(token));
            prop_assert_eq!(text[..text.len() - cut].parse::<JoinToken>(), Err(InvalidToken));
        }
    }
}
