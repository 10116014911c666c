//! Runs a template's `change_script` inside its task.

use stead_driver::{ExecEvent, ExecRequest, TaskHandle};
use stead_model::task::ChangeScript;
use stead_sys::error;

use crate::task::event::TaskEventKind;

/// Runs the script to completion and returns the task event for its success or failure. Output is
/// discarded.
pub(super) async fn run(
    task: &TaskHandle,
    script: &ChangeScript,
) -> Result<TaskEventKind, TaskEventKind> {
    let ChangeScript { command, args, timeout, .. } = script;
    let words = args.join(" ");
    let failed = |message: String| TaskEventKind::Source { source: "Task hook failed", message };
    let request = ExecRequest {
        command: std::iter::once(command).chain(args).cloned().collect(),
        ..ExecRequest::default()
    };
    let exit_code = async {
        let mut session = task.exec(&request).await?;
        // Keep stdin open: some shells exit on EOF.
        while let Some(event) = session.output.next().await {
            if let ExecEvent::Exited(code) = event {
                return Ok(code);
            }
        }
        Ok(-1)
    };
    match tokio::time::timeout(timeout.to_std(), exit_code).await {
        Ok(Ok(0)) => {
            let message = format!(
                "Template successfully ran script {command} with arguments: [{words}]. Exit code: 0"
            );
            Ok(TaskEventKind::Source { source: "Task hook message", message })
        }
        Ok(Ok(code)) => Err(failed(format!(
            "Template ran script {command} with arguments [{words}] on change but it exited with code: {code}"
        ))),
        Ok(Err(error)) => {
            let error: stead_driver::DriverError = error;
            Err(failed(format!(
                "Template failed to run script {command} with arguments [{words}] on change: {}",
                error::chain(&error)
            )))
        }
        Err(_) => Err(failed(format!(
            "Template ran script {command} with arguments [{words}] on change but it timed \
             out after {} s",
            timeout.to_std().as_secs_f64()
        ))),
    }
}
