//! The `qemu` driver: a virtual machine, run as a host process like a `raw_exec` task.
//!
//! ```text
//! config.rs    config map → Machine, and Machine → arguments   (pure)
//! mod.rs       the emulator, the image and the limits          (agent, at the start)
//! monitor.rs   the power button                                (agent, at the stop)
//! ```
//!
//! QEMU's options and disk images can name any file or device of the host, so the driver is off
//! unless the operator enables it.

pub(crate) mod config;
pub(crate) mod monitor;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use self::config::{DRIVER, Machine, image_not_allowed};
use crate::dry_run::AbsentFile;
use crate::plan::ProcessPlan;
use crate::plugins::QemuSettings;
use crate::{DriverError, Fingerprint, TaskContext, host_program};

const PROGRAM_PREFIX: &str = "qemu-system-";
/// Memory of QEMU itself, in addition to a sixteenth of the guest's.
const OVERHEAD_MIB: u64 = 256;
/// The most that QEMU uses for translated code without KVM.
const TRANSLATION_CACHE_MIB: u64 = 1024;

/// Completes the command line and the limits for this node.
pub(crate) fn prepare(
    plan: &mut ProcessPlan,
    context: &mut TaskContext,
    settings: &QemuSettings,
) -> Result<(), DriverError> {
    let machine = plan.machine.as_ref().ok_or(DriverError::ForeignPlan { driver: DRIVER })?;
    let program = emulator(plan, machine)
        .map_err(|reason| DriverError::Start { task: context.task.clone(), reason })?;
    let image = image(machine, context, settings)?;
    let has_namespace = context.netns.is_some();
    plan.args = machine.arguments(&image, &plan.args, &context.resources, has_namespace)?;
    plan.command = program.to_string_lossy().into_owned();
    let (guest, limit) = (context.resources.memory_mb, &mut context.resources.memory_max_mb);
    let cache = if machine.uses_kvm() { 0 } else { TRANSLATION_CACHE_MIB };
    *limit = (*limit).max(Some(guest + guest / 16 + OVERHEAD_MIB + cache));
    if !settings.args_allowlist.is_empty() {
        // Variables such as `LD_PRELOAD` and `QEMU_MODULE_DIR` would bypass the list.
        context.env.retain(|name, _| name == "TZ" || name.starts_with("NOMAD_"));
    }
    Ok(())
}

/// Returns the disks that do not exist yet, or the error that [`prepare`] would have anyway.
pub(crate) fn examine(
    plan: &ProcessPlan,
    machine: &Machine,
    context: &TaskContext,
    settings: &QemuSettings,
) -> Result<Vec<AbsentFile>, String> {
    emulator(plan, machine)?;
    let first = context.dirs.task.join(&machine.image_path);
    if first.exists() {
        image(machine, context, settings).map_err(|error| error.to_string())?;
    }
    let disks: BTreeSet<_> =
        machine.disks.iter().map(|it| it.source.clone()).chain([first]).collect();
    let absent = disks.into_iter().filter(|path| !path.exists()).map(|path| {
        let shown = path.strip_prefix(&context.dirs.task).unwrap_or(&path).display();
        let error = format!("the disk image `{shown}` does not exist");
        AbsentFile { candidates: vec![path], is_program: false, error }
    });
    Ok(absent.collect())
}

fn emulator(plan: &ProcessPlan, machine: &Machine) -> Result<PathBuf, String> {
    if machine.uses_kvm() && !Path::new("/dev/kvm").exists() {
        return Err(
            "this node has no /dev/kvm; hint: use the slower `accelerator = \"tcg\"`".into()
        );
    }
    host_program::find(&plan.command)
        .ok_or_else(|| format!("`{}` is not in the agent's PATH; hint: install it", plan.command))
}

/// Returns the image's absolute path, in which QEMU recognizes no protocol such as `nbd:`.
fn image(
    machine: &Machine,
    context: &TaskContext,
    settings: &QemuSettings,
) -> Result<PathBuf, DriverError> {
    let written = &machine.image_path;
    let path = context.dirs.task.join(written).canonicalize().map_err(|error| {
        let reason = format!(
            "failed to find `image_path` {written:?}: {error}; hint: a relative path starts in the \
             task directory, as in `local/disk.qcow2`"
        );
        DriverError::Start { task: context.task.clone(), reason }
    })?;
    let dirs = settings.image_paths.iter().map(PathBuf::as_path).chain(context.dirs.task.parent());
    let is_allowed =
        dirs.filter_map(|dir| dir.canonicalize().ok()).any(|dir| path.starts_with(dir));
    if is_allowed { Ok(path) } else { Err(image_not_allowed(written)) }
}

/// Lists the emulators, and runs one for its version. Blocks.
pub(crate) fn fingerprint(settings: &QemuSettings) -> Fingerprint {
    let dirs = host_program::search_path().into_iter().filter_map(|dir| dir.read_dir().ok());
    let emulators: BTreeSet<String> = dirs
        .flatten()
        .filter_map(|it| {
            Some(it.ok()?.file_name().to_str()?.strip_prefix(PROGRAM_PREFIX)?.to_owned())
        })
        .filter(|name| config::allows(&settings.emulators_allowlist, name))
        .collect();
    let version = emulators.first().and_then(|name| {
        let program = host_program::find(&format!("{PROGRAM_PREFIX}{name}"))?;
        let output = host_program::version_output(&program)?;
        let (_, rest) = output.split_once("version ")?;
        rest.split(|c: char| !c.is_ascii_digit() && c != '.').next().map(str::to_owned)
    });
    let Some(version) = version else {
        let description = "the agent's PATH has no working `qemu-system-*` program".to_owned();
        return Fingerprint { description, ..Fingerprint::default() };
    };
    let emulators = emulators.into_iter().collect::<Vec<_>>().join(",");
    let attributes = [("", "1".to_owned()), (".version", version), (".emulators", emulators)]
        .map(|(suffix, value)| (format!("driver.qemu{suffix}"), value));
    Fingerprint {
        attributes: attributes.into(),
        detected: true,
        healthy: true,
        description: "Healthy".to_owned(),
    }
}
