//! Recognises a failed download in the output of any package manager. The remedy is a setting of the cluster, which those
//! tools know nothing about.

/// Only the end of the output counts, because a tool may have recovered from an earlier failure.
const TAIL_BYTES: usize = 16 << 10;

/// The words of OpenSSL, Node.js, rustls, Go, Java and apt, in lower case and with spaces for underscores.
const UNTRUSTED: &[&str] = &[
    "certificate verify failed",
    "unable to get local issuer",
    "unable to verify the first certificate",
    "unable to verify leaf",
    "self-signed certificate",
    "self signed cert",
    "invalid peer certificate",
    "signed by unknown authority",
    "pkix path building failed",
    "could not verify the ssl certificate",
    "certificate is not trusted",
];
const UNREACHABLE: &[&str] = &[
    "could not resolve host",
    "temporary failure in name resolution",
    "temporary failure resolving",
    "getaddrinfo",
    "dns error",
    "no such host",
    "unknownhostexception",
    "network is unreachable",
    "connection timed out",
    "etimedout",
    "i/o timeout",
    "proxy authentication required",
    "could not reach host",
];

/// The end of a command's output.
#[derive(Default)]
pub(crate) struct Tail(Vec<u8>);

impl Tail {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        self.0.drain(..self.0.len().saturating_sub(TAIL_BYTES));
    }

    pub(crate) fn advice(&self) -> Option<&'static str> {
        let text = String::from_utf8_lossy(&self.0).to_lowercase().replace('_', " ");
        if UNTRUSTED.iter().any(|words| text.contains(words)) {
            Some(
                "A server's certificate is not trusted. An operator adds its authority with `flynn cluster build-env set --ca-cert FILE`.",
            )
        } else if UNREACHABLE.iter().any(|words| text.contains(words)) {
            Some(
                "A server cannot be reached. If builds need a proxy or a mirror, an operator sets it with `flynn cluster build-env`.",
            )
        } else {
            None
        }
    }
}
