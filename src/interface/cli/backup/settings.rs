//! `backup init`, `configure`, `key` and `disable`.

use std::path::PathBuf;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::escape::ShellWord;
use stead_view::{BackupConfig, BackupConfigRequest, BackupConfigured};

use super::secrets::{self, AccessFlags};
use super::target::{self, TargetFlag};
use super::{operation, time_and_age};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::output_format::OutputFormat;
use crate::request::decode;

const READ_CONTEXT: &str = "Error reading the backup settings";
const RULE: &str = "==============================================================================";

/// Set up nightly backups, and print the recovery key
///
/// A backup holds the cluster state, and the configuration and volumes of every node. It is
/// encrypted, and has restic's format. The first backup starts at once. Run the command again to
/// change the target or its credentials, or with -name to add a second target.
///
/// Examples:
///
///   stead backup init /mnt/usb/stead
///
///   stead backup init -credentials-file s3.env s3:https://s3.example.com/bucket/stead
///
///   stead backup init -ssh-key id_ed25519 sftp://user@box.example.com:23/stead
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[expect(clippy::doc_markdown, rustdoc::bare_urls, reason = "the examples are shown as help")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct InitArgs {
    /// Directory, S3 URL or SFTP URL of the repository
    #[arg(value_name = "target")]
    target: String,
    /// Name of a further target, which also receives each backup and has its own retention
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Never delete or overwrite a file on the target, for credentials that cannot
    #[arg(long)]
    append_only: bool,
    /// File with the recovery key of an existing repository, or - for stdin [default: the value of
    /// `STEAD_BACKUP_KEY`, else the current or a new key]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Leave the first backup to the schedule
    #[arg(long)]
    no_backup: bool,
    /// Return without waiting for the first backup
    #[arg(long, conflicts_with = "no_backup")]
    detach: bool,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    format: OutputFormat,
}

/// Change the schedules, the retention or the limits of backups
///
/// Settings without a flag keep their values; the defaults are those of `backup init`. Without any
/// flag, prints the settings.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigureArgs {
    #[command(flatten)]
    target: TargetFlag,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    format: OutputFormat,
}

/// Turn backups off, and delete the recovery key from the cluster
///
/// The repository is not changed. `stead backup init -key-file` resumes its use. With -target,
/// backups to the other targets continue.
#[derive(Debug, clap::Args)]
pub(crate) struct DisableArgs {
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    target: TargetFlag,
}

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
struct Settings {
    /// Cron expression of backups, or `off` [default: `15 4 * * *`]
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Cron expression of checks, or `off` [default: `45 5 * * sun`]
    #[arg(long, value_name = "CRON")]
    check_schedule: Option<String>,
    /// Cron expression of prunes, or `off` [default: `15 5 * * sun`]
    #[arg(long, value_name = "CRON")]
    prune_schedule: Option<String>,
    /// Time zone of the schedules, such as Europe/Berlin [default: the leader's]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Number of newest backups to keep [default: 3]
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Number of days of which the last backup is kept [default: 7]
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Number of weeks of which the last backup is kept [default: 4]
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Number of months of which the last backup is kept [default: 6]
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Percentage of the data that a scheduled check downloads and verifies [default: 5]
    #[arg(long, value_name = "N")]
    check_percent: Option<u32>,
    /// Memory limit of the backup process, in MiB [default: 1024]
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
}

impl From<Settings> for BackupConfigRequest {
    fn from(settings: Settings) -> Self {
        Self {
            schedule: settings.schedule,
            check_schedule: settings.check_schedule,
            prune_schedule: settings.prune_schedule,
            time_zone: settings.time_zone,
            keep_last: settings.keep_last,
            keep_daily: settings.keep_daily,
            keep_weekly: settings.keep_weekly,
            keep_monthly: settings.keep_monthly,
            check_percent: settings.check_percent,
            memory_mb: settings.memory,
            ..Self::default()
        }
    }
}

