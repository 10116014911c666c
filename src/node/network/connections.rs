//! Counts the inbound TCP connections of a network namespace.

use std::collections::BTreeSet;
use std::io;

use super::port_owner::Row;

/// States of `/proc/net/tcp` in which the local side may still have data to deliver: `ESTABLISHED`,
/// `SYN_RECV`, `FIN_WAIT1`, `CLOSE_WAIT`, `LAST_ACK` and `CLOSING`.
const OPEN_STATES: [&str; 6] = ["01", "03", "04", "08", "09", "0B"];

/// Counts the open connections to the listening ports of this thread's namespace, except those over
/// loopback.
pub(crate) fn count_inbound() -> io::Result<usize> {
    let v4 = std::fs::read_to_string("/proc/thread-self/net/tcp")?;
    // The table is missing without IPv6.
    let v6 = std::fs::read_to_string("/proc/thread-self/net/tcp6").unwrap_or_default();
    Ok(count(&(v4 + &v6)))
}

fn count(tables: &str) -> usize {
    let rows = tables.lines().filter_map(Row::parse);
    let listening: BTreeSet<u16> = rows.filter(|row| row.listens).map(|row| row.port).collect();
    let is_open =
        |line: &&str| line.split_whitespace().nth(3).is_some_and(|one| OPEN_STATES.contains(&one));
    let open = tables.lines().filter(is_open).filter_map(Row::parse);
    open.filter(|row| listening.contains(&row.port) && !row.address.is_loopback()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outbound_loopback_and_closed_connections_do_not_count() {
        let table = [
            ("00000000:0050", "0A"),
            ("02401AAC:0050", "01"),
            ("02401AAC:0050", "08"),
            ("02401AAC:0050", "06"),
            ("0100007F:0050", "01"),
            ("02401AAC:9C40", "01"),
        ]
        .map(|(local, state)| format!("0: {local} 01401AAC:9C41 {state} 0:0 0:0 0 0 0 7 1\n"));
        assert_eq!(count(&table.concat()), 2);
    }
}
