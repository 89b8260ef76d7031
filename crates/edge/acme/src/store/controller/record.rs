//! Converts a domain's record to and from the controller's form: the API's certificate object and opaque notes.

use std::sync::Arc;

use chrono::DateTime;
use flynn_types::acme::{AcmeRecord, ManagedCertificate};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::error;

use crate::chain;
use crate::challenge::{Challenge, ChallengeKind};
use crate::domain::Domain;
use crate::record::{CertificateRecord, Failure, IssuedCertificate, KeyPem, OpenOrder, RenewalWindow};

/// Fields that the API's object lacks.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct RouterNotes {
    /// The issuer's directory URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proven_by: Option<ChallengeKind>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewal: Option<RenewalWindow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<OpenOrder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Failure>,
}

/// The two parts of a record.
pub(super) fn write(managed: &CertificateRecord) -> (ManagedCertificate, Value) {
    let notes = RouterNotes {
        directory: managed.issued.as_ref().map(|issued| issued.directory.clone()),
        proven_by: managed.issued.as_ref().map(|issued| issued.challenge),
        renewal: managed.renewal.clone(),
        order: managed.order.clone(),
        failure: managed.failure.clone(),
    };
    (managed.into(), json!(notes))
}

/// Returns the record and its pending challenge. A certificate without notes comes from another program and is assumed
/// to be issued by `directory`.
pub(super) fn read(
    record: &AcmeRecord,
    domain: &Domain,
    directory: &str,
) -> (CertificateRecord, Option<Arc<Challenge>>) {
    let certificate = &record.certificate;
    let notes: RouterNotes = parse_notes(record.notes.as_ref(), domain).unwrap_or_default();
    let time = |time: flynn_types::time::GoTime| time.0.unwrap_or(DateTime::UNIX_EPOCH);
    let issued = (!certificate.cert.is_empty() && !certificate.key.is_empty()).then(|| {
        // An unparsable certificate counts as expired and is renewed immediately. The router does not serve it.
        let validity = chain::validity(&certificate.cert);
        let (not_before, not_after) = validity
            .map_or((DateTime::UNIX_EPOCH, DateTime::UNIX_EPOCH), |validity| (validity.not_before, validity.not_after));
        IssuedCertificate {
            chain: certificate.cert.clone(),
            key: KeyPem::new(certificate.key.clone()),
            not_before,
            not_after,
            directory: notes.directory.unwrap_or_else(|| directory.to_owned()),
            challenge: notes.proven_by.unwrap_or(ChallengeKind::Http01),
        }
    });
    let managed = CertificateRecord {
        id: certificate.id.clone(),
        domain: domain.clone(),
        issued,
        renewal: notes.renewal,
        order: notes.order,
        failure: notes.failure,
        created_at: time(certificate.created_at),
        updated_at: time(certificate.updated_at),
    };
    (managed, parse_notes(record.challenge.as_ref(), domain).map(Arc::new))
}

/// Parses stored JSON. Invalid JSON is logged and treated as missing, which leads to a new order.
fn parse_notes<T: for<'de> Deserialize<'de>>(value: Option<&Value>, domain: &Domain) -> Option<T> {
    let read = T::deserialize(value.filter(|value| !value.is_null())?);
    read.inspect_err(|err| error!(%domain, %err, "notes about an automatic certificate cannot be read")).ok()
}

#[cfg(test)]
mod tests {
    use chrono::Utc;

    use super::*;

    fn now() -> DateTime<Utc> {
        DateTime::from_timestamp(1_800_000_000, 0).unwrap()
    }

    /// A record with everything in it.
    fn full() -> CertificateRecord {
        let generated = rcgen::generate_simple_self_signed(["a.example.com".to_owned()]).unwrap();
        let chain = generated.cert.pem();
        let key = KeyPem::new(generated.signing_key.serialize_pem());
        let validity = chain::validity(&chain).unwrap();
        let directory = "https://ca/dir".to_owned();
        let challenge = ChallengeKind::TlsAlpn01;
        let order = OpenOrder { directory: directory.clone(), url: "https://ca/1".into(), key: key.clone(), challenge };
        let failure = Failure {
            count: 2,
            last_error: "no".into(),
            problem: None,
            last_error_at: now(),
            retry_at: now(),
            refused: [challenge].into(),
        };
        let chain::Validity { not_before, not_after } = validity;
        let issued = IssuedCertificate { chain, key, not_before, not_after, directory, challenge };
        let domain = "a.example.com".parse().unwrap();
        let renewal = Some(RenewalWindow { start: now(), end: now(), explanation: Some("https://ca/why".into()) });
        CertificateRecord {
            issued: Some(issued),
            renewal,
            order: Some(order),
            failure: Some(failure),
            ..CertificateRecord::new(domain, "i".into(), now())
        }
    }

    #[test]
    fn a_record_comes_back_as_it_went() {
        for managed in [
            full(),
            CertificateRecord { issued: None, ..full() },
            CertificateRecord { order: None, failure: None, ..full() },
        ] {
            let (certificate, notes) = write(&managed);
            let record = AcmeRecord { certificate, notes: Some(notes), ..AcmeRecord::default() };
            assert_eq!(read(&record, &managed.domain, "https://other/dir").0, managed);
        }
    }

    #[test]
    fn a_record_without_notes_is_read_from_its_chain() {
        let managed = full();
        for notes in [None, Some(Value::Null), Some(json!({ "order": 5 }))] {
            let record = AcmeRecord { certificate: (&managed).into(), notes, ..AcmeRecord::default() };
            let (read, challenge) = read(&record, &managed.domain, "https://ca/dir");
            let issued =
                managed.issued.clone().map(|issued| IssuedCertificate { challenge: ChallengeKind::Http01, ..issued });
            assert_eq!((read.issued, read.order, read.failure, challenge), (issued, None, None, None));
        }
    }
}
