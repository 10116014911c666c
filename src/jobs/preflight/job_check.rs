//! Provides the preflight checks to `stead job check` and `stead import`.
//! Pure: no I/O, clock or randomness.

use stead_client::restrictions::Restrictions;
use stead_migrate::check::{Preflight, Setting};
use stead_model::{Job, Node, Task, TaskGroup, glob};

use super::requirements::{self, AgentSetting};

const SETTINGS: [(AgentSetting, Setting); 4] = [
    (AgentSetting::ConsulApi, Setting::ConsulApi),
    (AgentSetting::ConsulDns, Setting::ConsulDns),
    (AgentSetting::DockerApi, Setting::DockerApi),
    (AgentSetting::VaultAddress, Setting::Vault),
];

/// The checks that an agent runs at submission.
#[derive(Debug, Clone, Copy)]
pub struct AgentPreflight;

impl Preflight for AgentPreflight {
    fn start_errors(&self, task: &Task) -> Vec<String> {
        super::start_errors(task)
    }

    fn warnings(&self, job: &Job) -> Vec<String> {
        let mut warnings = super::check(job, None).warnings;
        for group in &job.task_groups {
            for task in &group.tasks {
                let closed = stead_client::closed_ports::warning(job, group, task);
                warnings.extend(closed.map(|text| format!("task {:?}: {text}", task.name)));
            }
        }
        warnings
    }

    fn settings(&self, job: &Job, group: &TaskGroup, task: &Task) -> Vec<Setting> {
        let needed = requirements::of_task(job, group, task);
        let used =
            SETTINGS.into_iter().filter(|(own, _)| needed.iter().any(|it| it.setting == *own));
        used.map(|(_, setting)| setting).collect()
    }

    fn is_on(&self, setting: &Setting, node: &Node) -> bool {
        let limits = Restrictions::of(node);
        match setting {
            Setting::KillTimeout(needed) => limits.is_some_and(|it| it.max_kill_timeout >= *needed),
            Setting::TemplateFunction(name) => limits.is_some_and(|it| {
                !it.denied_functions.iter().any(|pattern| glob::matches(pattern, name))
            }),
            _ => SETTINGS.iter().any(|(own, other)| other == setting && own.is_on(node)),
        }
    }
}
