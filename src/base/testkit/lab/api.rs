//! Queries of an agent's HTTP API, and waits for the cluster's state.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::net::UnixStream;

use serde_json::Value;

use super::agent::DEFAULT_HTTP_PORT;
use super::http::{self, Response};
use super::{Agent, WAIT_TIMEOUT, eventually, id};

/// Longest time of one blocking query. A restored snapshot can move the index backwards, and a
/// query for the old index then returns only after this time.
const BLOCKING_TIME: &str = "1s";

impl Agent {
    /// Sends a GET request with the rights of [`Self::cli`], asserts success and returns the JSON.
    #[track_caller]
    pub fn api(&self, path: &str) -> Value {
        match self.get(path) {
            Ok(response) => response.body,
            Err(error) => panic!("GET {path}: {error}"),
        }
    }

    /// Like [`Self::api`], but returns `None` if the request fails.
    pub fn try_api(&self, path: &str) -> Option<Value> {
        self.get(path).ok().map(|response| response.body)
    }

    /// Like [`Self::try_api`], over the admin socket, where root needs no token.
    pub fn try_api_as_root(&self, path: &str) -> Option<Value> {
        self.get_as_root(path).ok().map(|response| response.body)
    }

    fn get(&self, path: &str) -> io::Result<Response> {
        // At the default address, the CLI of root needs no token.
        if self.http_port == DEFAULT_HTTP_PORT && self.socket().exists() {
            return self.get_as_root(path);
        }
        let stream = self.on(|| TcpStream::connect((Ipv4Addr::LOCALHOST, self.http_port)))?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        http::get(stream, path)
    }

    fn get_as_root(&self, path: &str) -> io::Result<Response> {
        let stream = UnixStream::connect(self.socket())?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        http::get(stream, path)
    }

    /// Follows `path` with blocking queries until `check` returns a value for a response.
    #[track_caller]
    pub fn watch<T>(&self, path: &str, condition: &str, check: impl Fn(&Value) -> Option<T>) -> T {
        let (separator, mut index) = (if path.contains('?') { '&' } else { '?' }, 0);
        eventually(condition, || {
            let query = format!("{path}{separator}index={index}&wait={BLOCKING_TIME}");
            let response = self.get(&query).ok()?;
            index = response.index;
            check(&response.body)
        })
    }

    /// Waits until the API responds and there is a leader.
    #[track_caller]
    pub fn wait_for_leader(&self) {
        eventually("there is a leader", || self.try_api("/v1/jobs"));
    }

    /// Waits until exactly `count` nodes have `status`.
    #[track_caller]
    pub fn wait_for_nodes(&self, status: &str, count: usize) {
        self.watch("/v1/nodes", &format!("{count} nodes are {status}"), |nodes| {
            let found = nodes.as_array()?.iter().filter(|node| node["Status"] == status);
            (found.count() == count).then_some(())
        });
    }

    /// Returns a job's allocations, newest first.
    #[track_caller]
    pub fn allocs(&self, job: &str) -> Vec<Value> {
        newest_first(&self.api(&format!("/v1/job/{job}/allocations")))
    }

    /// Returns the newest allocation of `job` with the client status `status`. Returns `None` if
    /// there is none or the agent does not respond.
    pub fn find_alloc(&self, job: &str, status: &str) -> Option<Value> {
        with_status(&self.try_api(&format!("/v1/job/{job}/allocations"))?, status)
    }

    /// Waits until an allocation of `job` has the client status `status`, and returns the newest.
    #[track_caller]
    pub fn await_alloc(&self, job: &str, status: &str) -> Value {
        let condition = format!("an allocation of {job} is {status}");
        self.watch(&format!("/v1/job/{job}/allocations"), &condition, |all| {
            with_status(all, status)
        })
    }

    /// Like [`Self::await_alloc`], and returns the ID.
    #[track_caller]
    pub fn alloc_with(&self, job: &str, status: &str) -> String {
        id(&self.await_alloc(job, status))
    }

    /// Stops every job in the default namespace and waits until no allocation runs.
    pub fn clear(&self) {
        let jobs = eventually("there is a leader", || self.try_api("/v1/jobs"));
        for job in jobs.as_array().unwrap() {
            self.ok(&["job", "stop", "-purge", "-detach", &id(job)]);
        }
        self.watch("/v1/allocations", "no allocation runs", |all| {
            with_status(all, "running")
                .or_else(|| with_status(all, "pending"))
                .is_none()
                .then_some(())
        });
        self.ok(&["system", "gc"]);
    }
}

pub(super) fn newest_first(allocs: &Value) -> Vec<Value> {
    let mut allocs = allocs.as_array().unwrap_or_else(|| panic!("not a list: {allocs}")).clone();
    allocs.sort_by_key(|alloc| std::cmp::Reverse(alloc["CreateIndex"].as_u64()));
    allocs
}

fn with_status(allocs: &Value, status: &str) -> Option<Value> {
    newest_first(allocs).into_iter().find(|alloc| alloc["ClientStatus"] == status)
}
