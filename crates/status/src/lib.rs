//! The status of a replica: its report, the requests for it, and the HTTP server with the status
//! page, Prometheus metrics and health checks. None of it runs for a client's request.

#![forbid(unsafe_code)]

pub mod histogram;
mod history;
pub mod http;
pub mod metrics;
mod page;
pub mod query;
mod report;
mod shards;
pub mod usage;

pub use report::{
    Accelerated, ClusterReport, DivergenceReport, DriverReport, PeerReport, ShardReport,
    StatusReport, UsageReport,
};
