//! How a router passes on that a client's address may be that of a load balancer, which all visitors share.

/// The header with which a router marks such a request for the platform's own services. A client cannot send it.
pub const SHARED_ADDRESS_HEADER: &str = "x-flynn-shared-address";

/// The key under which a router lists, in its instance of `router-http`, the addresses that it cannot judge.
pub const DOUBTFUL_ADDRESSES_META: &str = "doubtful-addresses";
