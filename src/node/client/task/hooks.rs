//! Runs the [`Hooks`] of a project's container.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use stead_driver::{ExecEvent, ExecOptions, ExecRequest, StoredHandle, TaskHandle};
use stead_model::Allocation;
use stead_model::allocation::TaskPhase;
use stead_model::container::Record;
use stead_model::container::hooks::{Command, Hooks, Word};
use stead_sys::error;

use super::event::TaskEventKind;
use super::handle::TaskSnapshot;
use super::image;
use super::prepare::{PrepareError, PreparedTask, TaskRef};
use crate::context::ClientContext;
use crate::workload::runner::CredentialsHandle;

/// Time after which a hook is killed.
const TIMEOUT: Duration = Duration::from_hours(1);

pub(super) fn of(alloc: &Allocation, task: &str) -> Hooks {
    TaskRef::find(alloc, task).ok().and_then(|found| Hooks::of(found.task)).unwrap_or_default()
}

/// Returns the arguments and variables of a hook, with their secrets.
async fn resolve(credentials: &CredentialsHandle, hook: &Command) -> ExecRequest {
    let (mut command, mut env) = (Vec::new(), BTreeMap::new());
    for word in &hook.args {
        command.push(text(credentials, word).await);
    }
    for (name, word) in &hook.env {
        env.insert(name.clone(), text(credentials, word).await);
    }
    ExecRequest { command, env, ..ExecRequest::default() }
}

async fn text(credentials: &CredentialsHandle, word: &Word) -> String {
    match word {
        Word::Literal(text) => text.clone(),
        Word::Secret { secret } => {
            credentials.fill(vec![format!("${{secret.{secret}}}")]).await.concat()
        }
    }
}

/// Runs `hooks` in a container, up to the first failure. Dropping the future kills the hook.
pub(super) async fn exec_all(
    handle: &TaskHandle,
    credentials: &CredentialsHandle,
    hooks: &[Command],
) -> Result<(), String> {
    for hook in hooks {
        let ran = tokio::time::timeout(TIMEOUT, exec(handle, credentials, hook)).await;
        let ran = ran.unwrap_or_else(|_| Err("did not finish in an hour".to_owned()));
        ran.map_err(|cause| format!("{} hook {cause}", handle.stored().task))?;
    }
    Ok(())
}

/// The error has neither the arguments nor the output, which may hold secrets.
async fn exec(
    handle: &TaskHandle,
    credentials: &CredentialsHandle,
    hook: &Command,
) -> Result<(), String> {
    let request = resolve(credentials, hook).await;
    let Command { user, work_dir, privileged, .. } = hook.clone();
    let options = ExecOptions { user, work_dir, privileged, ..ExecOptions::default() };
    let mut session = handle.exec_with(&request, &options).await.map_err(|cause| match cause {
        stead_driver::DriverError::Exec { reason, .. } => {
            format!("exited with status 127: {reason}")
        }
        other => format!("failed to start: {}", error::chain(&other)),
    })?;
    // An error means that the hook has already exited.
    drop(session.input.close().await);
    loop {
        match session.output.next().await {
            Some(ExecEvent::Stdout(_) | ExecEvent::Stderr(_)) => {}
            Some(ExecEvent::Exited(0)) => return Ok(()),
            Some(ExecEvent::Exited(code)) => return Err(format!("exited with status {code}")),
            None => return Err("was interrupted".to_owned()),
        }
    }
}

/// A `pre_start` hook has the task's cgroup and logs, but its own state directory and layer.
fn state_dir(client: &ClientContext, alloc: &Allocation, task: &str) -> PathBuf {
    client.task_state_dir(alloc.id.as_str(), &format!("{task}@pre_start"))
}

/// Removes the container of an interrupted `pre_start` hook. The task must have no process.
pub(super) async fn remove_leftover(client: &ClientContext, alloc: &Allocation, task: &str) {
    let state = state_dir(client, alloc, task);
    let Some(driver) = client.drivers.any("docker").ok().filter(|_| state.exists()) else { return };
    let stored = StoredHandle {
        driver: "docker".to_owned(),
        alloc_id: alloc.id.to_string(),
        task: task.to_owned(),
        state,
        cgroup_parent: client.settings.cgroup_parent.clone(),
    };
    super::background::clean_up(driver.recover(stored).await).await;
}

/// Runs the `pre_start` hooks in the first replica. The others wait for that one.
pub(super) async fn pre_start(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    prepared: &PreparedTask,
    credentials: &CredentialsHandle,
    emit: impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    let (alloc, name) = (task_ref.alloc, &task_ref.task.name);
    if alloc.index() != Some(0) {
        return wait_for_first_replica(client, alloc, name).await;
    }
    let driver = client.drivers.get(&prepared.driver)?;
    for (position, hook) in of(alloc, name).pre_start.into_iter().enumerate() {
        emit(TaskEventKind::Driver(format!("Running pre_start[{position}]")));
        let (mut plan, mut context) = (prepared.plan.clone(), prepared.context.clone());
        let ExecRequest { command, env, .. } = resolve(credentials, &hook).await;
        plan.set_command(command, hook.work_dir);
        let mut own_image = None;
        if let Some((wanted, reference)) = plan.image.as_mut().zip(hook.image) {
            (wanted.reference, wanted.auth, context.user) = (reference, None, None);
            own_image = image::of_plan(client, task_ref, &plan, &context.dirs.task, &emit).await?;
        }
        context.image = own_image.as_ref().map(image::root).or(context.image);
        context.user = hook.user.or(context.user);
        context.env.extend(env);
        context.dirs.state = state_dir(client, alloc, name);
        let failed = |cause: String| {
            PrepareError::Secret(format!("service {name:?} pre_start[{position}] {cause}"))
        };
        let started = crate::undeclared_ports::start_task(client, &driver, plan, context).await;
        let handle =
            started.map_err(|cause| failed(format!("failed: {}", error::chain(&cause))))?;
        let exit = tokio::time::timeout(TIMEOUT, handle.wait()).await;
        handle.destroy().await?;
        let exit = exit.map_err(|_| failed("did not finish in an hour".to_owned()))?;
        if exit.exit_code != 0 || exit.err.is_some() {
            return Err(failed(format!("exited with code {}", exit.exit_code)));
        }
    }
    Ok(())
}

async fn wait_for_first_replica(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
) -> Result<(), PrepareError> {
    let first = client.disks.allocs().values().find_map(|runner| {
        let other = &runner.snapshot.borrow().alloc;
        let is_first = (other.job_key(), other.version()) == (alloc.job_key(), alloc.version())
            && other.index() == Some(0)
            && !other.is_terminal();
        runner.tasks.get(task).filter(|_| is_first).map(|task| task.snapshot.clone())
    });
    let Some(mut first) = first else { return Ok(()) };
    let is_due = |task: &TaskSnapshot| Record::of(&task.state).needs_pre_start;
    let found = first.wait_for(|task| !is_due(task) || task.state.state == TaskPhase::Dead).await;
    if found.is_ok_and(|task| is_due(&task) && task.state.failed) {
        let text = format!("service {task:?} pre_start has not succeeded in the first replica");
        return Err(PrepareError::Secret(text));
    }
    Ok(())
}
