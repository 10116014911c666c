//! Decides which allocations of a job should exist, and on which nodes:
//! `(Input, seed, now) → Outcome`.
//!
//! ```text
//! Evaluation + Job + its Allocations + its Deployment + Nodes
//!    │ reconcile   compare actual with desired → place, stop, update, migrate, reschedule, ignore
//!    │ feasible    filter the nodes that can run the group, once per computed class
//!    │ rank        score them: bin packing, spread, affinity, anti-affinity, penalties
//!    │ assign      pick concrete ports, cores and devices
//!    ▼
//! Outcome: a fully specified Plan, placement failures with reasons, follow-up evaluations
//! ```
//!
//! The scheduler never scans all allocations in the cluster. Node usage is passed in already summed
//! ([`Lookup::usage`]), so the cost of an evaluation depends on its own job. The seed and the time
//! are arguments: the same input gives the same plan, including IDs. The `invariants` module lists
//! the properties of every plan.
//!
//! The server's workers are the only callers of [`schedule`].
//!
//! Pure: no I/O, clock or randomness.

#![warn(clippy::wildcard_enum_match_arm)]

#[doc(hidden)]
pub mod absence;
pub mod assign;
pub mod canary_data;
pub mod constraint;
mod csi;
pub mod device;
pub mod distinct;
pub mod feasible;
mod fixed_address;
pub mod generic;
#[doc(hidden)]
pub mod hold;
pub mod inplace;
pub mod input;
pub mod invariants;
pub mod limits;
pub mod outcome;
pub mod placer;
pub mod preempt;
pub mod rank;
pub mod reconcile;
pub mod release;
mod replace;
pub mod reschedule;
pub mod rng;
pub mod spread;
pub mod system;
mod system_deployment;
mod unmatched;
pub mod version;
pub mod volume_claims;

pub use input::{Algorithm, Config, Input, Lookup, NodeSet, Preemption};
pub use outcome::Outcome;
use stead_model::job::JobType;
use stead_model::{DeploymentId, Timestamp};

/// Computes the plan for `input.eval`. The input must have passed [`limits::check`].
pub fn schedule(input: &Input<'_>, seed: u64, now: Timestamp) -> Outcome {
    let (without_deployment, cancellation) = hold::end_deployment(input).unzip();
    let input = without_deployment.as_ref().unwrap_or(input);
    let mut outcome = match input.kind() {
        JobType::Service | JobType::Batch => generic::schedule(input, seed, now),
        JobType::System | JobType::Sysbatch => system::schedule(input, seed, now),
    };
    outcome.plan.deployment_updates.extend(cancellation.flatten());
    // Nomad deletes deployments with their job. Its CLI monitors the deployment that an evaluation
    // names, and fails if that deployment is cancelled.
    if let Some(old) = &input.deployment
        && old.id == outcome.deployment_id
        && input.job.as_ref().is_none_or(|job| job.create_index != old.job_create_index)
    {
        outcome.deployment_id = DeploymentId::default();
    }
    unmatched::explain(&input.nodes, &mut outcome);
    outcome
}
