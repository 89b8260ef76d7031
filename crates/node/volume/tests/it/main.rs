//! Real mounts, loop devices and file systems. Needs root.

mod backups;
mod layers;
mod rootfs;
mod support;
mod transfer;
mod volumes;
mod workspaces;
mod zfs;
