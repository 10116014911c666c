//! The items that follow from one task: its privileges, network, paths, sockets and API rights.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_driver::reach::Grant;
use stead_model::acl::ANONYMOUS;
use stead_model::bind_mount::items;
use stead_model::container::hooks::Hooks;
use stead_model::docker_socket;
use stead_server::secrets::implicit_acl;
use stead_state::State;
use stead_view::reach::Kind;

use crate::control;
use crate::report::{Found, code, verb};
use crate::subject::Subject;

/// Capabilities with a known way out of a container that has the host's users.
const ESCAPES: [&str; 4] =
    ["CAP_SYS_ADMIN", "CAP_SYS_MODULE", "CAP_SYS_RAWIO", "CAP_DAC_READ_SEARCH"];

pub(crate) fn items_of(subject: &Subject, state: &State) -> Vec<Found> {
    let grants = subject.facts.access.grants.iter();
    let mut found: Vec<Found> = grants.filter_map(|it| of_grant(subject, it)).collect();
    add_storage(subject, &mut found);
    add_definition(subject, state, &mut found);
    found
}

/// Returns the rights that a task in the host's network has in the API on loopback, without a token.
pub(crate) fn open_api(subject: &Subject, state: &State, has_acls: bool) -> Option<Found> {
    let text = if has_acls {
        state.acl_policy(ANONYMOUS).map(|_| "has the API rights of the policy `anonymous`")?
    } else {
        "has all API rights, because ACLs are disabled"
    };
    subject.has(&Grant::HostNetwork).then(|| Found::new(Kind::Socket, text))
}

fn privilege(text: impl Into<String>) -> Found {
    Found::new(Kind::Privilege, text)
}

fn docker_api() -> Found {
    Found::new(Kind::Socket, "reads other tasks' logs through the read-only Docker API")
}

fn of_grant(subject: &Subject, grant: &Grant) -> Option<Found> {
    let is_mapped = subject.has(&Grant::UserNamespace);
    Some(match grant {
        Grant::NoContainer => privilege("runs on the host without a container")
            .controlling(subject.has(&Grant::HostRoot)),
        Grant::Privileged => privilege("is privileged").controlling(true),
        Grant::NoSeccomp => privilege("has no seccomp filter"),
        Grant::HostPid => privilege("shares the host's processes"),
        Grant::HostIpc => privilege("shares the host's IPC objects"),
        Grant::HostUts => privilege("shares the host's UTS namespace"),
        Grant::HostCgroup => privilege("shares the host's cgroup namespace"),
        Grant::HostNetwork => Found::new(
            Kind::Network,
            "is in the host's network, and reaches its loopback and every container",
        ),
        Grant::HostRoot if subject.facts.is_observed => {
            Found::new(Kind::Root, "runs as root without a user namespace")
        }
        Grant::HostRoot => Found::new(Kind::Root, "may run as root without a user namespace"),
        Grant::SystemDirs => Found::new(Kind::Path, "reads system directories such as `/etc`"),
        Grant::DockerApi => docker_api(),
        // Projects have it by default, and isolation confines it to their networks.
        Grant::Capability(name) if name == "CAP_NET_RAW" && is_isolated(subject) => return None,
        Grant::Capability(name) if is_mapped => {
            privilege(format!("has {} within its user namespace", code(name)))
        }
        Grant::Capability(name) => {
            let traces_host = name == "CAP_SYS_PTRACE" && subject.has(&Grant::HostPid);
            privilege(format!("has {}", code(name)))
                .controlling(traces_host || ESCAPES.contains(&name.as_str()))
        }
        Grant::Device(name) => privilege(format!("has the device {}", code(name))),
        Grant::UserNamespace => return None,
        other => privilege(format!("has {other:?}")),
    })
}

fn is_isolated(subject: &Subject) -> bool {
    !subject.has(&Grant::HostNetwork)
        && subject.alloc.job.as_deref().is_some_and(stead_model::isolation::is_isolated)
}

