//! A read-only Docker Engine API over the tasks of a node.
//!
//! ```text
//! task ──socket──▶ server ──▶ route ──▶ handler ──▶ Backend (the client)
//!                                          └─▶ system, containers, resources, logs, stats, events
//! ```
//!
//! This crate only speaks the protocol. The client creates the sockets, and its [`Backend`] decides
//! which containers a socket shows and supplies their state. No request changes anything.
//!
//! See <https://docs.docker.com/reference/api/engine/version/v1.47/>.

mod containers;
mod error;
mod events;
mod filters;
mod handler;
mod logs;
mod query;
mod resources;
mod route;
mod server;
mod stats;
mod system;
#[cfg(test)]
mod tests;
mod types;

use std::io;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
pub use server::serve;
use tokio::sync::Semaphore;
pub use types::{
    Action, Container, Event, Health, Host, Image, Interface, LogLine, LogQuery, Mount, Network,
    Port, SLEEPING_LABEL, Spec, State, Usage,
};

/// Maximum number of blocking calls that run at once for all sockets.
const MAX_BLOCKING_CALLS: usize = 4;

/// Runs blocking work for a request. A log viewer makes many calls at once, and the blocking pool
/// never stops a thread that it started, so they take turns.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    static TURNS: Semaphore = Semaphore::const_new(MAX_BLOCKING_CALLS);
    let turn = TURNS.acquire().await.map_err(io::Error::other)?;
    stead_sys::tasks::blocking(move || {
        let _turn = turn;
        work()
    })
    .await
}

/// Source of everything that one socket shows.
pub trait Backend: Send + Sync + 'static {
    /// Describes the node.
    fn host(&self) -> Host;

    /// Returns the containers that the socket's task may see. May block.
    fn containers(&self) -> Vec<Container>;

    /// Returns all networks of a container, including that of its description.
    #[doc(hidden)]
    fn networks(&self, container: &Spec) -> Vec<Network> {
        vec![container.network.clone()]
    }

    /// Returns a future that completes once the containers may have changed since this call.
    fn changed(&self) -> BoxFuture<'static, ()>;

    /// Reads a container's counters, or returns `None` if it is not running. May block.
    fn usage(&self, container: &Spec) -> Option<Usage>;

    /// Streams a container's output in batches, oldest first.
    fn logs(
        &self,
        container: &Spec,
        query: LogQuery,
    ) -> BoxStream<'static, io::Result<Vec<LogLine>>>;
}

/// Entry point for the fuzzer.
#[doc(hidden)]
pub mod fuzz {
    use super::query::Query;
    use super::{containers, events, logs, route};

    /// Parses `text` as the path and the query string of a request.
    pub fn request(text: &str) {
        drop(route::parse(&http::Method::GET, text));
        let query = Query::parse(text);
        drop(containers::list(&[], &query, 0));
        drop(logs::parse(&query));
        drop(events::Subscription::parse(&query));
    }
}
