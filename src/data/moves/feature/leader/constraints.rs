//! Rewrites the constraints that name a job's node, such as that of a Compose project.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::volume_claim::VolumeClaim;
use stead_model::{Constraint, Job, Node, project};
use stead_state::State;

/// The values of one attribute that identifies a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Substitution {
    attribute: String,
    from: String,
    to: String,
}

/// Returns the substitutions that turn constraints for `source` into those for `target`.
pub(crate) fn substitutions(source: &Node, target: &Node) -> Vec<Substitution> {
    let values = |node: &Node| {
        let hostname = node.attributes.get("unique.hostname").cloned().unwrap_or_default();
        [node.id.to_string(), node.name.clone(), hostname]
    };
    let attributes = ["${node.unique.id}", "${node.unique.name}", "${attr.unique.hostname}"];
    let pairs = attributes.into_iter().zip(values(source).into_iter().zip(values(target)));
    let all = pairs.map(|(name, (from, to))| Substitution { attribute: name.to_owned(), from, to });
    all.collect()
}

fn is_equality(constraint: &Constraint) -> bool {
    matches!(constraint.operator.as_str(), "" | "=" | "==" | "is")
}

fn find<'a>(constraint: &Constraint, all: &'a [Substitution]) -> Option<&'a Substitution> {
    all.iter().find(|it| {
        is_equality(constraint) && it.attribute == constraint.left && it.from == constraint.right
    })
}

/// Returns whether a constraint of `job` names `node`.
pub(crate) fn names(job: &Job, node: &Node) -> bool {
    let of_groups = job.task_groups.iter().flat_map(|group| {
        group.constraints.iter().chain(group.tasks.iter().flat_map(|task| &task.constraints))
    });
    let own = substitutions(node, node);
    job.constraints.iter().chain(of_groups).any(|constraint| find(constraint, &own).is_some())
}

/// Returns the rewritten job, or `None` if it needs no change.
pub(crate) fn rewrite(job: &Job, all: &[Substitution]) -> Option<Job> {
    let mut new = job.clone();
    let of_groups = new.task_groups.iter_mut().flat_map(|group| {
        let of_tasks = group.tasks.iter_mut().flat_map(|task| &mut task.constraints);
        group.constraints.iter_mut().chain(of_tasks)
    });
    for constraint in new.constraints.iter_mut().chain(of_groups) {
        if let Some(found) = find(constraint, all) {
            constraint.right.clone_from(&found.to);
        }
    }
    (new != *job).then_some(new)
}

/// Keeps an `older` version of a job from requiring a node that its data has left. `claims` are
/// those that bind the job. A project stays on its node even without any.
pub(crate) fn follow_data(state: &State, claims: &[VolumeClaim], older: &mut Job) {
    let Some(current) = state.job(&older.key()) else { return };
    let holders = |group: Option<&str>| -> Vec<Substitution> {
        let has_data = |node: &Node| {
            if project::is_project(current) {
                return names(current, node);
            }
            claims
                .iter()
                .any(|it| it.node_id == node.id && group.is_none_or(|name| it.group == name))
        };
        state.nodes().filter(|node| has_data(node)).flat_map(|it| substitutions(it, it)).collect()
    };
    carry_over(&current.constraints, &mut older.constraints, &holders(None));
    for group in &mut older.task_groups {
        let Some(now) = current.group(&group.name) else { continue };
        let own = holders(Some(group.name.as_str()));
        carry_over(&now.constraints, &mut group.constraints, &own);
        for task in &mut group.tasks {
            if let Some(now) = now.task(&task.name) {
                carry_over(&now.constraints, &mut task.constraints, &own);
            }
        }
    }
}

/// Gives each `older` constraint that names none of the `holders` the `current` value that does.
fn carry_over(current: &[Constraint], older: &mut [Constraint], holders: &[Substitution]) {
    for old in older.iter_mut().filter(|it| is_equality(it) && find(it, holders).is_none()) {
        let new = current.iter().find(|it| it.left == old.left && find(it, holders).is_some());
        if let Some(new) = new {
            old.right.clone_from(&new.right);
        }
    }
}
