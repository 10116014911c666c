//! Formats dynamic host volumes, with the usage that their nodes measure.

use std::time::Duration;

use futures::StreamExt as _;
use stead_api_client::v1;
use stead_model::host_volume::{HostVolume, HostVolumeStub, VolumeState, VolumeUsage};
use stead_sys::sort::Order as _;
use tokio::time::{Instant, timeout_at};

use super::resolve::VolumeRef;
use crate::client::Client;
use crate::format::{self, or_none};
use crate::output::{self, pairs, row, table};

/// Time for all measurements of one command. A volume that takes longer has an unknown usage.
const USAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent measurements.
const MAX_MEASUREMENTS: usize = 8;

/// Measures the volumes that are ready.
async fn measure(client: &Client, volumes: &[HostVolumeStub]) -> Vec<Option<VolumeUsage>> {
    let deadline = Instant::now() + USAGE_TIMEOUT;
    let all: Vec<_> = volumes.iter().map(|stub| measure_one(client, stub, deadline)).collect();
    futures::stream::iter(all).buffered(MAX_MEASUREMENTS).collect().await
}

async fn measure_one(
    client: &Client,
    stub: &HostVolumeStub,
    deadline: Instant,
) -> Option<VolumeUsage> {
    if stub.state != VolumeState::Ready || Instant::now() >= deadline {
        return None;
    }
    timeout_at(deadline, client.find(VolumeRef::from(stub).at(v1::volume_usage))).await.ok()?
}

/// Whether the usage is worth showing. Without data or a limit, the output is exactly Nomad's.
fn is_shown(usage: Option<&VolumeUsage>) -> bool {
    usage.is_none_or(|usage| usage.files > 0 || usage.limit_bytes > 0 || usage.partial)
}

/// Formats the used space and the limit.
fn usage_cells(usage: Option<&VolumeUsage>) -> [String; 2] {
    let Some(usage) = usage else { return ["<unknown>", "<unknown>"].map(str::to_owned) };
    let bound = if usage.partial { "at least " } else { "" };
    let used = format!("{bound}{}", format::bytes(usage.used_bytes));
    match usage.used_bytes.saturating_mul(100).checked_div(usage.limit_bytes) {
        Some(percent) => [format!("{used} ({percent}%)"), format::bytes(usage.limit_bytes)],
        None => [used, or_none("")],
    }
}

pub(super) async fn print_list(client: &Client, mut volumes: Vec<HostVolumeStub>, verbose: bool) {
    output::line("Dynamic Host Volumes");
    if volumes.is_empty() {
        return output::note("No dynamic host volumes");
    }
    volumes.order_by(|a, b| a.id.cmp(&b.id));
    output::line(list_table(&volumes, &measure(client, &volumes).await, verbose));
}

fn list_table(volumes: &[HostVolumeStub], usages: &[Option<VolumeUsage>], verbose: bool) -> String {
    let has_usage = usages.iter().any(|usage| is_shown(usage.as_ref()));
    let mut header = row(["ID", "Name", "Namespace", "Plugin ID", "Node ID", "Node Pool", "State"]);
    if has_usage {
        header.extend(row(["Used", "Limit"]));
    }
    let mut rows = vec![header];
    for (volume, usage) in volumes.iter().zip(usages) {
        let mut cells = row([
            &format::id(&volume.id, verbose),
            &volume.name,
            &volume.namespace,
            &or_none(&volume.plugin_id),
            &format::id(volume.node_id.as_str(), verbose),
            &volume.node_pool,
            volume.state.as_str(),
        ]);
        if has_usage {
            cells.extend(usage_cells(usage.as_ref()));
        }
        rows.push(cells);
    }
    table(&rows)
}

/// Returns the summary of a volume, and the sections that `-short` omits.
pub(super) async fn detail(client: &Client, volume: &HostVolume) -> (String, Vec<String>) {
    let mut rows = vec![
        ("ID", volume.id.clone()),
        ("Name", volume.name.clone()),
        ("Namespace", volume.namespace.clone()),
        ("Plugin ID", or_none(&volume.plugin_id)),
        ("Node ID", volume.node_id.to_string()),
        ("Node Pool", volume.node_pool.clone()),
        ("Capacity", format::bytes(volume.capacity_bytes.unsigned_abs())),
        ("State", volume.state.as_str().to_owned()),
        ("Host Path", volume.host_path.clone()),
    ];
    let usage = measure(client, &[volume.stub()]).await.pop().flatten();
    if is_shown(usage.as_ref()) {
        rows.extend(["Used", "Limit"].into_iter().zip(usage_cells(usage.as_ref())));
        rows.extend(usage.map(|usage| ("Available", format::bytes(usage.available_bytes))));
    }
    let mut modes = vec![row(["Access Mode", "Attachment Mode"])];
    let capabilities = volume.requested_capabilities.iter();
    modes.extend(capabilities.map(|one| row([&one.access_mode, &one.attachment_mode])));
    (pairs(&rows), vec![format!("Capabilities\n{}", table(&modes))])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_columns_appear_with_data_a_limit_or_a_failed_measurement() {
        let volumes = [HostVolumeStub { name: "a".into(), ..HostVolumeStub::default() }];
        let list = |usage| list_table(&volumes, &[usage], false);
        let empty = VolumeUsage { used_bytes: 4096, ..VolumeUsage::default() };
        assert!(list(Some(empty)).ends_with("pending"));
        assert!(list(Some(VolumeUsage { files: 1, ..empty })).ends_with("4.0 KiB  <none>"));
        let limited = VolumeUsage { limit_bytes: 16_384, partial: true, ..empty };
        assert!(list(Some(limited)).ends_with("at least 4.0 KiB (25%)  16 KiB"));
        assert!(list(None).ends_with("<unknown>  <unknown>"));
    }
}