pub(super) async fn init(args: InitArgs, connection: &Connection) -> Outcome {
    let key = secrets::given_key(args.key_file.as_deref())?;
    let target =
        secrets::target(&args.target, &args.access).await?.with_append_only(args.append_only);
    let request = BackupConfigRequest {
        target: Some(json!(target)),
        key,
        skip_first_backup: args.no_backup,
        ..args.settings.into()
    };
    connection.warn_if_unencrypted("the recovery key");
    let client = connection.client();
    if args.append_only {
        target::list(&client, "").await?;
    }
    let flag = TargetFlag { name: args.name };
    let call = v1::set_backup_config().query(&flag.query(&client).await?).body(&request).json();
    let response = client.call(call, "Error setting up backups").await?;
    let configured: BackupConfigured = decode(response.clone())?;
    let credentials = target.directory().is_none().then(|| args.access.arguments());
    // The key comes before the wait, which may be long or interrupted.
    output::line(match args.format.render(&response)? {
        Some(text) => text,
        None => {
            format!("{}\n\n{}", describe(&configured), recovery_sheet(&configured, credentials))
        }
    });
    print_warnings(&configured);
    if args.append_only {
        output::note(format!(
            "Scheduled prunes skip this target. To free space, run `stead backup prune -now -target \
             {}` with a -credentials-file or -ssh-key that can delete.",
            flag.name.as_deref().unwrap_or("main")
        ));
    }
    if args.detach || configured.operation_id.is_empty() {
        return Ok(0);
    }
    output::note("Running the first backup. It continues if you press Ctrl+C.");
    let first = operation::wait(&client, &configured.operation_id).await?;
    if !args.format.is_given() {
        operation::print_summary(&first);
    }
    operation::result(&first)
}

pub(super) async fn configure(args: ConfigureArgs, client: &Client) -> Outcome {
    let query = args.target.query(client).await?;
    if args.settings == Settings::default() {
        let config = client.call(v1::backup_config().query(&query).json(), READ_CONTEXT).await?;
        return args.format.print(config, |config: BackupConfig| output::pairs(&rows(&config)));
    }
    let request = json!(BackupConfigRequest::from(args.settings));
    let call = v1::set_backup_config().query(&query).body(&request).json();
    let response = client.call(call, "Error changing the backup settings").await?;
    print_warnings(&decode(response.clone())?);
    args.format.print(response, |configured: BackupConfigured| describe(&configured))
}

pub(super) async fn key(target: &TargetFlag, connection: &Connection) -> Outcome {
    connection.warn_if_unencrypted("the recovery key");
    let context = "Error reading the recovery key";
    let client = connection.client();
    let key = client.call(v1::backup_key().query(&target.query(&client).await?), context).await?;
    output::line(key.key);
    Ok(0)
}

pub(super) async fn disable(args: &DisableArgs, client: &Client) -> Outcome {
    let query = args.target.query(client).await?;
    let scope = args.target.name.as_ref().map(|it| format!(" for target {it}")).unwrap_or_default();
    let config = client.call(v1::backup_config().query(&query), READ_CONTEXT).await?;
    let (unless, flag) = match &args.target.name {
        Some(name) => (" unless another target shares it", format!(" -target {name}")),
        None => ("", String::new()),
    };
    let prompt = format!(
        "The backups in {} can only be restored with the recovery key, which the cluster \
         deletes{unless}. `stead backup key{flag}` prints it.\nTurn backups off{scope}? (y/N)",
        config.target
    );
    if !args.yes && !output::confirm(&prompt)? {
        return Err(Failure::new("Backups stay on"));
    }
    client.call(v1::remove_backup_target().query(&query), "Error turning backups off").await?;
    output::line(format!("Turned backups off{scope}. The existing ones stay in {}", config.target));
    Ok(0)
}

fn print_warnings(configured: &BackupConfigured) {
    for warning in &configured.warnings {
        output::note(format!("warning: {warning}"));
    }
}

fn rows(config: &BackupConfig) -> Vec<(&'static str, String)> {
    vec![
        ("Target", config.target.clone()),
        ("Schedule", config.schedule.clone()),
        (
            "Check Schedule",
            format!("{} ({}% of the data)", config.check_schedule, config.check_percent),
        ),
        ("Prune Schedule", config.prune_schedule.clone()),
        ("Time Zone", config.time_zone.clone()),
        ("Retention", config.retention()),
        ("Memory Limit", format!("{} MiB", config.memory_mb)),
    ]
}

fn describe(configured: &BackupConfigured) -> String {
    let mut rows = rows(&configured.config);
    rows.push(("Next Backup", time_and_age(configured.next_run)));
    output::pairs(&rows)
}

/// Returns the text to keep for a restore. `credentials` are the flags of a target that has any.
fn recovery_sheet(configured: &BackupConfigured, credentials: Option<String>) -> String {
    let (key, target) = (&configured.key, ShellWord(&configured.config.target));
    let reminder = match credentials {
        Some(_) => "\nKeep the target's credentials with them.",
        None => "",
    };
    let flags = credentials.unwrap_or_default();
    format!(
        "{RULE}\nRECOVERY KEY\n\n    {key}\n\n\
         After the loss of a server, this command rebuilds it on a new host:\n\n    \
         stead backup restore -all {flags}{target}\n\n\
         Save the key and the command now, away from this server, for example in a\n\
         password manager. Without the key, the backups cannot be restored.{reminder}\n{RULE}"
    )
}
