//! Opens the files of a container that does not run. It is prepared as for a start, so a copy sees
//! the same image and volumes, and waits for the same backups, restores and disks.

use std::time::Duration;

use stead_driver::{ExecSession, Operation};
use stead_model::Allocation;
use stead_model::container::{self, Hold};
use stead_sys::error::chain;

use super::handle::TaskRunnerHandle;
use super::kept_layer;
use super::prepare::{PrepareError, TaskRef, prepare};
use crate::context::ClientContext;
use crate::error::ClientError;
use crate::volume::access::StartPermit;

const PREPARE_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) async fn open(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    runner: &TaskRunnerHandle,
    operation: &Operation,
) -> Result<(ExecSession, StartPermit), ClientError> {
    let is_removed = Hold::of(&runner.snapshot.borrow().state) == Some(Hold::Removed);
    if is_removed || alloc.is_terminal() || !container::keeps_containers(alloc) {
        return Err(ClientError::NotRunning);
    }
    let prepared = Box::pin(async {
        let sandbox = runner.credentials.ready(drop).await?;
        let mut ready =
            prepare(client, alloc, task, &sandbox, runner.renderer.as_ref(), drop).await?;
        ready.admit(client, TaskRef::find(alloc, task)?, drop).await;
        kept_layer::keep(&ready.context.dirs.state, ready.image.as_ref())?;
        Ok::<_, PrepareError>(ready)
    });
    let failed = |text| ClientError::File { text, missing: false };
    let ready = tokio::time::timeout(PREPARE_TIMEOUT, prepared).await;
    let ready = ready
        .map_err(|_| failed("the container's data is missing, or in use by a backup".into()))?;
    let ready = ready.map_err(|error| failed(chain(&error)))?;
    let driver = client.drivers.get(&ready.driver).map_err(ClientError::Driver)?;
    let session = driver.open_files(ready.plan, ready.context, operation).await;
    Ok((session.map_err(ClientError::Driver)?, ready.permit))
}
