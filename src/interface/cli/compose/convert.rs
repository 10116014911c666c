//! The `compose convert` command.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use stead_compose::convert::{Conversion, Domain, PublicPort};
use stead_compose::deploy::{self, Exposure};
use stead_sys::escape::ShellWord;

use super::api::failure;
use super::deployed;
use super::project::{self, ProjectArgs};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{format, output};

/// Time for an agent to return the running project. The command also works without an agent.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Write the project as a job file
///
/// Needs no agent, and overwrites no file unless -force is given. Values from .env, env files and
/// secrets are not in the job. They are written to files that only you can read, with the commands
/// that store them as variables. If the project runs, the job keeps its domains, public ports and
/// node.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job file to write, or `-` to print only the job [default: PROJECT.nomad.hcl]
    #[arg(long, short, value_name = "FILE")]
    output: Option<String>,
    /// Serve a service on HTTPS under a host name; repeatable
    #[arg(long, value_name = "SERVICE[:PORT]=HOST")]
    domain: Vec<Domain>,
    /// Open a published port, or a range, to the internet; repeatable
    #[arg(long, value_name = "[SERVICE:]PORT")]
    public: Vec<PublicPort>,
    /// Full ID of the node that must run the job; needed in a cluster with several nodes
    #[arg(long, value_name = "ID")]
    node: Option<uuid::Uuid>,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

/// A file to write.
struct File {
    path: String,
    text: String,
    is_secret: bool,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let loaded = args.project.after(outer).with_stored_values(connection).await.load_for(&[])?;
    if loaded.has_errors() {
        return Err(project::rejected(&loaded.diagnostics));
    }
    project::report(&loaded.diagnostics);
    let (client, job) = (connection.client(), project::job_of(&loaded.project.name, connection));
    let last = deploy::remembered(&client, &job.namespace, &job.id);
    let last = tokio::time::timeout(AGENT_TIMEOUT, last).await.ok().and_then(Result::ok).flatten();
    let is_running = last.is_some();
    let mut options = last.unwrap_or_default();
    let exposure = Exposure { domains: args.domain, public: args.public, ..Exposure::default() };
    exposure.apply(&loaded.project, &mut options).map_err(failure)?;
    options.directory = Some(loaded.project.directory.clone());
    options.namespace = connection.namespace().filter(|name| name != "*");
    options.node = args.node.map(|id| id.to_string()).or(options.node);
    match deployed::exposure_flags(&options) {
        Some(flags) if is_running => {
            output::note(format!("Converting the running project with {flags}"));
        }
        Some(_) => {}
        None => output::note("hint: the job has no domain; `-domain SERVICE=HOST` adds one"),
    }
    let converted = stead_compose::convert(&loaded.project, &options);
    let conversion = converted.map_err(|diagnostics| project::rejected(&diagnostics))?;
    project::report(&conversion.diagnostics);
    let path = args.output.unwrap_or_else(|| format!("{}.nomad.hcl", conversion.job_id));
    if path == "-" {
        output::document(conversion.text.trim_end());
        for variable in conversion.variables.keys() {
            output::note(format!("The job needs the variable {variable}, which was not written"));
        }
        return Ok(0);
    }
    let files = files(&conversion, &path, options.namespace.as_deref());
    let is_taken = |file: &&File| !args.force && Path::new(&file.path).symlink_metadata().is_ok();
    if let Some(file) = files.iter().find(is_taken) {
        return Err(Failure::new(format!("{} already exists; nothing was written", file.path))
            .hint("pass -force to overwrite it, or -output with another name"));
    }
    for file in &files {
        write(file, args.force).map_err(|error| {
            Failure::with_context(&format!("failed to write {}", file.path), &error)
        })?;
        output::line(format!(
            "Wrote {}{}",
            file.path,
            if file.is_secret { " (secret)" } else { "" }
        ));
    }
    output::line("\nRun the job with:");
    for file in files.iter().filter(|file| file.is_secret) {
        let path = ShellWord(&file.path);
        output::line(format!("  stead var put -force -out none @{path} && rm {path}"));
    }
    output::line(format!("  stead job run {}", ShellWord(&path)));
    Ok(0)
}

/// Returns the job file at `path`, and a specification for each variable beside it.
fn files(conversion: &Conversion, path: &str, namespace: Option<&str>) -> Vec<File> {
    let stem = path.trim_end_matches(".hcl").trim_end_matches(".nomad");
    let prefix = stead_compose::convert::variable_prefix(&conversion.job_id);
    let mut files =
        vec![File { path: path.to_owned(), text: conversion.text.clone(), is_secret: false }];
    for (variable, items) in &conversion.variables {
        let name = variable.strip_prefix(&prefix).unwrap_or(variable).replace('/', ".");
        let spec =
            json!({ "Namespace": namespace.unwrap_or_default(), "Path": variable, "Items": items });
        let text = format::json(&spec) + "\n";
        files.push(File { path: format!("{stem}.{name}.nv.json"), text, is_secret: true });
    }
    files
}

fn write(file: &File, overwrites: bool) -> std::io::Result<()> {
    // An existing file would keep its mode, and a symlink would be followed.
    if overwrites
        && let Err(error) = std::fs::remove_file(&file.path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    let mode = if file.is_secret { 0o600 } else { 0o666 };
    let mut opened = OpenOptions::new().write(true).create_new(true).mode(mode).open(&file.path)?;
    opened.write_all(file.text.as_bytes())
}
