//! The `backup restore` command, for one volume or one job.

use std::net::IpAddr;
use std::path::PathBuf;

use jiff::tz::TimeZone;
use serde_json::json;
use stead_api_client::v1;
use stead_backup::request::{Options, Request};
use stead_model::Timestamp;
use stead_plan::counts::CountedPlan;
use stead_sys::clock;
use stead_view::{RestoreRequest, RestoredVolume};

use super::secrets::AccessFlags;
use super::{NANOS_PER_SEC, list, operation, point_in_time, time_and_age};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row};
use crate::output_format::OutputFormat;
use crate::request::decode;

/// Restore a file, a volume or a job, or rebuild a lost server
///
/// By default, the newest backup that has the data replaces it in place. The command shows its
/// plan and asks for confirmation. The jobs that use the data are stopped and started again, and
/// the replaced data goes to the trash. If files are damaged, the command restores the others,
/// names the damaged ones, and exits with 2.
///
/// With -all, run it as root on a new host. It needs only the target and the recovery key.
///
/// Examples:
///
///   stead backup restore -job wiki -time 2026-03-01
///
///   stead backup restore -volume wiki-data -beside
///
///   stead backup restore -volume wiki-data -path pages/home.md
///
///   stead backup restore -all /mnt/usb/stead
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[command(group(clap::ArgGroup::new("subject").args(["volume", "job", "all"]).required(true)))]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct Args {
    /// With -all: directory, S3 URL or SFTP URL of the repository
    #[arg(value_name = "target", conflicts_with_all = ["volume", "job"])]
    pub target: Option<String>,
    /// Volume or dump to restore, as `backup status` names it
    #[arg(long, value_name = "NAME")]
    volume: Option<String>,
    /// Job to restore, with its definition and its volumes
    #[arg(long, value_name = "ID")]
    job: Option<String>,
    /// Rebuild a lost server on this host: jobs, secrets, certificates and data
    #[arg(long, requires = "target")]
    pub all: bool,
    #[command(flatten)]
    pub selection: Selection,
    /// With -volume: the only file or directory to restore, relative to the volume
    #[arg(long, value_name = "PATH", conflicts_with_all = ["job", "all"],
        value_parser = clap::builder::NonEmptyStringValueParser::new())]
    path: Option<String>,
    /// Bring back only the files that are missing, and leave all others as they are
    #[arg(long, conflicts_with_all = ["all", "beside", "dump", "old_access"])]
    missing: bool,
    /// Name of the node that receives a copy, or the data of a purged node [default: the node that
    /// has the data now]
    #[arg(long, value_name = "NAME", conflicts_with = "all")]
    to: Option<String>,
    /// Restore although the disk that held the data is not mounted, or was replaced
    #[arg(long)]
    pub without_disk: bool,
    /// With -job: restore only its databases, by loading their dumps into emptied volumes. The job
    /// keeps its images, so this also changes the major version of a database
    #[arg(long, conflicts_with_all = ["volume", "all", "beside", "to"])]
    dump: bool,
    /// With -job: also restore its domains, public ports and logins, instead of keeping today's
    #[arg(long, conflicts_with_all = ["volume", "all", "beside", "dump"])]
    old_access: bool,
    /// Restore into new volumes next to the originals, and change no job
    #[arg(long, conflicts_with = "all")]
    beside: bool,
    /// Delete the replaced data at once, instead of keeping it in the trash
    #[arg(long, conflicts_with = "all")]
    no_trash: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    pub yes: bool,
    /// Return without waiting for the result
    #[arg(long, conflicts_with_all = ["all", "dry_run"])]
    detach: bool,
    /// With -all: restore although this host already has data
    #[arg(long, conflicts_with_all = ["volume", "job"])]
    pub force: bool,
    /// With -all: file with the recovery key, or - for stdin [default: the value of
    /// `STEAD_BACKUP_KEY`, else a prompt]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["volume", "job"])]
    pub key_file: Option<PathBuf>,
    #[command(flatten)]
    pub access: AccessFlags,
    #[command(flatten)]
    pub server: ServerFlags,
    #[command(flatten)]
    pub format: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct ServerFlags {
    /// With -all: restore only this node, and join the running server at this address
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["volume", "job"])]
    pub join: Option<String>,
    /// With -join: token from `stead operator join-token`, if the node's certificate has expired or
    /// the cluster has a new CA
    #[arg(long, value_name = "TOKEN", requires = "join", allow_hyphen_values = true)]
    pub join_token: Option<String>,
    /// With -all: confirm that all servers of the backup are lost, and make this host the only one
    #[arg(long, conflicts_with_all = ["volume", "job", "join"])]
    pub new_cluster: bool,
    /// With -all: address at which other agents reach this host [default: the configured one, else
    /// an address in its subnet]
    #[arg(long, value_name = "IP", conflicts_with_all = ["volume", "job"])]
    pub bind: Option<IpAddr>,
    /// With -all: use this host's /etc/stead instead of the backup's
    #[arg(long, conflicts_with_all = ["volume", "job"])]
    pub keep_config: bool,
    /// With -all: leave volumes and directories that already have data as they are
    #[arg(long, conflicts_with_all = ["volume", "job"])]
    pub keep_data: bool,
    /// With -all: test the rebuild while the original runs. Turns off backups, alerts, the heartbeat
    /// and the autoscaler on this host
    #[arg(long, conflicts_with_all = ["volume", "job", "join"])]
    pub drill: bool,
}

