//! Runs the operator's program as `PROGRAM present|cleanup RECORD. VALUE`, which is also the
//! interface of lego's `exec` provider. The verbs for addresses are `add-address` and
//! `remove-address`.

use std::process::Stdio;
use std::time::Duration;

use stead_sys::command::command;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Mutex;

use super::addresses::Replacement;
use super::{Change, Txt};

const TIMEOUT: Duration = Duration::from_mins(2);
/// Longest wait for the rest of the output, which a background process can keep open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_OUTPUT_BYTES: u64 = 4096;

/// A script may not expect to run twice at once.
static RUNNING: Mutex<()> = Mutex::const_new(());

pub(super) async fn update(words: &[String], txt: &Txt<'_>, change: Change) -> Result<(), String> {
    let verb = if change == Change::Add { "present" } else { "cleanup" };
    run(words, &txt.zone.name, verb, txt.record, txt.value).await
}

pub(super) async fn replace(
    words: &[String],
    zone: &str,
    name: &str,
    change: &Replacement,
) -> Result<(), String> {
    if let Some(new) = change.new {
        run(words, zone, "add-address", name, &new.to_string()).await?;
    }
    for old in &change.old {
        run(words, zone, "remove-address", name, &old.to_string()).await?;
    }
    Ok(())
}

async fn run(
    words: &[String],
    zone: &str,
    verb: &str,
    record: &str,
    value: &str,
) -> Result<(), String> {
    let (program, arguments) = words.split_first().ok_or("the command is empty")?;
    let _turn = RUNNING.lock().await;
    let mut script = tokio::process::Command::from(command(program));
    script.args(arguments).args([verb, &format!("{record}."), value]);
    script.env("STEAD_DNS_ZONE", zone).stdout(Stdio::null()).stderr(Stdio::piped());
    let spawned = script.kill_on_drop(true).spawn();
    let mut child = spawned.map_err(|cause| format!("failed to run {program}: {cause}"))?;
    let mut stderr = child.stderr.take().ok_or("the script has no standard error")?;
    let mut output = Vec::new();
    let status = {
        let read = async {
            drop((&mut stderr).take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await);
            drop(tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await);
        };
        let mut read = std::pin::pin!(read);
        let mut exit = std::pin::pin!(tokio::time::timeout(TIMEOUT, child.wait()));
        tokio::select! {
            () = &mut read => exit.await,
            status = &mut exit => {
                _ = tokio::time::timeout(OUTPUT_TIMEOUT, read).await;
                status
            }
        }
    };
    let cause = match status {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("the script ended with {status}"),
        Ok(Err(cause)) => format!("failed to wait for the script: {cause}"),
        Err(_) => format!("the script did not exit within {} s", TIMEOUT.as_secs()),
    };
    // The output stays out of the status, which any reader of the namespace can see.
    let output = String::from_utf8_lossy(&output).into_owned();
    tracing::warn!(program, verb, output = output.trim(), "DNS script failed");
    Err(cause)
}
