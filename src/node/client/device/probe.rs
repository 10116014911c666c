//! Queries kernel drivers, which can hang forever when a device fails.
//!
//! Each query runs on a thread of its own, which no shutdown waits for. It holds its source's lock,
//! so a source has at most one hanging thread, and later queries time out on the lock.

use std::sync::Arc;
use std::time::Duration;

use nvml_wrapper::Nvml;
use tokio::sync::{Mutex, oneshot};

use super::inventory::Scan;
use super::{DeviceSettings, nvml, sysfs};

/// Static because the library's state is global, and because its shutdown can hang too.
static NVML: Mutex<Option<Nvml>> = Mutex::const_new(None);
static SYSFS: Mutex<()> = Mutex::const_new(());

/// Scans the NVIDIA GPUs.
pub(super) async fn nvidia(settings: &Arc<DeviceSettings>, timeout: Duration) -> Scan {
    let settings = Arc::clone(settings);
    query(&NVML, "the NVIDIA driver", timeout, move |loaded| nvml::scan(loaded, &settings)).await
}

/// Scans the render nodes and USB devices.
pub(super) async fn others(settings: &Arc<DeviceSettings>, timeout: Duration) -> Scan {
    let settings = Arc::clone(settings);
    query(&SYSFS, "a kernel driver in sysfs", timeout, move |(): &mut ()| sysfs::scan(&settings))
        .await
}

async fn query<S: Send>(
    source: &'static Mutex<S>,
    name: &str,
    timeout: Duration,
    scan: impl FnOnce(&mut S) -> Scan + Send + 'static,
) -> Scan {
    let run = async {
        let mut state = source.lock().await;
        let (reply, result) = oneshot::channel();
        let work = move || drop(reply.send(scan(&mut state)));
        let thread = std::thread::Builder::new().name("devices".to_owned()).spawn(work);
        thread.map_err(|error| error.to_string())?;
        result.await.map_err(|_| "the query panicked".to_owned())
    };
    match tokio::time::timeout(timeout, run).await {
        Ok(Ok(scan)) => scan,
        Ok(Err(error)) => Scan::failed(format!("failed to query {name}: {error}")),
        Err(_) => Scan::failed(format!("{name} did not respond within {} s", timeout.as_secs())),
    }
}
