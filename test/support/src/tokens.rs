//! Signs access tokens as login servers of existing clusters do, for tests.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE;
use chrono::{TimeDelta, Utc};

/// The DER prefix of a P-256 public key (RFC 5480).
const PKIX: &[u8] =
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";

/// Issues tokens for a cluster that has [`Authority::public_key`] as its `ACCESS_TOKEN_KEY`.
#[derive(Debug)]
pub struct Authority(EcdsaKeyPair);

impl Default for Authority {
    /// Generates a new key pair.
    fn default() -> Self {
        Self(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).expect("there is randomness"))
    }
}

impl Authority {
    pub fn public_key(&self) -> String {
        BASE64_URL_SAFE.encode([PKIX, self.0.public_key().as_ref()].concat())
    }

    /// Returns a token for `ann@example.com`, valid for half an hour. `grants` are pairs of app id and permission;
    /// without any, the token allows everything.
    pub fn token(&self, grants: &[(&str, &str)]) -> String {
        let now = Utc::now();
        let mut data = field(3, b"ann@example.com");
        for (number, time) in [(4, now), (5, now + TimeDelta::minutes(30))] {
            let seconds = varint(time.timestamp().unsigned_abs());
            data.extend(field(number, &[vec![1 << 3], seconds].concat()));
        }
        for (app, permission) in grants {
            data.extend(field(7, &[field(1, app.as_bytes()), field(2, permission.as_bytes())].concat()));
        }
        let signature = self.0.sign(&SystemRandom::new(), &data).expect("the key signs");
        BASE64_URL_SAFE.encode([field(1, &data), field(2, signature.as_ref())].concat())
    }
}

/// A field of a protocol buffer with its length.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [vec![number << 3 | 2], varint(content.len() as u64), content.to_vec()].concat()
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number > 0x7f {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
    bytes
}
