//! The `volume create` and `volume register` commands.

use std::time::Duration;

use serde_json::json;
use stead_api_client::{Call, Route, v1};
use stead_jobspec::{MISSING_VOLUME_TYPE, Source, VolumeSpec, VolumeType};
use stead_model::csi::Volume;
use stead_model::host_volume::{HostVolume, VolumeState};
use stead_sys::clock;

use super::Kind;
use super::errors::explain;
use super::resolve::{self, Prefix, VolumeRef};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{format, input, output};

/// Time that a node has to list a volume that it has created.
const READY_TIMEOUT: Duration = Duration::from_mins(1);

/// Create a volume with its plugin, or update it
///
/// To grow a volume, raise its capacity in the specification and repeat the command, for a host
/// volume with -id.
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    spec: SpecArgs,
    /// Return without waiting until a host volume is ready
    #[arg(long)]
    detach: bool,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

/// Register existing storage as a volume, or update it
///
/// A host volume needs `node_id` and `host_path` in its specification, and a CSI volume
/// `external_id`.
#[derive(Debug, clap::Args)]
pub(crate) struct RegisterArgs {
    #[command(flatten)]
    spec: SpecArgs,
}

#[derive(Debug, clap::Args)]
struct SpecArgs {
    /// Volume specification in HCL or JSON; `-` reads stdin
    #[arg(value_name = "input")]
    file: String,
    /// Host volume to update, given by ID, short ID or name
    #[arg(long)]
    id: Option<String>,
}

pub(super) async fn create(args: CreateArgs, connection: &Connection) -> Outcome {
    const CONTEXT: &str = "Error creating volume";
    let (client, spec) = prepare(&args.spec, connection).await?;
    if spec.kind == VolumeType::Csi {
        let created = put_csi(&client, &spec, v1::create_csi_volume, CONTEXT).await?;
        for Volume { external_id, id, .. } in created {
            output::line(format!("Created external volume {external_id} with ID {id}"));
        }
        return Ok(0);
    }
    if !text(&spec, "HostPath").is_empty() && text(&spec, "ID").is_empty() {
        output::note(
            "warning: `host_path` is ignored, and the new volume is empty; hint: offer an existing \
            directory with `stead volume register`",
        );
    }
    let volume = put_host(&client, &spec, v1::create_host_volume(), CONTEXT).await?;
    let created = format!("Created host volume {} with ID {}", volume.name, volume.id);
    if args.detach || volume.state == VolumeState::Ready {
        output::line(created);
        return Ok(0);
    }
    let progress = |text: String| {
        output::line(format!("==> {}: {text}", format::time(clock::unix_nanos())));
    };
    output::line(format!("==> {created}"));
    progress(format!("Monitoring volume \"{}\"...", format::id(&volume.id, args.verbose)));
    let ready = tokio::time::timeout(READY_TIMEOUT, wait_until_ready(&client, &volume)).await;
    ready.map_err(|_| {
        let node = volume.node_id.short();
        Failure::new(format!("Volume \"{}\" was created, but is not ready", volume.name))
            .hint(format!("its node has not listed it; see `stead node status {node}`"))
    })??;
    progress(format!("Volume \"{}\" ready", volume.name));
    Ok(0)
}

pub(super) async fn register(args: RegisterArgs, connection: &Connection) -> Outcome {
    const CONTEXT: &str = "Error registering volume";
    let (client, spec) = prepare(&args.spec, connection).await?;
    if spec.kind == VolumeType::Csi {
        put_csi(&client, &spec, v1::register_csi_volume, CONTEXT).await?;
        output::line(format!("Volume \"{}\" registered", text(&spec, "ID")));
    } else {
        let volume = put_host(&client, &spec, v1::register_host_volume(), CONTEXT).await?;
        output::line(format!("Registered host volume {} with ID {}", volume.name, volume.id));
    }
    Ok(0)
}

