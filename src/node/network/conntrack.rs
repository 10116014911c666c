//! Flushes the conntrack entries of UDP flows whose DNAT target has changed.
//!
//! The kernel chooses a flow's destination at its first datagram and keeps it while traffic
//! continues. A client that started before the port was published, or whose allocation was
//! replaced, would otherwise never reach the new target. TCP is unaffected, because a new
//! connection gets a new entry.
//!
//! Finding the flows scans a table of up to 262,144 buckets and takes about 15 ms. The scan
//! therefore runs on a temporary thread, once for all recently changed ports.

use std::collections::BTreeSet;
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::nfnetlink::Netlink;
use super::nfnetlink::wire::{Attributes, Message, as_u16, attributes};
use super::sysctl;

/// Debounces setups and teardowns, and keeps the scan from competing with a task start.
const FLUSH_DELAY: Duration = Duration::from_millis(250);
/// Minimum time from a later change to the flush, because that change may start a task too.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// Maximum time from the first change to the flush, despite later changes.
const MAX_FLUSH_DELAY: Duration = Duration::from_millis(500);
/// Reading one entry takes about as long as scanning this many buckets.
const BUCKETS_PER_ENTRY: u64 = 64;

const SUBSYSTEM: u16 = as_u16(libc::NFNL_SUBSYS_CTNETLINK) << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;

// `CTA_*` constants from `linux/netfilter/nfnetlink_conntrack.h`.
const TUPLE_ORIGINAL: u16 = 1;
const ZONE: u16 = 18;
const FILTER: u16 = 25;
const TUPLE_PROTO: u16 = 2;
const PROTO_NUMBER: u16 = 1;
const PROTO_DESTINATION: u16 = 3;
const FILTER_ORIGINAL: u16 = 1;
const FILTER_PROTO_NUMBER: u32 = 1 << 3;

const UDP: u8 = 17;

/// Key of a conntrack entry.
#[derive(Debug)]
struct Flow {
    family: u8,
    original: Vec<u8>,
    zone: Option<Vec<u8>>,
}

/// Ports whose DNAT target has changed, and the thread that flushes their flows.
#[derive(Debug, Default)]
pub(crate) struct ChangedPorts {
    ports: BTreeSet<u16>,
    first_change: Option<Instant>,
    due: Option<Instant>,
    flush: Option<JoinHandle<()>>,
}

impl ChangedPorts {
    /// Schedules a flush of `ports`.
    pub(crate) fn schedule(&mut self, ports: impl Iterator<Item = u16>, now: Instant) {
        self.ports.extend(ports);
        if !self.ports.is_empty() {
            let first = *self.first_change.get_or_insert(now);
            self.due = Some((now + QUIET_TIME).clamp(first + FLUSH_DELAY, first + MAX_FLUSH_DELAY));
        }
    }

    /// Returns the time of the next flush, if one is scheduled.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Starts a flush in the calling thread's network namespace, if one is due and none is running.
    pub(crate) fn flush_if_due(&mut self, now: Instant) {
        if self.due.is_none_or(|due| due > now) {
            return;
        }
        if self.flush.as_ref().is_some_and(|flush| !flush.is_finished()) {
            self.due = Some(now + FLUSH_DELAY);
            return;
        }
        (self.first_change, self.due) = (None, None);
        let ports = std::mem::take(&mut self.ports);
        let flush = move || {
            if let Err(error) = flush_udp_flows(&ports) {
                tracing::debug!(%error, "network: failed to flush stale UDP conntrack entries");
            }
        };
        // Best effort: skip the flush if no thread can be spawned.
        self.flush = std::thread::Builder::new().name("conntrack".to_owned()).spawn(flush).ok();
    }

    /// Waits for a running flush.
    pub(crate) fn finish(self) {
        if let Some(flush) = self.flush {
            // A panic has already been printed, and nothing depends on the result.
            flush.join().unwrap_or_default();
        }
    }
}

/// Deletes every UDP flow whose original destination port is in `ports`.
pub(crate) fn flush_udp_flows(ports: &BTreeSet<u16>) -> io::Result<()> {
    let mut netlink = Netlink::open()?;
    for request in dump_requests(is_table_sparse()) {
        let mut flows = Vec::new();
        netlink.dump(request, |reply| flows.extend(flow_to(ports, reply.body)))?;
        for flow in flows {
            match netlink.request(flow.delete()) {
                // The entry has already expired.
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
                done => done?,
            }
        }
    }
    Ok(())
}