/// A read-only mount does not restrict a socket.
fn socket(subject: &Subject, path: &Path) -> Found {
    let obeys = subject.has(&Grant::HostRoot)
        && control::obeys_root(path, subject.facts.data_dir.as_deref());
    Found::new(Kind::Socket, format!("has the socket {}", code(&path.to_string_lossy())))
        .controlling(obeys || control::is_root_socket(path))
}

fn add_storage(subject: &Subject, found: &mut Vec<Found>) {
    let facts = &subject.facts;
    found.extend(facts.sockets.iter().map(|path| socket(subject, path)));
    for storage in facts.access.storage.iter().filter(|it| it.volume.is_none()) {
        let verb = verb(storage);
        if let Some(name) = &storage.file_system {
            found.push(Found::new(Kind::Path, format!("{verb} the file system {}", code(name))));
        }
        let Some(path) = storage.path.as_ref().filter(|it| !facts.sockets.contains(*it)) else {
            continue;
        };
        let text = format!("{verb} {}", code(&path.to_string_lossy()));
        found.push(if docker_socket::is_socket_path(path) {
            // Only the node can rule out that the host has a real socket there.
            let is_absent = facts.data_dir.is_some() && facts.has_started && !facts.is_observed;
            let placed = subject.definition().zip(subject.node.as_deref());
            let is_replaced = placed.is_some_and(|((_, _, task), node)| {
                let is_chosen = docker_socket::is_read_only(task)
                    && stead_model::grant::is_honored_by(node)
                    && !facts.is_observed;
                (is_absent || is_chosen) && docker_socket::is_served_to(task, node)
            });
            if is_replaced { docker_api() } else { socket(subject, path) }
        } else if facts.data_dir.as_deref().is_some_and(|dir| control::has_keys(path, dir)) {
            Found::new(Kind::Path, text + ", which has stead's keys").controlling(true)
        } else {
            Found::new(Kind::Path, text).controlling(control::is_system(path) && !storage.read_only)
        });
    }
}

/// Adds what the driver's plan does not show.
fn add_definition(subject: &Subject, state: &State, found: &mut Vec<Found>) {
    let Some((job, group, task)) = subject.definition() else { return };
    if let Some(config) = &task.config {
        let texts = |key: &'static str| items(config, key).iter().filter_map(|it| it.as_str());
        if texts("security_opt")
            .any(|it| matches!(it, "apparmor=unconfined" | "apparmor:unconfined"))
            || texts("apparmor_profile").any(|it| it == "unconfined")
        {
            found.push(privilege("has no AppArmor profile"));
        }
        if texts("seccomp_profile").any(|it| !it.is_empty()) {
            found.push(privilege("has a seccomp filter of its own"));
        }
    }
    if Hooks::of(task).is_some_and(|it| {
        it.pre_start.iter().chain(&it.post_start).chain(&it.pre_stop).any(|hook| hook.privileged)
    }) {
        found.push(privilege("has a privileged hook"));
    }
    if let Some(name) = group.network_mode().strip_prefix("cni/") {
        let text = format!("is in the CNI network {}, which stead does not filter", code(name));
        found.push(Found::new(Kind::Network, text));
    }
    let id = implicit_acl::owner(job);
    for policy in state.acl_policies() {
        let names = [id, group.name.as_str(), task.name.as_str()];
        if policy.job_acl.as_ref().is_some_and(|it| it.has(&job.namespace, names)) {
            let text = format!("has the API rights of the policy {}", code(&policy.name));
            found.push(Found::new(Kind::Socket, text));
        } else if task.vault.is_some() && state.has_vault_grant(&policy.name, &job.namespace, id) {
            let text = format!("may read the secrets of the policy {}", code(&policy.name));
            found.push(Found::new(Kind::Socket, text));
        }
    }
}
