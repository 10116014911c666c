//! Describes processes with the columns of `ps -ef`.

use std::fs::{self, File};
use std::io::Read as _;

use stead_sys::clock;

use crate::process::stat_fields;
use crate::users;

const MAX_PROCESSES: usize = 10_000;
const MAX_COMMAND_BYTES: u64 = 4096;
/// `USER_HZ`, the unit of the times in `/proc`.
const TICKS_PER_SECOND: u64 = 100;

/// Returns UID, PID, PPID, C, STIME (in UTC), TTY, TIME and CMD of the processes that still exist.
pub(super) fn rows(pids: &[i32]) -> Vec<[String; 8]> {
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    pids.iter().take(MAX_PROCESSES).filter_map(|pid| row(*pid, &passwd)).collect()
}

fn row(pid: i32, passwd: &str) -> Option<[String; 8]> {
    let fields = stat_fields(pid).ok()?;
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let uid =
        status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().nth(1)?;
    let mut command = Vec::new();
    let file = File::open(format!("/proc/{pid}/cmdline")).ok()?;
    file.take(MAX_COMMAND_BYTES).read_to_end(&mut command).ok()?;
    let (ticks, terminal) = (number(11)? + number(12)?, number(4)?);
    let age = clock::uptime().as_secs().saturating_sub(number(19)? / TICKS_PER_SECOND);
    let start = (clock::unix_nanos().unsigned_abs() / 1_000_000_000).saturating_sub(age);
    let used = ticks / TICKS_PER_SECOND;
    Some([
        users::resolve(uid, passwd, "").ok().and_then(|it| it.name).unwrap_or_else(|| uid.into()),
        pid.to_string(),
        number(1)?.to_string(),
        (ticks / age.max(1)).min(99).to_string(),
        format!("{:02}:{:02}", start / 3600 % 24, start / 60 % 60),
        if terminal == 0 { "?".to_owned() } else { format!("pts/{}", terminal & 0xff) },
        format!("{:02}:{:02}:{:02}", used / 3600, used / 60 % 60, used % 60),
        String::from_utf8_lossy(&command).replace('\0', " ").trim_end().to_owned(),
    ])
}