/// Returns whether reading every entry is cheaper than a second scan of the table.
fn is_table_sparse() -> bool {
    let read = |key: &str| sysctl::read(key).ok()?.parse::<u64>().ok();
    read("net/netfilter/nf_conntrack_count")
        .zip(read("net/netfilter/nf_conntrack_buckets"))
        .is_some_and(|(entries, buckets)| entries < buckets / BUCKETS_PER_ENTRY)
}

/// Builds dump requests that together cover all UDP flows. Each scans the whole table, and only one
/// without a filter can cover both address families.
fn dump_requests(is_sparse: bool) -> Vec<Message> {
    if is_sparse {
        return vec![Message::new(GET, 0, &[0; 4], &Attributes::default())];
    }
    let families = [libc::AF_INET, libc::AF_INET6];
    families.map(|family| dump_udp_request(as_u16(family).to_le_bytes()[0])).into()
}

/// Builds a dump request for UDP flows. Kernels before 5.8 ignore the filter and return all flows,
/// which is only slower.
fn dump_udp_request(family: u8) -> Message {
    let mut filter_spec = Attributes::default();
    filter_spec.nested(TUPLE_ORIGINAL, |tuple| {
        tuple.nested(TUPLE_PROTO, |protocol| {
            protocol.bytes(PROTO_NUMBER, &[UDP]);
        });
    });
    filter_spec.nested(FILTER, |filter| {
        filter.u32(FILTER_ORIGINAL, FILTER_PROTO_NUMBER);
    });
    Message::new(GET, 0, &[family, 0, 0, 0], &filter_spec)
}

fn flow_to(ports: &BTreeSet<u16>, body: &[u8]) -> Option<Flow> {
    let find = |kind: u16| attributes(body.get(4..)?).find(|(k, _)| *k == kind).map(|(_, v)| v);
    let original = find(TUPLE_ORIGINAL)?;
    let (_, protocol) = attributes(original).find(|(kind, _)| *kind == TUPLE_PROTO)?;
    let part = |kind: u16| attributes(protocol).find(|(k, _)| *k == kind).map(|(_, v)| v);
    let port = part(PROTO_DESTINATION)?.first_chunk().map(|c| u16::from_be_bytes(*c))?;
    let filter_spec = part(PROTO_NUMBER)? == [UDP] && ports.contains(&port);
    let (family, zone) = (*body.first()?, find(ZONE).map(<[u8]>::to_vec));
    filter_spec.then(|| Flow { family, original: original.to_vec(), zone })
}

impl Flow {
    /// Builds a delete request with the full tuple. A request without one would flush the whole
    /// table.
    fn delete(&self) -> Message {
        let mut key = Attributes::default();
        key.nested_after(TUPLE_ORIGINAL, &self.original, |_| ());
        if let Some(zone) = &self.zone {
            key.bytes(ZONE, zone);
        }
        Message::new(DELETE, 0, &[self.family, 0, 0, 0], &key)
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::netns;

    const TRACKING_RULES: &str = "add table inet t; \
        add chain inet t c { type filter hook output priority 0; }; \
        add rule inet t c ct state new accept";

    fn count_flows(is_sparse: bool, port: u16) -> usize {
        let (mut netlink, ports) = (Netlink::open().unwrap(), BTreeSet::from([port]));
        let mut flows = Vec::new();
        for request in dump_requests(is_sparse) {
            netlink.dump(request, |reply| flows.extend(flow_to(&ports, reply.body))).unwrap();
        }
        flows.len()
    }

    #[test]
    fn both_kinds_of_dump_find_the_flows_of_both_families() {
        if !nix::unistd::geteuid().is_root() || !sysctl::has_ipv6() {
            return;
        }
        let check = || -> io::Result<()> {
            assert!(stead_sys::command::command("nft").arg(TRACKING_RULES).status()?.success());
            for address in ["127.0.0.1:53", "[::1]:53", "127.0.0.1:54"] {
                UdpSocket::bind(address)?.send_to(&[], address)?;
            }
            assert_eq!((count_flows(true, 53), count_flows(false, 53)), (2, 2));
            flush_udp_flows(&BTreeSet::from([53]))?;
            assert_eq!((count_flows(true, 53), count_flows(true, 54)), (0, 1));
            Ok(())
        };
        netns::inside(netns::prepare(None).unwrap().namespace, check).unwrap();
    }

    #[test]
    fn later_changes_postpone_the_flush_up_to_a_limit() {
        let (mut changed, start) = (ChangedPorts::default(), stead_sys::clock::monotonic());
        let at = |millis| start + Duration::from_millis(millis);
        for (now, due) in [(0, 250), (100, 250), (240, 340), (330, 430), (420, 500)] {
            changed.schedule(std::iter::once(53), at(now));
            assert_eq!(changed.due(), Some(at(due)));
        }
    }
}
