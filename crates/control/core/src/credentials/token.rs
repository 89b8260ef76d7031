//! Access tokens: signed by an authority outside of the cluster.

use std::time::Duration;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use base64::Engine as _;
use base64::prelude::{BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD};
use chrono::{DateTime, TimeDelta, Utc};
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::scope::Grant;

/// Prefix of a P-256 public key in PKIX form, up to its uncompressed point (RFC 5480).
const P256_PREFIX: &[u8] = &[
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce,
    0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];
/// How far the clock of the authority may be ahead.
const CLOCK_SKEW: TimeDelta = TimeDelta::minutes(5);

/// Why a token, or the key that checks them, is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("invalid token encoding")]
    Encoding,
    #[error("not a public key on the curve P-256 in PKIX form")]
    Key,
    #[error("invalid signed token")]
    Signed,
    #[error("incorrect signature")]
    Signature,
    #[error("invalid token")]
    Token,
    #[error("invalid token timestamp")]
    Timestamp,
    #[error("invalid token validity period")]
    Validity,
    #[error("expired token")]
    Expired,
}

/// The public key of the token issuer.
#[derive(Clone, Debug)]
pub struct TokenKey {
    point: Vec<u8>,
    max_validity: TimeDelta,
}

/// The claims of a verified token.
#[derive(Debug, PartialEq, Eq)]
pub struct Token {
    /// For logs: its hash.
    pub id: String,
    pub user: String,
    pub scopes: Vec<String>,
    pub grants: Vec<Grant>,
}

impl TokenKey {
    /// Longest validity of a token unless it is set.
    pub const DEFAULT_MAX_LIFETIME: Duration = Duration::from_secs(3600);

    /// From base64url of the PKIX form.
    pub fn parse(text: &str, max_validity: Duration) -> Result<Self, TokenError> {
        let der = BASE64_URL_SAFE.decode(text.trim()).map_err(|_| TokenError::Encoding)?;
        let point = der.strip_prefix(P256_PREFIX).filter(|point| point.len() == 65).ok_or(TokenError::Key)?;
        let max_validity = TimeDelta::from_std(max_validity).map_err(|_| TokenError::Validity)?;
        Ok(Self { point: point.to_vec(), max_validity })
    }

    pub fn verify(&self, text: &str, now: DateTime<Utc>) -> Result<Token, TokenError> {
        let text = text.strip_prefix("Bearer ").unwrap_or(text);
        let text = text.split_once('.').map_or(text, |(_, rest)| rest);
        let decoded = BASE64_URL_SAFE.decode(text).map_err(|_| TokenError::Encoding)?;
        let SignedData { data, signature } = SignedData::decode(&decoded[..]).map_err(|_| TokenError::Signed)?;
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &self.point);
        key.verify(&data, &signature).map_err(|_| TokenError::Signature)?;
        let content = Claims::decode(&data[..]).map_err(|_| TokenError::Token)?;
        let issued = content.issued.ok_or(TokenError::Timestamp)?.to_time()?;
        let expires = content.expires.ok_or(TokenError::Timestamp)?.to_time()?;
        if expires - issued > self.max_validity || issued > now + CLOCK_SKEW {
            return Err(TokenError::Validity);
        }
        if now > expires {
            return Err(TokenError::Expired);
        }
        let id = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&decoded));
        let grants = content.grants.into_iter().map(|grant| (grant.app_id, grant.permissions)).collect();
        Ok(Token { id, user: content.user, scopes: content.scopes, grants })
    }
}

/// A token is this message of Protocol Buffers, in base64url.
#[derive(Message)]
struct SignedData {
    #[prost(bytes, tag = "1")]
    data: Vec<u8>,
    #[prost(bytes, tag = "2")]
    signature: Vec<u8>,
}

/// The fields of `AccessToken` that the controller uses.
#[derive(Message)]
struct Claims {
    #[prost(string, tag = "3")]
    user: String,
    #[prost(message, optional, tag = "4")]
    issued: Option<Timestamp>,
    #[prost(message, optional, tag = "5")]
    expires: Option<Timestamp>,
    #[prost(string, repeated, tag = "6")]
    scopes: Vec<String>,
    #[prost(message, repeated, tag = "7")]
    grants: Vec<AppGrant>,
}

#[derive(Message)]
struct AppGrant {
    #[prost(string, tag = "1")]
    app_id: String,
    #[prost(string, repeated, tag = "2")]
    permissions: Vec<String>,
}

/// `google.protobuf.Timestamp`
#[derive(Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(uint32, tag = "2")]
    nanos: u32,
}

impl Timestamp {
    fn to_time(&self) -> Result<DateTime<Utc>, TokenError> {
        DateTime::from_timestamp(self.seconds, self.nanos).ok_or(TokenError::Token)
    }
}
