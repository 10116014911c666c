//! The ingress directory, and the start of a proxy process.

use std::io;
use std::path::Path;

use stead_sys::daemon::Daemon;
pub(crate) use stead_sys::daemon::{LOG_DIR, build_id, connect, sockets};

use super::VERB;

/// hyper allocates a read buffer for each message. By default, glibc would return that memory to the
/// kernel after each burst of requests, and would cache only 7 small blocks of a size per thread.
const MALLOC_TUNABLES: &str = "glibc.malloc.trim_threshold=2097152:\
    glibc.malloc.mmap_threshold=524288:glibc.malloc.tcache_count=64";

/// Starts a process, and returns the name of its socket, which already accepts connections.
pub(super) async fn start(dir: &Path, program: &Path) -> io::Result<String> {
    const PROXY: Daemon = Daemon {
        name: "ingress",
        verb: VERB,
        description: "Ingress proxy of stead",
        env: &[("GLIBC_TUNABLES", MALLOC_TUNABLES)],
    };
    PROXY.start(dir, program).await
}
