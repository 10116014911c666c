//! Builds job JSON and waits for allocations with blocking queries.

use std::net::TcpStream;

use serde_json::{Value, json};
use stead_sys::clock::monotonic;

use crate::agent::wait::WAIT_TIMEOUT;
use crate::http_client::HttpClient;

/// The kind of task that a job runs.
#[derive(Clone, Copy)]
pub(crate) enum Workload<'a> {
    /// A container on the bridge, with one published port.
    Container {
        /// The image reference.
        image: &'a str,
    },
    /// A shell that exits on SIGTERM.
    Command {
        /// `exec` or `raw_exec`.
        driver: &'a str,
    },
}

/// Returns a service job with one group. Its resources are small, so that many allocations fit.
pub(crate) fn job(id: &str, work: Workload<'_>, count: usize) -> String {
    let script = "trap 'exit 0' TERM; sleep 100000 & wait $!";
    let (driver, config, networks) = match work {
        Workload::Container { image } => (
            "container",
            json!({ "image": image, "ports": ["http"] }),
            json!([{ "Mode": "bridge", "DynamicPorts": [{ "Label": "http", "To": 80 }] }]),
        ),
        Workload::Command { driver } => {
            (driver, json!({ "command": "/bin/sh", "args": ["-c", script] }), json!([]))
        }
    };
    let task = json!({
        "Name": "main",
        "Driver": driver,
        "Config": config,
        "KillSignal": "SIGTERM",
        "Resources": { "CPU": 10, "MemoryMB": 16 },
        "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 5 },
    });
    let group = json!({
        "Name": "app",
        "Count": count,
        "Networks": networks,
        "Tasks": [task],
        "EphemeralDisk": { "SizeMB": 10 },
    });
    json!({ "Job": { "ID": id, "Name": id, "Type": "service", "TaskGroups": [group] } }).to_string()
}

pub(crate) fn submit(client: &mut HttpClient<TcpStream>, body: &str) {
    client.send("PUT", "/v1/jobs", body).json();
}

/// Waits until `count` allocations of a job have the given client status.
pub(crate) fn wait_until(client: &mut HttpClient<TcpStream>, id: &str, status: &str, count: usize) {
    let started = monotonic();
    let mut index = 0;
    loop {
        let response = client
            .get(&format!("/v1/job/{id}/allocations?task_states=false&index={index}&wait=10s"));
        let allocs = response.json();
        let Value::Array(allocs) = &allocs else { panic!("{allocs}") };
        if allocs.iter().filter(|alloc| alloc["ClientStatus"] == status).count() == count {
            return;
        }
        let failed = allocs.iter().find(|alloc| alloc["ClientStatus"] == "failed");
        assert!(failed.is_none(), "{id}: an allocation failed: {failed:#?}");
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "{id}: not {status} within {WAIT_TIMEOUT:?}: {allocs:#?}"
        );
        index = response.index;
    }
}
