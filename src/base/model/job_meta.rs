//! The typed view of a job's `stead_*` keys. They are `meta` keys so that the job stays valid for
//! Nomad.
//!
//! Each row of the table defines a key's name, its reader and its parser. A reader takes the levels
//! at which the key counts, and the innermost level that has it wins. A test compares the table
//! with `docs/reference/meta-keys.md`.
//!
//! Pure: no I/O, clock or randomness.

#![expect(clippy::elidable_lifetime_names, reason = "readers of several levels need the name")]

use crate::update_policy as update;
use crate::update_policy::version::Follow;
use crate::update_policy::window::Window;
use crate::user_namespace::Setting;
use crate::{Job, Nanos, Task, TaskGroup, handover, image_volume, isolation, project, sleep};

/// A value, or a description of the valid values.
pub(crate) type Parsed<T> = Result<T, &'static str>;

/// One key of a job, group or task.
#[derive(Debug)]
#[non_exhaustive]
pub struct Entry<'a, T = ()> {
    /// The name of the key.
    pub key: &'static str,
    /// The value as written.
    pub text: Option<&'a str>,
    pub(crate) parse: fn(&str) -> Parsed<T>,
}

impl<T> Entry<'_, T> {
    /// Whether the key is present, with any value.
    pub fn is_set(&self) -> bool {
        self.text.is_some()
    }

    /// Returns the value, if it is present and valid.
    pub fn value(&self) -> Option<T> {
        (self.parse)(self.text?).ok()
    }

    /// Returns the message for an invalid value.
    pub fn error(&self) -> Option<String> {
        (self.parse)(self.text?).err().map(|expected| invalid(self.key, expected))
    }
}

/// Returns the message for an invalid value of `key`.
pub fn invalid(key: &str, expected: &str) -> String {
    format!("invalid meta `{key}`: expected {expected}")
}

fn flag(text: &str) -> Parsed<bool> {
    text.parse().map_err(|_| "`true` or `false`")
}

macro_rules! keys {
    (@type job) => { Job };
    (@type group) => { TaskGroup };
    (@type task) => { Task };
    (@parser) => { |_| Ok(()) };
    (@parser $parse:path) => { $parse };
    ($($(#[doc = $doc:literal])+ $name:ident = $key:literal,
        $read:ident($($level:ident),+) $(-> $kind:ty = $parse:path)?;)*) => {
        $(
            $(#[doc = $doc])+
            pub const $name: &str = $key;

            $(#[doc = $doc])+
            pub fn $read<'a>($($level: &'a keys!(@type $level)),+) -> Entry<'a $(, $kind)?> {
                let text = [$(&$level.meta),+].into_iter().rev().find_map(|it| it.get($name));
                Entry { key: $name, text: text.map(String::as_str), parse: keys!(@parser $($parse)?) }
            }
        )*

        /// Checks the value of a key that has a parser. The error describes the valid values.
        pub fn check(key: &str, value: &str) -> Result<(), &'static str> {
            match key {
                $($($name => $parse(value).map(drop),)?)*
                _ => Ok(()),
            }
        }

        #[cfg(test)]
        const REFERENCE: &[(&str, &[&str], &str)] =
            &[$(($name, &[$(stringify!($level)),+], concat!($($doc),+))),*];
    };
}

