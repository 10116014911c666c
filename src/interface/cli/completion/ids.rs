//! Completes the IDs of apps, volumes, plugins and backups, which the agent has to list.

use std::time::Duration;

use clap::{ArgMatches, Command, FromArgMatches as _};
use stead_api_client::v1;
use stead_view::{BackupItem, BackupStatus};

use crate::client::Client;
use crate::connection::Connection;
use crate::volume::{Kind, resolve};
use crate::{format, plugin};

/// Time for which a key press waits for the agent.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Stands for the word at the cursor. No real argument contains a NUL.
const CURSOR: &str = "\0";

/// The objects that an argument names.
#[derive(Debug, PartialEq, Eq)]
enum Subject {
    Apps,
    Volumes(Vec<Kind>),
    Plugins,
    Backups,
    BackedUpVolumes,
    BackedUpJobs,
}

/// Returns the completions of `current`, which follows `before` (program name first). Any error
/// gives none.
pub(super) fn candidates(
    program: Command,
    before: &[String],
    current: &str,
) -> Vec<(String, String)> {
    let Some((subject, connection)) = subject(program, before) else { return Vec::new() };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    stead_remote::never_prompt();
    let listed = runtime.block_on(async {
        tokio::time::timeout(TIMEOUT, list(&connection.client(), subject)).await
    });
    // The shell inserts a candidate without quotes, and other users choose the names.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.[]".contains(c);
    let mut found = listed.unwrap_or_default();
    found.retain(|(value, _)| value.starts_with(current) && value.chars().all(is_plain));
    found.sort();
    found.dedup();
    found
}

fn subject(program: Command, before: &[String]) -> Option<(Subject, Connection)> {
    let args = before.iter().map(String::as_str).chain([CURSOR]);
    let matches = program.ignore_errors(true).try_get_matches_from(args).ok()?;
    let (group, mut leaf) = matches.subcommand()?;
    let mut name = group;
    while let Some(inner) = leaf.subcommand() {
        (name, leaf) = inner;
    }
    let subject = match (group, name) {
        ("app", "install" | "add" | "refresh" | "remove") => return None,
        ("app" | "project" | "history" | "undo", _) if is_at_cursor(leaf, "name") => Subject::Apps,
        ("volume" | "plugin", _) if is_at_cursor(leaf, "plugin") => Subject::Plugins,
        ("volume", "create" | "register") if is_at_cursor(leaf, "id") => {
            Subject::Volumes(vec![Kind::Host])
        }
        ("volume", "status" | "delete") if is_at_cursor(leaf, "volume") => {
            let kind = leaf.try_get_one::<Kind>("kind").ok().flatten();
            Subject::Volumes(kind.map_or_else(|| vec![Kind::Host, Kind::Csi], |kind| vec![*kind]))
        }
        ("volume", _) if is_at_cursor(leaf, "volume") => Subject::Volumes(vec![Kind::Csi]),
        ("backup", _) if is_at_cursor(leaf, "backup") => Subject::Backups,
        ("backup", _) if is_at_cursor(leaf, "volume") => Subject::BackedUpVolumes,
        ("backup", _) if is_at_cursor(leaf, "job") => Subject::BackedUpJobs,
        _ => return None,
    };
    Some((subject, Connection::from_arg_matches(leaf).ok()?))
}

fn is_at_cursor(matches: &ArgMatches, id: &str) -> bool {
    matches.try_get_one::<String>(id).ok().flatten().is_some_and(|value| value == CURSOR)
}

async fn list(client: &Client, subject: Subject) -> Vec<(String, String)> {
    match subject {
        Subject::Apps => {
            let all = client.find(stead_compose::calls::projects()).await.unwrap_or_default();
            all.into_iter().map(|app| (app.name, "App".to_owned())).collect()
        }
        Subject::Volumes(kinds) => volumes(client, kinds).await,
        Subject::Plugins => {
            let plugins = plugin::list(client).await.unwrap_or_default().into_iter();
            plugins.map(|plugin| (plugin.id, "CSI plugin".to_owned())).collect()
        }
        Subject::Backups => {
            let all = client.find(v1::backups()).await.unwrap_or_default();
            let time = |seconds: i64| format::time(seconds.saturating_mul(1_000_000_000));
            all.into_iter().map(|backup| (backup.id, time(backup.time))).collect()
        }
        Subject::BackedUpVolumes => {
            backed_up(client).await.into_iter().map(|item| (item.name, item.kind)).collect()
        }
        Subject::BackedUpJobs => {
            let jobs = backed_up(client).await.into_iter().flat_map(|item| item.jobs);
            jobs.map(|job| (job, "Job".to_owned())).collect()
        }
    }
}

/// Returns the volumes and dumps of the newest backup.
async fn backed_up(client: &Client) -> Vec<BackupItem> {
    let status: BackupStatus = client.find(v1::backup_status().read_as()).await.unwrap_or_default();
    status.items.into_iter().filter(|item| item.is_data() && item.is_saved()).collect()
}

async fn volumes(client: &Client, kinds: Vec<Kind>) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for kind in kinds {
        for volume in resolve::list(client, kind).await.unwrap_or_default() {
            if kind == Kind::Host {
                found.push((volume.name, "Host volume".to_owned()));
                found.push((volume.id, "Host volume ID".to_owned()));
            } else {
                found.push((volume.id, "CSI volume".to_owned()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_arguments_that_name_an_object_query_the_agent() {
        let volumes = |kinds: &[Kind]| Some(Subject::Volumes(kinds.to_vec()));
        for (line, expected) in [
            ("volume status", volumes(&[Kind::Host, Kind::Csi])),
            ("volume delete --type host --yes", volumes(&[Kind::Host])),
            ("volume create --id", volumes(&[Kind::Host])),
            ("volume detach", volumes(&[Kind::Csi])),
            ("volume snapshot create", volumes(&[Kind::Csi])),
            ("volume snapshot list --plugin", Some(Subject::Plugins)),
            ("--namespace prod plugin status", Some(Subject::Plugins)),
            ("backup list", Some(Subject::Backups)),
            ("backup restore --job wiki --backup", Some(Subject::Backups)),
            ("backup restore --volume", Some(Subject::BackedUpVolumes)),
            ("backup restore --job", Some(Subject::BackedUpJobs)),
            ("volume detach data", None),
            ("volume status --node", None),
            ("volume create", None),
            ("job status", None),
            ("app logs", Some(Subject::Apps)),
            ("app index remove", None),
        ] {
            let words: Vec<String> = format!("stead {line}").split(' ').map(Into::into).collect();
            let found = subject(crate::program(), &words).map(|(subject, _)| subject);
            assert_eq!(found, expected, "{line}");
        }
    }
}
