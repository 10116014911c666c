//! The access log and the metrics of routes.

use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_ingress::table::Table;

use crate::body::{Request, Response};
use crate::context::Context;

/// The counters of a proxy process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Statistics {}

impl Statistics {
    /// Adds the counters of another process.
    pub fn merge(&mut self, _other: Self) {}
}

/// Owner of the log and all counters. It belongs to the main thread, and is dropped before exit.
#[derive(Debug)]
pub struct Observer {}

impl Observer {
    /// `log_dir` is the only directory that the process can write.
    pub fn new(_log_dir: &Path) -> Self {
        Self {}
    }

    /// Applies a new table. Calls of [`Self::route`] for its routes follow.
    pub fn configure(&mut self, _table: &Table) {}

    /// Returns the recorder of an HTTP or TCP route. The empty name stands for no route.
    pub fn route(&mut self, _name: &str) -> Recorder {
        Recorder {}
    }

    /// Returns the current counters.
    pub fn statistics(&self) -> Statistics {
        Statistics {}
    }
}

/// Records the traffic of one route. All workers share it.
#[derive(Debug)]
pub struct Recorder {}

impl Recorder {
    /// Starts the record of a request, before the middlewares.
    pub fn request(&self, _request: &Request, _context: &Context<'_>) -> Exchange {
        Exchange {}
    }

    /// Starts the record of a connection to a TCP route.
    pub fn connection(&self, _context: &Context<'_>) -> Exchange {
        Exchange {}
    }
}

/// The record of one request or TCP connection. It is dropped when the response body or the tunnel
/// ends, or without a call of [`Self::respond`] if the client disconnects.
#[derive(Debug)]
pub struct Exchange {}

impl Exchange {
    /// Records the head of the response, after the middlewares.
    pub fn respond(&mut self, _response: &Response, _context: &Context<'_>) {}

    /// Counts bytes for the client.
    pub fn sent(&mut self, _bytes: u64) {}
}
