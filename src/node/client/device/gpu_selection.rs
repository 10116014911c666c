//! Decides which NVIDIA GPUs a task gets, now that its image and environment are known.
//! Pure: no I/O, clock or randomness.

use stead_model::device::GpuSelection;

use super::inventory::HostDevice;

/// The ways in which a task asks for NVIDIA GPUs.
#[derive(Debug, Default)]
pub(super) struct GpuRequest<'a> {
    /// Whether a `device` block reserved the assigned GPUs.
    pub is_reserved: bool,
    /// `NVIDIA_VISIBLE_DEVICES`, if the task has `runtime = "nvidia"`.
    pub visible: Option<&'a str>,
    /// The devices of the CDI names of NVIDIA GPUs.
    pub cdi_devices: Vec<&'a str>,
}

/// Returns the GPUs to inject, or `None` if the task does not even get the driver. A task without
/// assigned GPUs, whose request the scheduler could not see, may use those that are `shared`.
pub(super) fn select(
    request: &GpuRequest<'_>,
    assigned: Vec<HostDevice>,
    shared: Vec<HostDevice>,
) -> Result<Option<Vec<HostDevice>>, String> {
    if request.is_reserved {
        return Ok(Some(assigned));
    }
    let names: Vec<&str> = request.cdi_devices.iter().copied().chain(request.visible).collect();
    let mut gpus = if assigned.is_empty() { shared } else { assigned };
    let missing = match GpuSelection::parse(&names.join(",")) {
        GpuSelection::Named(names) if names.is_empty() => {
            return Ok((request.visible == Some("none")).then(Vec::new));
        }
        GpuSelection::Named(names) => {
            gpus.retain(|gpu| names.iter().any(|name| gpu.instance.is_named(name)));
            let is_missing = |name: &&String| !gpus.iter().any(|gpu| gpu.instance.is_named(name));
            names.iter().find(is_missing).map(|name| format!("NVIDIA GPU `{name}` is not"))
        }
        GpuSelection::All => gpus.is_empty().then(|| "no NVIDIA GPU is".to_owned()),
    };
    missing.map_or(Ok(Some(gpus)), |what| {
        Err(format!(
            "{what} assigned to the task; hint: add `device \"nvidia/gpu\"` to its `resources`, or \
             write `runtime` and `NVIDIA_VISIBLE_DEVICES` in the job without variables"
        ))
    })
}

#[cfg(test)]
mod tests {
    use stead_model::device::Instance;

    use super::*;

    fn selected(visible: &str, assigned: &[u32], shared: &[u32]) -> Result<Option<String>, String> {
        let gpu = |index: &u32| HostDevice {
            instance: Instance {
                id: format!("GPU-{index}"),
                index: Some(*index),
                ..Instance::default()
            },
            ..HostDevice::default()
        };
        let request = GpuRequest { visible: Some(visible), ..GpuRequest::default() };
        let gpus =
            select(&request, assigned.iter().map(gpu).collect(), shared.iter().map(gpu).collect())?;
        Ok(gpus.map(|gpus| gpus.iter().map(HostDevice::id).collect::<Vec<_>>().join(",")))
    }

    #[test]
    fn the_environment_narrows_the_assignment_and_never_widens_it() {
        assert_eq!(selected("all", &[0, 1], &[]), Ok(Some("GPU-0,GPU-1".to_owned())));
        assert_eq!(selected("1", &[0, 1], &[]), Ok(Some("GPU-1".to_owned())));
        assert!(selected("GPU-2", &[0, 1], &[]).unwrap_err().contains("`GPU-2` is not assigned"));
        assert!(selected("all", &[], &[]).unwrap_err().starts_with("no NVIDIA GPU is assigned"));
        assert_eq!(selected("all", &[], &[3]), Ok(Some("GPU-3".to_owned())));
        assert_eq!(selected("none", &[0], &[]), Ok(Some(String::new())));
        assert_eq!(selected("void", &[0], &[]), Ok(None));
    }
}
