//! Released items of `flynn_types::acme`.

use flynn_types::acme::{
    AcmeAccount, AcmeConfig, AcmeLease, AcmeRecord, AcmeRecords, ManagedCertificate, ManagedCertificateError,
    ManagedCertificateStatus,
};
use flynn_types::router::Certificate;
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Debug;
use std::hash::Hash;

fn managed_certificate_status_variants(this: ManagedCertificateStatus) {
    match this {
        ManagedCertificateStatus::None
        | ManagedCertificateStatus::Pending
        | ManagedCertificateStatus::Issued
        | ManagedCertificateStatus::Failed
        | ManagedCertificateStatus::Renewing => {}
    }
}
implements!(ManagedCertificateStatus: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(ManagedCertificateError:
    kind: String, detail: String
);
implements!(ManagedCertificateError: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(ManagedCertificate:
    id: String, domain: String, route_id: String, status: ManagedCertificateStatus, cert: String, key: String,
    expires_at: GoTime, last_error: String, last_error_at: GoTime, order_url: String,
    errors: Vec<ManagedCertificateError>, certificate: Option<Certificate>, created_at: GoTime, updated_at: GoTime
);
fn managed_certificate_without_key(this: ManagedCertificate) -> ManagedCertificate {
    ManagedCertificate::without_key(this)
}
implements!(ManagedCertificate: Send + Sync + Clone + Default + PartialEq + Eq + Serialize + DeserializeOwned + Debug);

fields!(AcmeConfig:
    enabled: bool, contact_email: String, directory_url: String, terms_of_service_agreed: bool, account_key: String,
    has_account_key: bool, created_at: GoTime, updated_at: GoTime
);
fn acme_config_without_key(this: AcmeConfig) -> AcmeConfig {
    AcmeConfig::without_key(this)
}
implements!(AcmeConfig: Send + Sync + Clone + Default + PartialEq + Eq + Serialize + DeserializeOwned + Debug);

fields!(AcmeRecord:
    certificate: ManagedCertificate, notes: Option<Value>, challenge: Option<Value>, revision: i64, deleted: bool
);
implements!(AcmeRecord: Send + Sync + Clone + Default + PartialEq + Serialize + DeserializeOwned + Debug);

fields!(AcmeRecords:
    records: Vec<AcmeRecord>, revision: i64, restart: bool, more: bool, config: AcmeConfig
);
implements!(AcmeRecords: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(AcmeLease:
    holder: String, term: i64
);
implements!(AcmeLease: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(AcmeAccount:
    key: String, directory: String, url: String, email: String
);
implements!(AcmeAccount: Send + Sync + Clone + Default + PartialEq + Eq + Serialize + DeserializeOwned + Debug);
