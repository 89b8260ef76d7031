//! Real mounts, loop devices and file systems. Needs root.

mod backups;
mod layers;
mod restic;
mod rootfs;
mod support;
mod tar_files;
mod transfer;
mod volumes;
mod workspaces;
mod zfs;
