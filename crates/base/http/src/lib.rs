//! The HTTP client and server under one name, for services, which need both. Its tests run the two against each other.
//!
//! **Invariant:** every type that the API clients' signatures name is exported here: other programs import it from this
//! crate.

#![forbid(unsafe_code)]

pub use flynn_http_client::*;
pub use flynn_http_server::*;
