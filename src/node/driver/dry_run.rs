//! Examines a task as its start would, without creating anything. Blocks on the file system.

use std::path::PathBuf;

use crate::plan::{Plan, PlanKind};
use crate::shim::spawn;
use crate::{Driver, Kind, TaskContext, container, qemu};

/// A file that a task needs and that does not exist yet.
#[derive(Debug)]
#[non_exhaustive]
pub struct AbsentFile {
    /// The host paths at which it would be found.
    pub candidates: Vec<PathBuf>,
    /// Whether it must be executable.
    pub is_program: bool,
    /// The error if nothing creates it.
    pub error: String,
}

impl Driver {
    /// Fails if the task cannot start. Otherwise returns the files that must appear before it does.
    /// The user and the program of an image are examined only if `context` has the image.
    pub fn dry_run(&self, plan: &Plan, context: &TaskContext) -> Result<Vec<AbsentFile>, String> {
        let user = context.user.as_deref().unwrap_or_default();
        self.check_user(user).map_err(|error| error.to_string())?;
        match &plan.work {
            PlanKind::Mock(_) => Ok(Vec::new()),
            PlanKind::Container(plan) => {
                self.check_host_access(plan, context).map_err(|error| error.to_string())?;
                self.shared.confine(&mut plan.clone())?;
                if self.kind == Kind::Java {
                    return container::java::examine(plan, context);
                }
                container::dry_run::examine(plan, context)
            }
            PlanKind::Process(plan) => {
                spawn::host_identity(context)?;
                if let Some(machine) = &plan.machine {
                    return qemu::examine(plan, machine, context, &self.shared.plugins.qemu);
                }
                let error = match spawn::find_program(&plan.command, context) {
                    Ok(path) if spawn::is_executable(&path) => return Ok(Vec::new()),
                    Ok(path) => format!("`{}` is not an executable file", path.display()),
                    Err(error) => error,
                };
                let dirs = [&context.dirs.local, &context.dirs.task];
                let candidates = dirs.map(|dir| dir.join(&plan.command)).into();
                Ok(vec![AbsentFile { candidates, is_program: true, error }])
            }
        }
    }
}

impl Plan {
    /// Returns the warnings of a dry run, which do not prevent the start. Blocks.
    pub fn warnings(&self, context: &TaskContext) -> Vec<String> {
        let PlanKind::Container(plan) = &self.work else { return Vec::new() };
        container::dry_run::unwritable_volumes(plan, context)
    }
}
