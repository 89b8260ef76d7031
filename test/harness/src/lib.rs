//! Clusters on one machine, for tests and manual use. Each host is a set of namespaces with its own address, mounts,
//! processes, cgroups and daemon. Each kind of fault is injected with one call.
//!
//! Entry points: [`Cluster::up`], [`Cluster::load`], the program `flynn-cluster` (`script/cluster`), and [`leaks`], which
//! names what a test left behind. Calls block; they are for tests and tools, never for the product.
//!
//! ```no_run
//! use flynn_harness::{Cluster, ClusterOptions};
//!
//! let cluster = Cluster::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
//! cluster.host(0).kill().unwrap(); // power cut
//! cluster.host(0).start().unwrap();
//! assert!(cluster.host(1).exec(["flynn-host", "list"]).unwrap().status.success());
//! ```
//!
//! A host has three parts: the process `flynn-cluster host-init`, which is process 1 of its namespaces and the parent
//! of its daemon; a directory with its disk; and a port on the bridge in a separate network namespace, the hub.
//! `cluster.json` records all of this, and identifies processes by pid and start time.
//!
//! **Invariant:** the machine's own network, mounts and `/etc` are never changed. Only a cluster with
//! [`ClusterOptions::uplink`] reaches the machine's network and publishes ports on its loopback interface.
//! **Invariant:** no part of a test's cluster outlives the test process, even if that is killed.

#![forbid(unsafe_code)]

mod balancer;
mod cluster;
mod control;
mod cpu_weight;
mod delay;
mod host;
pub mod host_init;
pub mod hub;
pub mod job;
pub mod leaks;
mod network;
mod options;
mod pool;
mod process;
mod program;
mod programs;
mod proxy;
mod record;
mod shared_layers;
mod syscall_faults;
mod uplink;
mod wait;

pub use balancer::Balancer;
pub use cluster::Cluster;
pub use host::{Host, HostState};
pub use options::{ClusterOptions, Daemon, NetworkOptions, Ready};
pub use process::ProcessId;
pub use program::Program;
pub use programs::{init as init_program, system as system_program};
pub use syscall_faults::{Call, Effect, SyscallFault, Tracer};
pub use wait::{repeats, wait_until};
