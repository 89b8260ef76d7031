//! Tests the scheduler against simulated hosts, controller, network and clock.

mod cluster;
mod explain;
mod history;
mod hosts;
mod jobs;
mod loans;
mod numbers;
mod peers;
mod placement;
mod rolling;
mod scale;
mod services;
mod sleep;
