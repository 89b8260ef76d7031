//! The blob store on a real PostgreSQL.

mod backup;
mod buckets;
mod changes;
mod client;
mod conditions;
mod failures;
mod faults;
mod files;
mod inherited;
mod keys;
mod migrations;
mod moves;
mod proxy;
mod rig;
mod volumes;
