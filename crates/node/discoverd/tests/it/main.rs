//! The whole of a node, and clusters of three, on real sockets.

mod api;
mod cluster;
mod instance_watches;
mod leadership;
mod rig;
mod semantics;
mod streams;