// The flags that select a backup.
#[derive(Debug, clap::Args)]
pub struct Selection {
    /// ID of the backup, or a prefix [default: the newest]
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Use the newest backup up to this time: a date, a local or RFC 3339 time, or an age such as
    /// 36h or 7d
    #[arg(long, value_name = "TIME", conflicts_with = "backup", value_parser = parse_time)]
    pub time: Option<Timestamp>,
    /// Name of the node that had the data, if the backup has several
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Name of the backup target to read [default: the first]
    #[arg(long = "target", value_name = "NAME")]
    pub target_name: Option<String>,
}

impl Selection {
    pub(super) fn request(&self, connection: &Connection) -> Request {
        let subject = RestoreRequest {
            namespace: connection.namespace().unwrap_or_default(),
            node: self.node.clone().unwrap_or_default(),
            backup_id: self.backup.clone().unwrap_or_default(),
            time: self.time.map_or(0, |time| (time.0 / NANOS_PER_SEC).max(1)),
            ..RestoreRequest::default()
        };
        let mut options = Options::default();
        options.target = self.target_name.clone().unwrap_or_default();
        Request { subject, options }
    }
}

pub(crate) fn parse_time(text: &str) -> Result<Timestamp, String> {
    point_in_time::parse(text, clock::unix_nanos(), &TimeZone::system())
}

pub(crate) async fn run(args: &Args, connection: &Connection) -> Outcome {
    if args.access != AccessFlags::default() {
        return Err(Failure::new("The target's credentials apply only to -all")
            .hint("omit them; the cluster has those of `stead backup init`"));
    }
    let client = connection.client();
    let mut request = args.selection.request(connection);
    let Request { subject, options } = &mut request;
    let text = |flag: &Option<String>| flag.clone().unwrap_or_default();
    (subject.volume, subject.job) = (text(&args.volume), text(&args.job));
    (subject.beside, subject.dry_run) = (args.beside, true);
    (options.path, options.to) = (text(&args.path), text(&args.to));
    (options.without_disk, options.load_dump) = (args.without_disk, args.dump);
    (options.old_access, options.only_missing) = (args.old_access, args.missing);
    let must_confirm = !(args.yes || args.beside || args.dry_run);
    if must_confirm {
        let plan = send(&client, &request, args.no_trash).await?;
        output::note(format!("{}\n", describe(&plan, args.missing)));
        let question = if args.missing {
            "Bring back the missing files? (y/N)"
        } else {
            "Replace the current data with that of this backup? (y/N)"
        };
        if !output::confirm(question)? {
            return Err(Failure::new("Nothing was restored"));
        }
        // A backup that completes in the meantime must not change the confirmed plan.
        (request.subject.backup_id, request.subject.time) = (plan.plan.backup_id, 0);
    } else if request.options != Options::default() && !args.dry_run {
        // Fails if the leader would ignore an option.
        send(&client, &request, args.no_trash).await?;
    }
    request.subject.dry_run = args.dry_run;
    let plan = send(&client, &request, args.no_trash).await?;
    if !args.format.is_given() && !must_confirm {
        output::line(describe(&plan, args.missing));
    }
    finish(&client, plan, args.detach, &args.format).await
}

/// Waits for the restore that `plan` has started, if any, and prints its result.
pub(crate) async fn finish(
    client: &Client,
    mut plan: CountedPlan,
    detach: bool,
    format: &OutputFormat,
) -> Outcome {
    if let Some(started) = plan.plan.operation.as_mut().filter(|_| !detach) {
        *started = operation::wait(client, &started.id).await?;
    }
    match (format.render(&json!(plan))?, &plan.plan.operation) {
        (Some(text), _) => output::line(text),
        (None, Some(operation)) => operation::print_summary(operation),
        (None, None) => {}
    }
    plan.plan.operation.as_ref().map_or(Ok(0), operation::result)
}

pub(crate) async fn send(
    client: &Client,
    request: &Request,
    no_trash: bool,
) -> Result<CountedPlan, Failure> {
    let query = Vec::from_iter(no_trash.then_some(("no_trash", "true")));
    let plan =
        client.call(v1::restore().query(&query).body(&request).json(), "Error restoring").await?;
    if request.options != Options::default() && plan["Options"] != json!(request.options) {
        return Err(Failure::new(
            "The leader does not support -dump, -missing, -old-access, -path, -to, -target or -without-disk",
        )
        .hint("upgrade the servers"));
    }
    decode(plan)
}

fn describe(counted: &CountedPlan, only_missing: bool) -> String {
    let plan = &counted.plan;
    let mut rows =
        vec![("Backup", plan.backup_id.clone()), ("Time", time_and_age(plan.backup_time))];
    if !plan.job.is_empty() {
        rows.push(("Job Definition", plan.job.clone()));
    }
    rows.push(("Restarted Jobs", format::or_none(&plan.stop_jobs.join(", "))));
    let line = |(index, volume): (usize, &RestoredVolume)| {
        let destination = match volume.new_name.as_str() {
            "" if only_missing => "adds the missing files",
            "" => "replaces the current data",
            name => name,
        };
        row([
            &volume.name,
            &volume.node_name,
            &format::bytes(volume.size_bytes),
            &counted.files_of(index),
            destination,
        ])
    };
    let header = ["Name", "Node", "Size", "Files", "Destination"];
    let volumes = list::with_header(&header, plan.volumes.iter().enumerate().map(line));
    list::with_sections(
        list::after_warnings(&plan.warnings, &output::pairs(&rows)),
        [("Data", volumes)],
    )
}
