//! Sends continuous HTTP requests to a server while a test changes its backends.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use stead_testkit::lab::WAIT_TIMEOUT;

/// Returns the response body, or `None` unless the status is 200.
pub(super) fn get(address: &str) -> Option<String> {
    fetch(address).ok()
}

fn fetch(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(format!("unexpected response {response:?}"))),
    }
}

/// Results of a traffic run.
pub(super) struct TrafficReport {
    pub(super) requests: u32,
    /// Start time, duration and error of each failed request.
    pub(super) failed: Vec<String>,
    /// Time at which each distinct response body was first received.
    pub(super) first: BTreeMap<String, Timestamp>,
}

/// Delay between requests, so that the load generator does not starve the system under test.
const REQUEST_INTERVAL: Duration = Duration::from_millis(2);

/// Sends requests to `address` until `work` returns.
pub(super) fn during(address: &str, work: impl FnOnce()) -> TrafficReport {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let generator = scope.spawn(|| {
            let mut report =
                TrafficReport { requests: 0, failed: Vec::new(), first: BTreeMap::new() };
            while !stop.load(Ordering::Relaxed) {
                report.requests += 1;
                let (time, began) = (Timestamp::now(), Instant::now());
                match fetch(address) {
                    Ok(body) => {
                        report.first.entry(body).or_insert_with(Timestamp::now);
                    }
                    Err(error) => {
                        report.failed.push(format!("{time} after {:?}: {error}", began.elapsed()));
                    }
                }
                std::thread::park_timeout(REQUEST_INTERVAL);
            }
            report
        });
        let done = catch_unwind(AssertUnwindSafe(work));
        stop.store(true, Ordering::Relaxed);
        if let Err(panic) = done {
            resume_unwind(panic);
        }
        generator.join().unwrap()
    })
}
