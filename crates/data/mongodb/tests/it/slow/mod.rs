//! These tests download MongoDB, which its licence keeps out of ordinary builds.

mod failover;
mod members;
mod tenants;
