//! The `java` driver: an `exec` task whose program is the Java runtime in the agent's `PATH`.
//!
//! Starting a JVM takes longer than starting the agent. The fingerprint therefore reads the
//! runtime's `release` file, unless the operator has enabled the driver explicitly.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::chroot::{self, HOST_DIRS};
use super::plan::ContainerPlan;
use super::{dry_run, spec};
use crate::config::{Keys, Schema};
use crate::dry_run::AbsentFile;
use crate::plan::{Plan, PlanKind};
use crate::plugins::JavaSettings;
use crate::{DriverError, Fingerprint, Settings, TaskContext, host_program};

/// The name of the driver and of its program.
pub(crate) const DRIVER: &str = "java";
const NOT_FOUND: &str = "`java` is not in the agent's PATH; hint: install a Java runtime";

const SCHEMA: Schema = Schema {
    driver: DRIVER,
    known: &[
        "args",
        "cap_add",
        "cap_drop",
        "class",
        "class_path",
        "ipc_mode",
        "jar_path",
        "jvm_options",
        "pid_mode",
        "work_dir",
    ],
    unsupported: &[("command", "the program is always `java`; use the `exec` driver for another")],
};

/// Validates a task's `config`, without I/O.
pub(crate) fn plan(
    config: &Map<String, Value>,
    settings: &Settings,
    java: &JavaSettings,
) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    let mut exec: Map<String, Value> = ["cap_add", "cap_drop", "ipc_mode", "pid_mode", "work_dir"]
        .into_iter()
        .filter_map(|key| Some((key.to_owned(), config.get(key)?.clone())))
        .collect();
    exec.insert("command".to_owned(), json!(DRIVER));
    exec.insert("args".to_owned(), json!(arguments(&keys)?));
    for key in java.host_modes.iter().filter(|_| java.is_explicit) {
        if keys.non_empty(key)?.is_none() {
            exec.insert(key.clone(), json!("host"));
        }
    }
    let exec_allow_caps = java.allow_caps.clone().or_else(|| settings.exec_allow_caps.clone());
    let mut plan = chroot::plan(&exec, &Settings { exec_allow_caps, ..settings.clone() })
        .map_err(|error| error.translate(DRIVER, &[]))?;
    if !java.is_explicit
        && let PlanKind::Container(own) = &mut plan.work
        && let PlanKind::Container(limit) = chroot::plan(&exec, settings)?.work
    {
        own.capabilities.retain(|name| limit.capabilities.contains(name));
    }
    Ok(plan)
}

/// Returns the arguments in Nomad's order.
fn arguments(keys: &Keys<'_>) -> Result<Vec<String>, DriverError> {
    let (jar, class) = (keys.non_empty("jar_path")?, keys.non_empty("class")?);
    if jar.is_none() && class.is_none() {
        return Err(keys.invalid("jar_path", "is required unless `class` is set"));
    }
    let mut args = keys.strings("jvm_options")?;
    for (option, value) in [("-cp", keys.non_empty("class_path")?), ("-jar", jar)] {
        args.extend(value.into_iter().flat_map(|value| [option.to_owned(), value]));
    }
    args.extend(class);
    args.extend(keys.strings("args")?);
    Ok(args)
}

/// Sets the program. A runtime outside the system directories, as in `/opt`, is added to the root,
/// unless the operator has set `chroot_env`.
pub(crate) fn prepare(plan: &mut ContainerPlan, context: &TaskContext) -> Result<(), String> {
    let program = host_program::find(DRIVER).ok_or(NOT_FOUND)?;
    let is_visible = HOST_DIRS.iter().any(|dir| program.starts_with(dir));
    if let Some(home) = home(&program).filter(|_| !is_visible && plan.chroot_env.is_empty()) {
        let dirs = HOST_DIRS.into_iter().map(Path::new).chain([home]);
        plan.chroot_env = dirs.map(|dir| (dir.to_owned(), dir.to_owned())).collect();
    }
    // The JVM sizes its heap by its cgroup, which a task can read only on cgroup v2.
    if let Some(bytes) = context.resources.memory_limit().filter(|_| !super::has_cgroup_v2()) {
        plan.args.insert(0, format!("-XX:MaxRAM={bytes}"));
    }
    plan.command = Some(program.to_string_lossy().into_owned());
    Ok(())
}

