//! Images as other tools write and serve them.

mod archives;
mod fixture;
mod public_registries;
mod registry;
