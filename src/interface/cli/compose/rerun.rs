//! Runs the one-shots of an unchanged project again. A request in the job would add a version at
//! each `up`, and so evict the versions that a revert needs.

use futures::StreamExt as _;
use stead_compose::project::Condition;
use stead_model::container::{Action, Container};

use super::launch::Submitted;
use super::order;
use crate::exit::Failure;
use crate::output;

/// Returns `false` if the node has refused a start, as it does without `alloc-lifecycle`. The
/// caller reports the results of the runs.
pub(super) async fn one_shots(up: &Submitted<'_>) -> Result<bool, Failure> {
    let targets = up.plan.targets();
    if !targets.values().any(|target| target.is_left_to_caller) {
        return Ok(true);
    }
    // A one-shot may need any other service.
    crate::job::sleep::wake_for(&up.client, &up.job, &up.before).await?;
    let remover = up.remover();
    let stack = remover.stack(Some(up.project.clone())).await?;
    let is_due = |it: &&Container| {
        !it.is_leaving && targets.get(&it.service).is_some_and(|it| it.is_left_to_caller)
    };
    let (due, mut skipped): (Vec<_>, Vec<&String>) =
        (stack.containers.iter().filter(is_due).collect(), Vec::new());
    for wave in order::waves(&stack, &due) {
        let run = async |container: &Container| {
            let mut needed = stack.dependencies(&container.service);
            needed.retain(|it| targets.get(&it.service).is_some_and(|target| target.is_selected));
            if needed.iter().any(|it| it.required && skipped.contains(&&it.service)) {
                return Ok(false);
            }
            // As on the node, a service without a check is healthy while it runs.
            let is_unchecked = |name: &str| {
                stack.containers.iter().all(|it| it.service != name || it.health.is_none())
            };
            needed.retain(|it| it.condition != Condition::Healthy || !is_unchecked(&it.service));
            if let Err(failure) = order::wait_for_all(&stack, &needed).await {
                output::note(failure.text);
                return Ok(false);
            }
            remover.control(container, Action::Start).await.map(|()| true)
        };
        let runs = futures::stream::iter(&wave).map(|it| run(it));
        let results: Vec<Result<bool, Failure>> =
            runs.buffered(up.files.parallel()).collect().await;
        for (&container, result) in wave.iter().zip(results) {
            let Ok(has_started) = result else { return Ok(false) };
            skipped.extend((!has_started).then_some(&container.service));
        }
    }
    Ok(true)
}