/// Returns the files that the task lacks, including its JAR.
pub(crate) fn examine(
    plan: &ContainerPlan,
    context: &TaskContext,
) -> Result<Vec<AbsentFile>, String> {
    let mut plan = plan.clone();
    prepare(&mut plan, context)?;
    let mut absent = dry_run::examine(&plan, context)?;
    let Some(jar) = plan.args.iter().skip_while(|arg| *arg != "-jar").nth(1) else {
        return Ok(absent);
    };
    let path = Path::new(&spec::work_dir(&plan, None)).join(jar);
    let is_visible =
        plan.chroot_env.is_empty() && HOST_DIRS.iter().any(|dir| path.starts_with(dir));
    let own = context.dirs.task.join(super::task_root::relative(&path));
    let on_host = dry_run::mounted(&plan, context, &path).or_else(|| is_visible.then_some(path));
    if on_host.as_ref().is_none_or(|path| !path.exists()) {
        let error = format!("the task has no file {jar:?} for `jar_path`");
        absent.push(AbsentFile {
            candidates: on_host.into_iter().chain([own]).collect(),
            is_program: false,
            error,
        });
    }
    Ok(absent)
}

/// Returns the directory with the `release` file. Java 8 has its program in `jre/bin`.
fn home(program: &Path) -> Option<&Path> {
    program.ancestors().skip(2).take(2).find(|dir| dir.join("release").is_file())
}

pub(crate) fn fingerprint(java: &JavaSettings) -> Fingerprint {
    let Some(program) = host_program::find(DRIVER) else {
        return Fingerprint { description: NOT_FOUND.to_owned(), ..Fingerprint::default() };
    };
    let mut fingerprint = super::fingerprint(DRIVER);
    let values = if java.is_explicit {
        host_program::version_output(&program).and_then(|text| from_output(&text))
    } else {
        home(&program)
            .and_then(|dir| std::fs::read_to_string(dir.join("release")).ok())
            .and_then(|text| from_release(&text))
    };
    if let Some(values) = values.filter(|_| fingerprint.detected) {
        let names = ["version", "runtime", "vm"].map(|name| format!("driver.java.{name}"));
        fingerprint.attributes.extend(names.into_iter().zip(values));
    }
    fingerprint
}

/// Returns the version, the runtime and the VM. Notices about the environment precede them.
fn from_output(text: &str) -> Option<[String; 3]> {
    let mut lines = text.lines().skip_while(|line| !line.contains(" version \""));
    Some([lines.next()?.split('"').nth(1)?, lines.next()?, lines.next()?].map(str::to_owned))
}

/// Like [`from_output`]. The file has no product names; only Oracle's own build is `commercial`.
fn from_release(text: &str) -> Option<[String; 3]> {
    let field = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.map(|value| value.trim_matches('"'))
    };
    let version = field("JAVA_VERSION")?;
    let build = field("JAVA_RUNTIME_VERSION").unwrap_or(version);
    let name = if field("BUILD_TYPE") == Some("commercial") { "Java(TM) SE" } else { "OpenJDK" };
    let variant = field("JVM_VARIANT").unwrap_or("Server");
    Some([
        version.to_owned(),
        format!("{name} Runtime Environment (build {build})"),
        format!("{name} {variant} VM (build {build})"),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(config: &Value, java: &JavaSettings) -> Result<Box<ContainerPlan>, String> {
        let plan = plan(config.as_object().unwrap(), &Settings::default(), java);
        let PlanKind::Container(plan) = plan.map_err(|error| error.to_string())?.work else {
            panic!("not a container")
        };
        Ok(plan)
    }

    #[test]
    fn arguments_have_nomads_order() {
        let config = json!({"class": "A", "class_path": "b", "jvm_options": "-Xmx1g", "args": [1]});
        let java = JavaSettings::default();
        assert_eq!(planned(&config, &java).unwrap().args, ["-Xmx1g", "-cp", "b", "A", "1"]);
        assert!(planned(&json!({"jar_path": ""}), &java).unwrap_err().contains("unless `class`"));
    }

    #[test]
    fn a_block_that_earlier_releases_ignored_grants_nothing() {
        let config = json!({"class": "A", "cap_add": ["sys_admin"]});
        let allow_caps = Some(vec!["all".to_owned()]);
        let mut java = JavaSettings { allow_caps, ..JavaSettings::default() };
        assert!(planned(&config, &java).unwrap_err().contains("is not allowed"));
        java.is_explicit = true;
        assert!(planned(&config, &java).is_ok());
        java.host_modes.push("pid_mode".to_owned());
        assert!(planned(&config, &java).unwrap_err().contains("allow_privileged"));
    }

    #[test]
    fn versions_are_read_from_both_sources() {
        let output = "Picked up _JAVA_OPTIONS: -Da\nopenjdk version \"17.0.1\" 2021\nJRE\nVM\n";
        assert_eq!(from_output(output).unwrap(), ["17.0.1", "JRE", "VM"]);
        let release = "JAVA_VERSION_DATE=\"2021\"\nJAVA_VERSION=\"1.8.0_65\"\n";
        assert_eq!(from_release(release).unwrap()[0], "1.8.0_65");
    }
}
