//! The agent's settings for devices. Pure: no I/O, clock or randomness.

use std::path::PathBuf;
use std::time::Duration;

/// Settings for all kinds of devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceSettings {
    /// Directory with the host's `/dev`, `/sys`, drivers and CDI specs.
    pub root: PathBuf,
    /// Directories with CDI specs. A later one takes precedence.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// NVIDIA GPUs.
    pub nvidia: GpuSettings,
    /// Interval of the health check of NVIDIA GPUs.
    pub fingerprint_period: Duration,
    /// Intel and AMD GPUs.
    pub dri: GpuSettings,
    /// USB devices, or `None` if none are offered.
    pub usb: Option<UsbSettings>,
}

impl Default for DeviceSettings {
    fn default() -> Self {
        Self {
            root: "/".into(),
            cdi_spec_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            nvidia: GpuSettings::default(),
            fingerprint_period: Duration::from_mins(1),
            dri: GpuSettings::default(),
            usb: None,
        }
    }
}

/// Settings for one kind of GPU.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GpuSettings {
    /// Whether no GPU is offered.
    pub is_disabled: bool,
    /// IDs of the GPUs that are not offered.
    pub ignored_ids: Vec<String>,
    /// Whether all GPUs are shared.
    pub are_all_shared: bool,
    /// IDs of the shared GPUs.
    pub shared_ids: Vec<String>,
}

impl GpuSettings {
    pub(super) fn offers(&self, id: &str) -> bool {
        !self.ignored_ids.iter().any(|ignored| ignored.eq_ignore_ascii_case(id))
    }

    pub(super) fn shares(&self, id: &str) -> bool {
        self.are_all_shared || self.shared_ids.iter().any(|one| one.eq_ignore_ascii_case(id))
    }
}

/// Selects the USB devices to offer. An empty list of included IDs includes all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsbSettings {
    /// Vendor IDs to offer.
    pub included_vendors: Vec<u16>,
    /// Vendor IDs not to offer.
    pub excluded_vendors: Vec<u16>,
    /// Product IDs to offer.
    pub included_products: Vec<u16>,
    /// Product IDs not to offer.
    pub excluded_products: Vec<u16>,
    /// Whether tasks get only the environment variables.
    pub omits_nodes: bool,
}

impl UsbSettings {
    /// A sensitive device is offered only if its vendor is listed.
    pub(super) fn offers(&self, vendor: u16, product: u16, is_sensitive: bool) -> bool {
        let by_default = self.included_vendors.is_empty() && !is_sensitive;
        (by_default || self.included_vendors.contains(&vendor))
            && (self.included_products.is_empty() || self.included_products.contains(&product))
            && !self.excluded_vendors.contains(&vendor)
            && !self.excluded_products.contains(&product)
    }
}
