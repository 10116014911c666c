//! Converts the IDs in an OCI spec to the host's, with which libcontainer works.

use oci_spec::runtime::{LinuxDevice, LinuxDeviceType, Process, Spec};
use stead_model::user_namespace::ID_COUNT;

use super::Namespace;
use super::obstacles::too_high;
use crate::container::plan::ContainerPlan;
use crate::user_namespace::host_id;

/// The group that owns terminals.
const TTY_GROUP: u32 = 5;

impl Namespace {
    /// Converts the user and the groups of a process. Fails if the namespace lacks one.
    pub(crate) fn shift_user(&self, process: &mut Process) -> Result<(), String> {
        // An exec session reports only the first 123 bytes of an error.
        let shift = |id: u32| {
            (id < ID_COUNT)
                .then(|| self.first_id + id)
                .ok_or_else(|| format!("{}; hint: set `userns_mode` to `host`", too_high(id)))
        };
        let mut user = process.user().clone();
        let (uid, gid) = (shift(user.uid())?, shift(user.gid())?);
        let groups = user.additional_gids().iter().flatten().copied().map(shift);
        let groups = groups.collect::<Result<Vec<_>, _>>()?;
        user.set_uid(uid).set_gid(gid).set_additional_gids(Some(groups));
        process.set_user(user);
        Ok(())
    }

    pub(crate) fn shift_spec(&self, spec: &mut Spec, plan: &ContainerPlan) -> Result<(), String> {
        let shift = |id: u32| host_id(self.first_id, id);
        self.shift_user(spec.process_mut().as_mut().ok_or("the spec has no process")?)?;
        let mounts = spec.mounts_mut().iter_mut().flatten();
        for mount in mounts.filter(|mount| mount.typ().as_deref() == Some("devpts")) {
            let mut options = mount.options().clone().unwrap_or_default();
            options.retain(|option| !option.starts_with("gid="));
            options.push(format!("gid={}", shift(TTY_GROUP)));
            mount.set_options(Some(options));
        }
        let mut linux = spec.linux().clone().ok_or("the spec has no `linux` section")?;
        let mut devices = linux.devices().clone().unwrap_or_default();
        let tunnel = tunnel(plan).filter(|new| devices.iter().all(|it| it.path() != new.path()));
        devices.extend(tunnel);
        for device in &mut devices {
            let (uid, gid) = (device.uid().map(shift), device.gid().map(shift));
            device.set_uid(uid).set_gid(gid);
        }
        let mut sysctl = linux.sysctl().clone().unwrap_or_default();
        // The default includes every range, and also the groups of the network's other tasks.
        let name = "net.ipv4.ping_group_range";
        let bounds = plan.sysctl.get(name).into_iter().flat_map(|text| text.split_whitespace());
        if let [Ok(low), Ok(high)] = bounds.map(str::parse::<u32>).collect::<Vec<_>>()[..] {
            let low = if low == 0 { 0 } else { shift(low) };
            let high = shift(high.min(ID_COUNT - 1));
            sysctl.insert(name.to_owned(), format!("{low} {high}"));
        }
        linux.set_devices(Some(devices)).set_sysctl(Some(sysctl));
        spec.set_linux(Some(linux));
        Ok(())
    }
}

/// VPN images create `/dev/net/tun` if it is missing, but `CAP_MKNOD` has no effect in a user
/// namespace. The cgroup still decides whether the device can be opened.
fn tunnel(plan: &ContainerPlan) -> Option<LinuxDevice> {
    let path = std::path::Path::new("/dev/net/tun");
    let has = |name: &str| plan.capabilities.iter().any(|cap| cap == name);
    let is_mounted = plan.mounts.iter().any(|mount| path.starts_with(&mount.target));
    (has("CAP_NET_ADMIN") && has("CAP_MKNOD") && !is_mounted).then(|| {
        let mut node = LinuxDevice::default();
        node.set_path(path.to_owned()).set_typ(LinuxDeviceType::C).set_major(10).set_minor(200);
        node.set_file_mode(Some(0o666));
        node
    })
}
