//! Meters the cost of one job's routes. The unit is roughly a byte of memory, or 10 ns.
//!
//! The meter belongs to the thread, because regular expressions are compiled deep inside public
//! parsers. Outside [`within`], as for the agent's configuration and in the proxy, nothing is limited.
//!
//! Pure: no I/O, clock or randomness.

use std::cell::Cell;
use std::io;

use serde::Serialize;

/// Cost of a byte of the table as JSON. The agent and the proxy hold it in several forms.
const JSON_BYTE: usize = 5;

thread_local! {
    /// The cost so far, and its limit.
    static METER: Cell<Option<(usize, usize)>> = const { Cell::new(None) };
}

/// Runs `work` with a new meter. Returns its result and its cost, which may exceed `limit`.
pub(crate) fn within<T>(limit: usize, work: impl FnOnce() -> T) -> (T, usize) {
    struct Restore(Option<(usize, usize)>);
    impl Drop for Restore {
        fn drop(&mut self) {
            METER.set(self.0);
        }
    }
    let _outer = Restore(METER.replace(Some((0, limit))));
    let result = work();
    (result, METER.get().map_or(0, |(cost, _)| cost))
}

/// Adds `amount` to the cost. Returns `None` once that exceeds the limit.
pub(crate) fn charge(amount: usize) -> Option<()> {
    let Some((cost, limit)) = METER.get() else { return Some(()) };
    let cost = cost.saturating_add(amount);
    METER.set(Some((cost, limit)));
    (cost <= limit).then_some(())
}

/// Charges one copy of `value` in the table, including its regular expressions.
pub(crate) fn charge_copy(value: &impl Serialize) -> Option<()> {
    struct Sink;
    impl io::Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            charge(JSON_BYTE * bytes.len()).ok_or(io::ErrorKind::QuotaExceeded)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    serde_json::to_writer(Sink, value).ok()
}
