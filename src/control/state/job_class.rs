//! An index of the jobs that use a feature, so that the feature's loops visit no others.
//!
//! It is derived from the jobs, and never stored.

use std::sync::Arc;

use imbl::OrdMap;
use stead_model::{Job, JobKey, project, sleep, standby};

use super::tables::State;

/// A kind of job that can be listed without a scan of all jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobClass {
    /// Belongs to a Compose project.
    Project,
    /// Has a `service` block.
    WithServices,
    /// Sleeps when it is idle.
    WithSleep,
    /// Requests a standby copy.
    WithStandby,
}

impl JobClass {
    const ALL: [Self; 4] = [Self::Project, Self::WithServices, Self::WithSleep, Self::WithStandby];

    fn contains(self, job: &Job) -> bool {
        match self {
            Self::Project => project::is_project(job),
            Self::WithServices => {
                job.task_groups.iter().any(|group| group.all_services().next().is_some())
            }
            Self::WithSleep => sleep::Settings::of(job).is_some(),
            Self::WithStandby => standby::Settings::of(job).is_some(),
        }
    }
}

/// The current versions of the jobs of each class.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct JobsByClass([OrdMap<JobKey, Arc<Job>>; JobClass::ALL.len()]);

impl JobsByClass {
    /// Records the current version of a job, or its removal.
    pub(crate) fn set(&mut self, key: &JobKey, job: Option<&Arc<Job>>) {
        for class in JobClass::ALL {
            let members = &mut self.0[class as usize];
            if let Some(job) = job.filter(|job| class.contains(job)) {
                members.insert(key.clone(), Arc::clone(job));
            } else if members.contains_key(key) {
                // The removal of a missing key would copy shared nodes too.
                members.remove(key);
            }
        }
    }
}

impl State {
    /// Returns the jobs of a class, including stopped ones, sorted by namespace and ID.
    pub fn jobs_of_class(&self, class: JobClass) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs_by_class.0[class as usize].values()
    }
}

#[cfg(test)]
mod tests {
    use stead_model::{JobType, Service, Task, TaskGroup};

    use super::*;
    use crate::{RowKey, Table};

    fn plain() -> Job {
        let (namespace, id) = ("default".to_owned(), "app".to_owned());
        Job { namespace, id, kind: JobType::Service, ..Job::default() }
    }

    fn member(class: JobClass) -> Job {
        let with = |key: &str, value: &str| Job {
            meta: [(key.to_owned(), value.to_owned())].into(),
            ..plain()
        };
        match class {
            JobClass::Project => with(project::PROJECT_META, "app"),
            JobClass::WithSleep => with(sleep::AFTER_META, "15m"),
            JobClass::WithStandby => with(standby::STANDBY_META, "true"),
            JobClass::WithServices => {
                let tasks = vec![Task { services: vec![Service::default()], ..Task::default() }];
                Job {
                    task_groups: vec![TaskGroup { tasks, ..TaskGroup::default() }].into(),
                    ..plain()
                }
            }
        }
    }

    fn used(state: &State) -> Vec<JobClass> {
        JobClass::ALL.into_iter().filter(|it| state.jobs_of_class(*it).next().is_some()).collect()
    }

    #[test]
    fn a_job_is_listed_only_in_the_classes_of_its_current_version() {
        let mut state = State::new();
        for class in JobClass::ALL {
            state.insert_job(member(class));
            let stopped = state.insert_job(Job { stop: true, ..member(class) });
            assert_eq!(used(&state), [class]);
            assert!(state.jobs_of_class(class).eq([&stopped]));
        }
        state.remove_job(&plain().key());
        assert!(used(&state).is_empty());
    }

    #[test]
    fn the_index_is_rebuilt_from_stored_rows() {
        for class in JobClass::ALL {
            let (mut state, mut loaded) = (State::new(), State::new());
            let row = RowKey::Job(state.insert_job(member(class)).key());
            let (text, _) = state.row_text(&row).unwrap();
            loaded.restore_row(Table::Jobs, &row.text(), &text).unwrap();
            assert_eq!(used(&loaded), [class]);
        }
    }
}
