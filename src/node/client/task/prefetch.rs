//! Pulls the image of a task whose predecessor still runs.

use std::time::Duration;

use serde_json::Value;
use stead_image::Image;
use stead_model::{Allocation, Task, host_image};

use super::event::TaskEventKind;
use super::handle::{TaskCommand, TaskRunnerHandle};
use super::prepare::{self, PrepareError};
use crate::context::ClientContext;

/// Time allowed for the templates that the image name or credentials come from. They may depend on
/// a prestart task, which has not run.
const RENDER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the image of `task`, if it has one.
///
/// Fails only with an error that the real start would also have.
pub(crate) async fn prefetch(
    client: &ClientContext,
    alloc: &Allocation,
    task: &Task,
    runner: &TaskRunnerHandle,
) -> Result<Option<Image>, PrepareError> {
    let Some(config) = task.config.as_ref().filter(|config| config.contains_key("image")) else {
        return Ok(None);
    };
    // The artifacts, which may include the image's archive, are downloaded when the task starts.
    if host_image::is_in_task_dir(task) || task.is_built_in() {
        return Ok(None);
    }
    // With a full mailbox, only a progress event is lost.
    let emit = |event| drop(runner.commands.try_send(TaskCommand::Emit(event)));
    let sandbox = runner.credentials.ready(emit).await?;
    let has_variable = |value: &Value| value.to_string().contains("${");
    let needs_templates = task.templates.iter().any(|template| template.envvars)
        && ["image", "auth"].iter().filter_map(|key| config.get(*key)).any(has_variable);
    let templates = runner.renderer.as_ref().filter(|_| needs_templates);
    if let Some(templates) = templates
        && !matches!(tokio::time::timeout(RENDER_TIMEOUT, templates.render()).await, Ok(Ok(_)))
    {
        let message = "Not pulling the image in advance: its templates cannot be rendered yet";
        emit(TaskEventKind::Driver(message.to_owned()));
        return Ok(None);
    }
    match prepare::pull(client, alloc, &task.name, &sandbox, templates, emit).await {
        Ok(image) => Ok(image),
        Err(
            error @ (PrepareError::Image(_)
            | PrepareError::PullTimeout { .. }
            | PrepareError::Reference { .. }
            | PrepareError::Platform { .. }
            | PrepareError::NoStore(_)),
        ) => Err(error),
        // Variables from the network and from templates are still missing.
        Err(error @ PrepareError::Driver(_)) if !config.values().any(has_variable) => Err(error),
        Err(_) => Ok(None),
    }
}
