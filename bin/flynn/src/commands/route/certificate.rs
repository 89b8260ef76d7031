//! Reads and checks the certificate and key that the user supplies.

use std::io;

use x509_parser::prelude::ASN1Time;

use crate::failure::Failure;
use crate::leaf::Leaf;
use crate::usage::Arguments;
use crate::{output, text_file};

/// Returns certificate and key in PEM, or `None` if the command line names neither.
pub(super) fn read(arguments: &Arguments) -> Result<Option<(String, String)>, Failure> {
    let certificate = arguments.value("--tls-cert").or_else(|| arguments.value("--certificate"));
    let key = arguments.value("--tls-key").or_else(|| arguments.value("--key"));
    if arguments.has("--auto-tls") && (certificate.is_some() || key.is_some()) {
        return Err(Failure::new("--auto-tls cannot be used with --tls-cert or --tls-key"));
    }
    read_files(certificate, key)
}

/// Like [`read`], from these paths. `-` is standard input.
pub(in crate::commands) fn read_files(
    certificate: Option<&str>,
    key: Option<&str>,
) -> Result<Option<(String, String)>, Failure> {
    let (certificate, key) = match (certificate, key) {
        (None, None) => return Ok(None),
        (Some(certificate), Some(key)) => (certificate, key),
        _ => return Err(Failure::new("Both the TLS certificate AND private key need to be specified")),
    };
    let input = if [certificate, key].contains(&"-") {
        let what = if certificate == "-" { "TLS cert" } else { "TLS key" };
        text_file::read_pem_from(io::stdin()).map_err(|err| Failure::new(format!("Failed to read {what}: {err}")))?
    } else {
        String::new()
    };
    let part = |path: &str, kind: &str, what: &str| {
        if path != "-" {
            return text_file::read_pem(path)
                .map_err(|err| Failure::new(format!("Failed to read {what}: {path}: {err}")));
        }
        let blocks = blocks(&input, kind);
        if blocks.is_empty() {
            return Err(Failure::new(format!("Failed to read {what}: No PEM blocks found in stdin")));
        }
        Ok(blocks)
    };
    let (certificate, key) = (part(certificate, "CERTIFICATE", "TLS cert")?, part(key, "PRIVATE KEY", "TLS key")?);

    // These are the marks of PKCS #8 and of OpenSSL's earlier format.
    if key.contains("BEGIN ENCRYPTED PRIVATE KEY") || key.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(Failure::new("the TLS key has a passphrase: `openssl pkey -in FILE -out plain.pem` removes it"));
    }
    Ok(Some((certificate, key)))
}

/// Warns of a certificate that browsers refuse. It is still used, because a proxy in front of the cluster may accept it.
pub(super) fn warn_if_unusable(cert: &str, domain: &str) {
    let Some(leaf) = Leaf::of_chain(cert) else { return };

    if leaf.not_after < ASN1Time::now() {
        let day = leaf.not_after.to_datetime().date();
        output::message(&format!("Warning: the certificate expired on {day}, so browsers refuse it."));
    }
    if !flynn_certificate::is_valid_for(cert, domain) {
        output::message(&format!("Warning: the certificate is not valid for {domain}, so browsers refuse it."));
    }
}

/// Returns all PEM blocks whose label ends in `kind`, so that `PRIVATE KEY` also matches `EC PRIVATE KEY`.
fn blocks(text: &str, kind: &str) -> String {
    let mut found = String::new();
    let mut inside = false;
    for line in text.lines() {
        let is = |begin: &str| {
            let label = line.trim().strip_prefix(begin).and_then(|rest| rest.strip_suffix("-----"));
            label.is_some_and(|label| label.ends_with(kind))
        };
        inside |= is("-----BEGIN ");
        if inside {
            found.push_str(line.trim());
            found.push('\n');
        }
        inside &= !is("-----END ");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::blocks;

    #[test]
    fn certificates_and_keys_are_separated() {
        let block = |kind: &str, text: &str| format!("-----BEGIN {kind}-----\n{text}\n-----END {kind}-----\n");
        let leaf = block("CERTIFICATE", "a");
        let key = block("EC PRIVATE KEY", "k");
        let root = block("CERTIFICATE", "b");
        let all = format!("notes\n{leaf}{key}{root}");
        assert_eq!(blocks(&all, "CERTIFICATE"), format!("{leaf}{root}"));
        assert_eq!(blocks(&all, "PRIVATE KEY"), key);
        assert_eq!(blocks("nothing", "CERTIFICATE"), "");
    }
}
