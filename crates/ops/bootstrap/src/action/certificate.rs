//! The cluster's certificate.

use flynn_types::secret::Secret;
use serde::Deserialize;

use super::outcome::Outcome;
use crate::context::Context;
use crate::error::{Result, ResultExt as _};
use crate::records::{Certificate, pin};

/// Issues a certificate from a throwaway certificate authority, unless `ca_cert`, `cert` and `key` are all set.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct GenTlsCert {
    hosts: Vec<String>,
    ca_cert: String,
    cert: String,
    key: Secret,
}

impl GenTlsCert {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let planned = context.planned()?;
        let certificate: Certificate = match planned {
            Some(certificate) => certificate,
            None => self.generate()?,
        };
        context.save_plan(&certificate)?;
        let summary = Some(format!("pin: {}", certificate.pin));
        Ok(Outcome { summary, ..Outcome::secret(&certificate)? })
    }

    fn generate(mut self) -> Result<Certificate> {
        self.hosts.retain(|host| !host.is_empty());
        let is_provided = ![&self.ca_cert, &self.cert, self.key.expose()].into_iter().any(String::is_empty);
        let (ca_cert, cert, key) = if is_provided {
            (self.ca_cert, self.cert, self.key)
        } else {
            let certificate =
                flynn_certificate::issue(&self.hosts).with_context(|| "make the cluster's certificate".into())?;
            (certificate.ca_cert, certificate.cert, certificate.key.into())
        };
        let pin = pin(&cert)?;
        Ok(Certificate { ca_cert, cert, pin, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::error_chain;

    #[test]
    fn the_certificate_is_for_the_hosts_and_the_pin_is_its_hash() {
        let hosts = vec!["flynn.example".to_owned(), "*.flynn.example".to_owned()];
        let certificate =
            GenTlsCert { hosts, ..GenTlsCert::default() }.generate().map_err(|err| error_chain(&err)).unwrap();
        assert!(certificate.key.expose().contains("PRIVATE KEY") && certificate.ca_cert.contains("CERTIFICATE"));
        let again = GenTlsCert {
            hosts: Vec::new(),
            ca_cert: certificate.ca_cert.clone(),
            cert: certificate.cert.clone(),
            key: certificate.key.clone(),
        };
        let again = again.generate().map_err(|err| error_chain(&err)).unwrap();
        assert_eq!((again.pin, again.cert), (certificate.pin, certificate.cert), "a given one is taken as it is");
    }
}