fn text<'a>(spec: &'a VolumeSpec, field: &str) -> &'a str {
    spec.volume[field].as_str().unwrap_or_default()
}

/// Reads the specification and applies `-id`. Returns a client for the volume's namespace: as in
/// Nomad, the one in the file wins over the flag.
async fn prepare(
    args: &SpecArgs,
    connection: &Connection,
) -> Result<(Client, VolumeSpec), Failure> {
    let mut spec = read(&args.file)?;
    if spec.volume["Secrets"].as_object().is_some_and(|secrets| !secrets.is_empty()) {
        connection.warn_if_unencrypted("the volume's secret");
    }
    let client = match text(&spec, "Namespace") {
        "" => connection.client(),
        namespace => connection.in_namespace(namespace).client(),
    };
    let node = text(&spec, "NodeID");
    if !node.is_empty() && uuid::Uuid::try_parse(node).is_err() {
        let node = crate::resolve::node(&client, node).await?;
        spec.volume["NodeID"] = node.id.into();
    }
    if let Some(word) = &args.id {
        if spec.kind == VolumeType::Csi {
            return Err(Failure::new("-id can only be used with a host volume")
                .hint("a CSI volume is identified by `id` in its specification"));
        }
        let existing = resolve::volume(&client, Some(Kind::Host), word, Prefix::ShortId).await?;
        spec.volume["ID"] = existing.id.into();
    }
    Ok((client, spec))
}

fn read(path: &str) -> Result<VolumeSpec, Failure> {
    let bytes = input::bytes(path)
        .map_err(|error| Failure::with_context(&format!("Error reading {path}"), &error))?;
    let source = Source::new(if path == "-" { "<stdin>" } else { path }, bytes);
    let spec = stead_jobspec::parse_volume(&source).map_err(|error| {
        if error.diagnostics.first().is_some_and(|first| first.summary == MISSING_VOLUME_TYPE) {
            // Nomad's text.
            return Failure::new("Error unknown volume type: ")
                .hint(format!("add `type = \"host\"` or `type = \"csi\"` to {}", source.name));
        }
        let diagnostics = stead_jobspec::format_error(&error);
        Failure::new(format!("Error parsing {}:\n{}", source.name, diagnostics.trim_end()))
    })?;
    // Without the source lines, which may hold secrets.
    for warning in &spec.warnings {
        output::note(format!("warning: {warning}"));
    }
    Ok(spec)
}

async fn put_csi(
    client: &Client,
    spec: &VolumeSpec,
    route: Route<v1::WrittenCsiVolumes>,
    context: &str,
) -> Result<Vec<Volume>, Failure> {
    if text(spec, "ID").is_empty() {
        return Err(Failure::new(format!("{context}: `id` is empty")));
    }
    let call = route(text(spec, "ID")).body(&json!({ "Volumes": [spec.volume] }));
    let response = client.call(call, context).await.map_err(explain)?;
    print_warnings(&response.warnings);
    Ok(response.volumes)
}

async fn put_host(
    client: &Client,
    spec: &VolumeSpec,
    call: Call<v1::WrittenVolume>,
    context: &str,
) -> Result<HostVolume, Failure> {
    let call = call.body(&json!({ "Volume": spec.volume }));
    let response = client.call(call, context).await.map_err(explain)?;
    print_warnings(&response.warnings);
    Ok(response.volume)
}

fn print_warnings(warnings: &str) {
    if !warnings.is_empty() {
        output::note(format!("Volume Warnings:\n{warnings}\n"));
    }
}

async fn wait_until_ready(client: &Client, created: &HostVolume) -> Result<(), Failure> {
    let (volume, mut index) = (VolumeRef::from(&created.stub()), 0);
    loop {
        let current =
            client.watch(volume.at(v1::host_volume), &mut index, "Error querying volume").await?;
        if current.state == VolumeState::Ready {
            return Ok(());
        }
    }
}
