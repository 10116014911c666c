//! The root key rotation loop.
//!
//! All pending work is derived from the state, and each step is a single command, so a new leader
//! resumes where the previous one stopped.

use stead_model::Nanos;
use stead_model::root_key::Rotation;
use stead_state::Operation;
use stead_state::command::RekeyedVariable;
use stead_sys::tasks::CancellationToken;
use tokio::sync::mpsc;

use super::{Step, next_step, variables_to_rekey};
use crate::error::ServerError;
use crate::leader::event_loop::{sleep_until, to_steady};
use crate::{Server, now};

/// Approximate number of bytes re-encrypted per command. Bounds the delay for other writes.
const REKEY_BATCH_BYTES: usize = 256 * 1024;
/// Delay after a failed step.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(60);

pub(crate) async fn run(server: Server, mut hints: mpsc::Receiver<()>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let interval = server.inner.config.rotate_every;
        let deadline = match next_step(&server.state(), interval, now()) {
            Step::Sleep(until) => until,
            step => match perform(&server, step).await {
                Ok(()) => continue,
                Err(error) => {
                    tracing::warn!(%error, "root key rotation failed");
                    Some(now().plus(RETRY_INTERVAL))
                }
            },
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: the next iteration reads the latest state.
            hint = hints.recv() => if hint.is_none() { return },
            () = sleep_until(deadline.map(to_steady)) => {}
            () = stead_sys::cluster_clock::jumped() => {}
        }
    }
}

async fn perform(server: &Server, step: Step) -> Result<(), ServerError> {
    let intent = match step {
        Step::CreateFirst => return server.active_root_key().await.map(drop),
        Step::Prepublish(at) => {
            return server.rotate_root_key(Rotation::Prepublish(at)).await.map(drop);
        }
        Step::Activate(id) => Operation::ActivateRootKey(id),
        Step::Rekey => Operation::SealAgain(rekey_batch(server).await?),
        Step::Sleep(_) => return Ok(()),
    };
    server.propose(intent).await.map(drop)
}

/// Re-encrypts a batch of variables with the active key. A variable that cannot be decrypted does
/// not block the others.
async fn rekey_batch(server: &Server) -> Result<Vec<RekeyedVariable>, ServerError> {
    let active = server.active_root_key().await?;
    let state = server.state();
    let (mut done, mut bytes, mut failed) = (Vec::new(), 0, None);
    for variable in variables_to_rekey(&state) {
        let key = &variable.metadata.key;
        let decrypted = server.open_variable(&state, variable);
        let keyring = &server.inner.config.keyring;
        let sealed = decrypted.and_then(|decrypted| {
            keyring.seal(&active, key, &decrypted.items).map_err(ServerError::Keyring)
        });
        match sealed {
            Ok(sealed) => {
                bytes += sealed.data.len();
                let modify_index = variable.metadata.modify_index;
                done.push(RekeyedVariable { key: key.clone(), modify_index, sealed });
            }
            Err(error) => failed = Some(error),
        }
        if bytes > REKEY_BATCH_BYTES {
            break;
        }
    }
    match failed {
        Some(error) if done.is_empty() => Err(error),
        _ => Ok(done),
    }
}
