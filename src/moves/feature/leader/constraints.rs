//! Rewrites the constraints that name a job's node, such as that of a Compose project.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::{Constraint, Job, Node};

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

fn find<'a>(constraint: &Constraint, all: &'a [Substitution]) -> Option<&'a Substitution> {
    let is_equality = matches!(constraint.operator.as_str(), "" | "=" | "==" | "is");
    all.iter()
        .find(|it| is_equality && it.attribute == constraint.left && it.from == constraint.right)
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
