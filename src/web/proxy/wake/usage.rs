//! Keeps an instance awake while a worker has requests or tunnels to it.
//!
//! This needs neither the table nor a listener, so it continues in a proxy that drains.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use super::gate::{Gate, usable};
use crate::upstream::pool::{Lease, Pool};

const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// The use of one pool. Each request and tunnel has a reference, and so has the renewing task.
#[derive(Debug)]
pub(crate) struct Usage {
    /// Replaced when the job's settings change.
    gate: RefCell<Arc<Gate>>,
    /// Whether there was any use since the last renewal.
    is_unreported: Cell<bool>,
}

/// Counts `lease` as use until it is dropped.
pub(super) fn count(gate: &Arc<Gate>, lease: &mut Lease) {
    let current = lease.pool.usage.borrow().upgrade();
    let usage = current.unwrap_or_else(|| {
        let gate = RefCell::new(Arc::clone(gate));
        let usage = Rc::new(Usage { gate, is_unreported: Cell::new(true) });
        lease.pool.usage.replace(Rc::downgrade(&usage));
        tokio::task::spawn_local(renew(Rc::clone(&usage), Rc::clone(&lease.pool)));
        usage
    });
    usage.gate.replace(Arc::clone(gate));
    usage.is_unreported.set(true);
    lease.usage = Some(usage);
}

async fn renew(usage: Rc<Usage>, pool: Rc<Pool>) {
    loop {
        let gate = Arc::clone(&usage.gate.borrow());
        tokio::time::sleep((usable(gate.sleeper.after) / 2).max(MIN_INTERVAL)).await;
        if !usage.is_unreported.replace(Rc::strong_count(&usage) > 1) {
            break;
        }
        gate.renew().await;
    }
    pool.usage.replace(Weak::new());
    // The node counts every established connection as use.
    pool.close_idle();
}
