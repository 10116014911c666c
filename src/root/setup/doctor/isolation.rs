//! Lists the projects of this node that are open to other projects without their owner's choice.

use std::collections::BTreeSet;

use stead_client::journal;
use stead_config::Config;
use stead_model::isolation::{CLOSE_HINT, is_undecided};

use super::checks::{Finding, warning};

pub(super) fn finding(config: &Config) -> Option<Finding> {
    let recovered = journal::inspect(&config.client.as_ref()?.node.state_dir.join("client.db"))?;
    let rows = recovered.allocs.values().map(|(row, _)| row).filter(|row| !row.ended);
    let jobs = rows.filter_map(|row| row.alloc.job.as_deref()).filter(|job| is_undecided(job));
    let names: BTreeSet<String> = jobs.map(|job| format!("`{}`", job.id)).collect();
    let names = Vec::from_iter(names).join(", ");
    let found = format!("other containers can reach the unpublished ports of the projects {names}");
    (!names.is_empty()).then(|| warning("isolation", found, CLOSE_HINT))
}
