//! Turns handlers into endpoints of the controller's API.
//!
//! [`Endpoints`] registers a handler once, for the router, the admission and the API's description. `admission` authenticates each
//! request, checks the endpoint's permission, and hides the secrets in the response. [`Input`] and [`QueryInput`] validate what a
//! client sends. The schemas in `docs/openapi.json` are generated from the wire types.
//!
//! `docs/internals/endpoints.md` shows how to add an endpoint.
//!
//! **Invariant:** no handler runs before the permission of its endpoint was checked.

#![forbid(unsafe_code)]

mod admission;
mod cors;
mod fallback;
pub mod go_client;
mod input;
pub mod openapi;
mod request_log;
mod table;

pub use input::bodies::{AccessRecords, History, NewRole, ReleaseRef, RouteWithPolicy};
pub use input::query::{Page, QueryInput};
pub use input::schema::{Field, Kind};
pub use input::{Input, RawBody, RequestBody, Rule};
pub use table::{Endpoints, HandlerOutput, TypedHandler};
