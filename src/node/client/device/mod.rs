//! GPUs and USB devices: fingerprint, health, usage, and their injection into tasks.
//!
//! ```text
//! nvml, sysfs ──▶ monitor ──▶ inventory ──▶ Node ──▶ scheduler ──▶ allocation
//!                    ▲            │                                    │
//!   inotify on /dev ─┘            └──────────▶ inject ◀────────────────┘
//!                                  CDI specs ──▶ │ ◀── nvidia_files
//!                                                ▼
//!                                              driver
//! ```
//!
//! A task's start reads only the inventory and files, so a hanging kernel driver cannot block it.
//! Nothing is journaled: the allocation names its devices, and all changes to a container disappear
//! with it.

pub mod cdi;
mod cdi_files;
mod gpu_selection;
mod host_root;
mod inject;
mod inventory;
mod monitor;
mod nvidia_files;
mod nvml;
mod probe;
mod settings;
mod sysfs;
pub(crate) mod usage;

use std::sync::Arc;

use tokio::sync::watch;

use self::host_root::HostRoot;
pub(crate) use self::inject::{inject, wait_for_assigned};
use self::inventory::HostDevice;
pub(crate) use self::monitor::run;
pub use self::settings::{DeviceSettings, GpuSettings, UsbSettings};

/// The devices of this node.
#[derive(Debug)]
pub(crate) struct Devices {
    settings: Arc<DeviceSettings>,
    /// `None` until the first scan has finished.
    inventory: watch::Sender<Option<Arc<[HostDevice]>>>,
}

impl Devices {
    pub(crate) fn new(settings: DeviceSettings) -> Self {
        Self { settings: Arc::new(settings), inventory: watch::channel(None).0 }
    }

    fn current(&self) -> Arc<[HostDevice]> {
        self.inventory.borrow().clone().unwrap_or_default()
    }

    fn root(&self) -> HostRoot {
        HostRoot::new(&self.settings.root)
    }
}

impl DeviceSettings {
    /// Whether a CDI spec on this node defines the device with this qualified name. Blocks on disk
    /// I/O.
    pub fn has_cdi_device(&self, name: &str) -> bool {
        cdi_files::Specs::load(&HostRoot::new(&self.root), &self.cdi_spec_dirs)
            .edits(&[name])
            .is_ok()
    }
}