keys! {
    /// The name of the project. It makes the job's `network_aliases` private to its networks,
    /// applies `memory_max` to its containers, and allows secrets in their commands.
    PROJECT_META = "stead_project", project(job);
    /// The paths of the Compose files, separated by commas.
    FILES_META = "stead_files", files(job);
    /// The name of the repository with the job file.
    GIT_META = "stead_git", git(job);
    /// Marks a container from `compose run`: `remove` or `keep` it after its exit. The job's
    /// `stead_project` names the project beside which it runs.
    ONE_OFF_META = "stead_one_off", one_off(job);
    /// With this key, `_` separates the parts of container names, as in Compose 1.
    UNDERSCORES_META = "stead_underscores", underscores(job);
    /// The name of the container.
    NAME_META = "stead_container_name", container_name(task);
    /// The hard CPU limit of a container, in cores.
    CPU_LIMIT_META = "stead_cpu_limit", cpu_limit(group, task) -> f64 = project::parse_cores;
    /// Runs the image's `HEALTHCHECK`. The value is a JSON object that overrides its fields.
    HEALTHCHECK_META = "stead_healthcheck", healthcheck(task);
    /// With `never`, a missing image is an error instead of a pull.
    PULL_POLICY_META = "stead_pull_policy", pull_policy(task);
    /// With `read-only`, a mount of Docker's socket is never the host's socket. With `host`, the
    /// default, it is if the host has one.
    DOCKER_SOCKET_META = "stead_docker_socket", docker_socket(task) -> bool
        = crate::docker_socket::parse_read_only;
    /// A digest of the values in the task's variable.
    VALUES_DIGEST_META = "stead_values_digest", values_digest(task);
    /// Whether containers run in a user namespace: `auto`, `required` or `off`.
    USER_NAMESPACE_META = "stead_user_namespace", user_namespace(job) -> Setting = Setting::parse;
    /// The user namespace setting of a project that has none, fixed at the job's creation.
    USER_NAMESPACE_DEFAULT_META = "stead_user_namespace_default", user_namespace_default(job);

    /// The tasks to wait for, such as `db:healthy,migrate:completed,cache:started`.
    DEPENDS_ON_META = "stead_depends_on", depends_on(group, task);
    /// The dependencies whose failure ends the wait for them, separated by commas.
    OPTIONAL_META = "stead_optional_dependencies", optional_dependencies(task);
    /// The dependencies that a first or requested start does not wait for.
    SKIPPED_META = "stead_skipped_dependencies", skipped_dependencies(task);
    /// A key of release 0.2.0, which has no effect.
    DEPENDENCIES_DIGEST_META = "stead_dependencies_digest", dependencies_digest(task);
    /// With `optional` or `required`, exit code 0 completes a task of a service job.
    COMPLETION_META = "stead_completion",
        completion(group, task) -> project::Completion = project::parse_completion;
    /// A version of the job. The containers that are placed for it do not start.
    CREATE_META = "stead_create", create(job);
    /// The current run of each container to start or restart, separated by commas.
    START_META = "stead_start", start(task);
    /// With `always`, a reboot starts the container even if it was stopped.
    RESTART_META = "stead_restart", restart(task);
    /// The commands that run around the start and the stop of the container, as JSON.
    HOOKS_META = "stead_hooks", hooks(task);
    /// The time of the last forced replacement. Changing it replaces the group.
    RECREATED_META = "stead_recreated", recreated(group);

    /// The networks in which the group's `network_aliases` resolve, separated by commas.
    NETWORKS_META = "stead_networks", networks(group);
    /// The service whose network namespace a one-off container joins.
    NETWORK_OF_META = "stead_network_of", network_of(task);
    /// The group's subnets and fixed addresses, as JSON.
    ENDPOINT_META = "stead_endpoint", endpoint(group);
    /// The group's DNS names, as JSON.
    NAMES_META = "stead_names", names(group);
    /// Permits links to the host's LAN and subnets, which become routes of the host. The servers
    /// keep it only for a management token.
    HOST_LINKS_META = "stead_host_links", host_links(group);
    /// `true`, `false`, or `namespace` for one more network that all such jobs of the namespace
    /// share. A namespace can have this key too.
    ISOLATION_META = "stead_isolation", isolation(job) -> bool = isolation::parse;
    /// In an isolated job, `true` allows connections only within the group's networks.
    INTERNAL_META = "stead_internal", internal(group) -> bool = flag;
    /// Limits each `port_N` to TCP. Without this key, such a port has both protocols.
    EXACT_PORTS_META = "stead_exact_ports", exact_ports(group);
    /// The ranges of `expose`, such as `80-81/tcp`, separated by commas.
    EXPOSE_META = "stead_expose", expose(task);
    /// The task's `-public` options, separated by spaces.
    PUBLIC_META = "stead_public_ports", public_ports(task);

    /// Set only by the servers: the rights that a management token has granted, separated by commas.
    HOST_PATHS_META = "stead_host_paths", host_paths(task);
    /// The external volumes that the group mounts, separated by spaces.
    EXTERNAL_VOLUMES_META = "stead_external_volumes", external_volumes(group);
    /// `keep`, or `discard` to give each allocation the image's content.
    IMAGE_VOLUMES_META = "stead_image_volumes",
        image_volumes(job, group, task) -> bool = image_volume::parse;
    /// `true`, `false`, or `live` to back up the volumes without a copy or a pause.
    BACKUP_META = "stead_backup", backup(job, group, task);
    /// Names of volumes and absolute paths in the task, separated by commas. All levels count.
    EXCLUDE_META = "stead_backup_exclude", backup_exclude(job, group, task);
    /// `postgres`, `mariadb`, or a shell command whose output is saved.
    DUMP_META = "stead_backup_dump", dump(task);
    /// The timeout of the dump command.
    DUMP_TIMEOUT_META = "stead_backup_dump_timeout", dump_timeout(task);
    /// The volumes that the dump describes completely, and replaces in the backup.
    DUMP_COVERS_META = "stead_backup_dump_covers", dump_covers(task);
    /// Like `stead_backup_exclude`, for the snapshots of updates. Without this key, they omit the
    /// entries of `stead_backup_exclude`.
    SNAPSHOT_EXCLUDE_META = "stead_snapshot_exclude", snapshot_exclude(job, group, task);
    /// The volumes and mount points that the snapshots of updates copy whatever their size.
    SNAPSHOT_INCLUDE_META = "stead_snapshot_include", snapshot_include(job, group, task);
    /// `true`, `false`, or the name of the node that keeps the standby copy.
    STANDBY_META = "stead_standby", standby(job);
    /// The time between two standby copies.
    STANDBY_INTERVAL_META = "stead_standby_interval", standby_interval(job);
    /// `manual` or `auto`.
    FAILOVER_META = "stead_failover", failover(job);
    /// The time for which an automatic failover waits for a node that was stopped cleanly.
    FAILOVER_WAIT_META = "stead_failover_wait", failover_wait(job);

    /// With `false`, two versions never run at once.
    OVERLAP_META = "stead_update_overlap", overlap(job, group) -> bool = flag;
    /// The time that open connections to the old allocation get to finish.
    DRAIN_TIMEOUT_META = "stead_update_drain_timeout",
        drain_timeout(job, group) -> Nanos = handover::parse_drain_timeout;
    /// Whether a change with a risk waits for a confirmation if no person is there to give one.
    HOLD_RISKS_META = "stead_hold_risks", holds_risks(job) -> bool = flag;
    /// Opts in to image updates: `digest`, `patch`, `minor`, `major`, a range, `notify` or `off`.
    UPDATE_META = "stead_auto_update",
        update(job, group, task) -> (update::Mode, Follow) = update::parse_mode;
    /// With `true`, an alert reports an update, which is not applied.
    NOTIFY_ONLY_META = "stead_auto_update_notify_only",
        update_notify_only(job, group, task) -> bool = flag;
    /// The time for which a digest must have been known.
    MIN_AGE_META = "stead_auto_update_min_age",
        update_min_age(job, group, task) -> Nanos = update::parse_min_age;
    /// The times at which an update may start.
    WINDOW_META = "stead_auto_update_window",
        update_window(job, group, task) -> Option<Window> = update::parse_window;
    /// The time between registry checks.
    UPDATE_INTERVAL_META = "stead_auto_update_interval",
        update_interval(job, group, task) -> Nanos = update::parse_interval;
    /// The time for which the updated job must keep running without a restart.
    OBSERVE_META = "stead_auto_update_observe",
        update_observe(job, group, task) -> Nanos = update::parse_observe;
    /// Whether new code gets a snapshot: `true`, `false`, or `dependencies` to stop those for it.
    SNAPSHOT_META = "stead_auto_update_snapshot",
        update_snapshot(job, group, task) -> bool = update::parse_snapshot;
    /// The image in the job file, which an update, a restore or a move has replaced.
    FROM_META = "stead_auto_update_from", written_image(task);
    /// The count of a group that an update of version 0.4.0 or earlier has stopped.
    PAUSED_META = "stead_auto_update_paused", paused_count(group);
    /// The tasks whose held image gives way to a pulled one, separated by commas. The key belongs
    /// to one submission, and is not stored.
    PULLED_META = "stead_pulled_images", pulled_images(job);

    /// The time without requests after which the job sleeps, such as `15m`.
    AFTER_META = "stead_sleep_after", sleep_after(job) -> Nanos = sleep::parse_after;
    /// The paths whose requests do not count as use, separated by commas.
    IGNORE_PATHS_META = "stead_sleep_ignore_paths",
        sleep_ignore_paths(job) -> Vec<String> = sleep::parse_paths;
    /// With `false` in the group or any of its tasks, the group stays awake. With `true` it sleeps
    /// although clients can reach it without the ingress.
    SLEEP_META = "stead_sleep", sleep(group, task) -> bool = flag;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_has_exactly_the_rows_of_the_table() {
        let page = include_str!("../../../docs/reference/meta-keys.md");
        let mut rows = page.lines().filter(|line| line.starts_with("| `"));
        for (key, levels, text) in REFERENCE {
            let row = format!("| `{key}` | {} |{text} |", levels.join(", "));
            assert_eq!(rows.next(), Some(row.as_str()));
        }
        assert_eq!(rows.next(), None);
    }

    #[test]
    fn the_innermost_level_wins_even_if_it_is_invalid() {
        let (mut job, mut group) = (Job::default(), TaskGroup::default());
        assert!(!overlap(&job, &group).is_set());
        job.meta.insert(OVERLAP_META.to_owned(), "true".to_owned());
        assert_eq!(overlap(&job, &group).value(), Some(true));
        group.meta.insert(OVERLAP_META.to_owned(), "yes".to_owned());
        let entry = overlap(&job, &group);
        assert_eq!(entry.value(), None);
        let message = "invalid meta `stead_update_overlap`: expected `true` or `false`";
        assert_eq!(entry.error().as_deref(), Some(message));
    }
}
