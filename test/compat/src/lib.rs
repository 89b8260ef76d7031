//! A program written against release c1e8124. It uses every public item of `flynn-types` and the API clients, and the types of
//! `flynn-http` that their signatures name. Nothing here runs: the test is that it compiles.
//!
//! Structs are built from all their fields and enums are matched without a wildcard, as other programs may do. So adding a
//! field or a variant is a breaking change too.
//!
//! **Invariant:** these files never follow a change. If they stop compiling, restore the item or add a deprecated alias.

#![forbid(unsafe_code)]
#![allow(dead_code, deprecated, clippy::type_complexity, reason = "released signatures, compiled but never called")]

/// Checks that a struct has exactly these public fields.
macro_rules! fields {
    ($name:ident: $($field:ident: $type:ty),+) => {
        const _: fn($($type),+) -> $name = |$($field),+| $name { $($field),+ };
    };
}

/// Checks that a type implements these traits.
macro_rules! implements {
    ($type:ty: $($bounds:tt)+) => {
        const _: fn() = {
            fn check<T: $($bounds)+>() {}
            check::<$type>
        };
    };
}

mod blobstore_client;
mod controller_client;
mod discoverd_client;
mod host_client;
mod http;
mod types_acme;
mod types_build;
mod types_controller;
mod types_discoverd;
mod types_error;
mod types_host;
mod types_host_attach;
mod types_id;
mod types_image;
mod types_init;
mod types_resource;
mod types_router;
mod types_sirenia;
mod types_status;
mod types_time;

fn has_type<T>(_: T) {}
