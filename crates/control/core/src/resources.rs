//! The rules of resources and their providers. The instances crate creates the resources that live in this cluster.

mod deprovision;
mod providers;
mod provision;
mod records;

pub(crate) use deprovision::{KEPT_FOR, keep_resource};
pub use deprovision::{delete_data, deprovision};
pub use providers::{
    create_provider, engine_of, id_query, is_in_our_server, provider_client, provider_error, provider_url,
};
pub use provision::{NewResource, check_owners, check_quota, config_of};
pub use records::{attach, detach, emit, record, record_copy, replace, set_attachments};
