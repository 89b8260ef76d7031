//! The host's API over real sockets, with real directories, volumes and mounts.

mod attach;
mod backups;
mod containers;
mod input;
mod jobs;
mod layers;
mod restart;
mod resumable_attach;
mod settings;
mod support;
mod volumes;
