//! Shows the data that `server move` takes and leaves, and checks the new host for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use stead_api_client::v1;
use stead_sys::escape::ShellWord;
use stead_view::server_move::{Inventory, ServerMove, Store};

use super::install::print;
use super::{Login, failed, interfaces};
use crate::exit::Failure;
use crate::format;
use crate::output::{row, table};

/// The shell treats a long silence as a lost connection.
pub(super) const KEEP_ALIVE: &str =
    "while sleep 300 >/dev/null 2>&1; do echo Still running; done & trap 'kill $!' EXIT";
/// Prints for each argument whether it has content, and the free bytes and mount point of its disk.
const INSPECT: &str = "for path; do at=$path; while [ ! -e \"$at\" ]; do at=$(dirname \"$at\"); done; \
    echo \"$(find -H \"$path\" ! -type d ! -empty -printf 1 -quit 2>/dev/null | wc -c)\" \
    \"$(df -B1 --output=avail,target \"$at\" | tail -n 1)\"; done";

/// The owner's decisions about the data of the old host.
#[derive(Debug, clap::Args)]
pub(crate) struct Choices {
    /// File or directory to move too; repeatable
    #[arg(long = "path", value_name = "PATH")]
    added: Vec<PathBuf>,
    /// File or directory to leave on the old host; repeatable
    #[arg(long = "skip", value_name = "PATH")]
    skipped: Vec<PathBuf>,
}

impl Choices {
    pub(crate) fn request(&self, from: &str, to: Option<&str>) -> ServerMove {
        let normal = |paths: &[PathBuf]| paths.iter().map(|it| it.components().collect()).collect();
        ServerMove {
            from: from.to_owned(),
            to: to.unwrap_or_default().to_owned(),
            added: normal(&self.added),
            skipped: normal(&self.skipped),
        }
    }

    /// Returns them as flags for a shell.
    pub(super) fn flags(&self) -> String {
        let all = [("path", &self.added), ("skip", &self.skipped)].into_iter();
        let flag =
            |name, path: &PathBuf| format!(" -{name}={}", ShellWord(&path.to_string_lossy()));
        all.flat_map(|(name, paths)| paths.iter().map(move |it| flag(name, it))).collect()
    }
}

/// Asks the agent on `host`. Measuring a large library takes minutes.
pub(super) fn read(host: &mut Login, request: &ServerMove) -> Result<Inventory, Failure> {
    let call = v1::server_inventory().with("request", &serde_json::json!(request).to_string());
    let script = format!("{KEEP_ALIVE}; stead operator api {}", ShellWord(&call.target()));
    let mut lines = Vec::new();
    let mut collect = |line: &str| lines.push(line.to_owned());
    host.shell.run(&script, &mut collect).map_err(failed(&host.host))?;
    let json: String = lines.iter().skip_while(|it| !it.starts_with('{')).cloned().collect();
    stead_sys::json::from_str(&json).map_err(|_| {
        Failure::new(format!("{}: failed to list the data: {}", host.host, lines.join(" ")))
    })
}

/// Keeps the jobs with their files while the new host joins.
pub(super) fn tie_jobs(old: &mut Login, request: &ServerMove) -> Result<(), Failure> {
    let (path, body) = (v1::begin_server_move().target(), serde_json::json!(request).to_string());
    let script = format!("stead operator api {} {}", ShellWord(&path), ShellWord(&body));
    old.output("begin the move", &script).map(drop)
}

/// Returns whether both hosts have files in `store`, and not the same. The move compares more than this.
fn differs(store: &Store, hosts: [&mut Login; 2]) -> Result<bool, Failure> {
    const NO_FILES: &str = "4294967295 0";
    let prune = |cut: &PathBuf| {
        let literal: String = cut.to_string_lossy().chars().flat_map(|it| ['\\', it]).collect();
        format!("-path ./{} -prune -o", ShellWord(&literal))
    };
    let script = format!(
        "path={}; if [ -f \"$path\" ]; then cat \"$path\"; else cd \"$path\" && \
         find . {} -type f -printf '%P %s %Ts %m %U %G\\n' | LC_ALL=C sort; fi | cksum",
        ShellWord(&store.path.to_string_lossy()),
        store.cuts.iter().map(prune).collect::<Vec<_>>().join(" ")
    );
    let [old, new] = hosts.map(|it| it.output("list the files", &script));
    let sums = [old?, new?];
    Ok(sums[0] != sums[1] && sums.iter().all(|it| it.trim() != NO_FILES))
}

/// Returns a problem if `store` has other SSH keys on the new host, which the owner needs to log in.
pub(super) fn replaced_keys(
    store: &Store,
    old: &mut Login,
    new: &mut Login,
) -> Result<Option<String>, Failure> {
    if store.is_volume
        || store.cuts.iter().any(|it| it.ends_with(".ssh") || it.starts_with("authorized_keys"))
    {
        return Ok(None);
    }
    let dir =
        if store.path.ends_with(".ssh") { store.path.clone() } else { store.path.join(".ssh") };
    let script = format!(
        "cat {}/authorized_keys {}/*/.ssh/authorized_keys 2>/dev/null || true",
        ShellWord(&dir.to_string_lossy()),
        ShellWord(&store.path.to_string_lossy())
    );
    let (kept, needed) =
        (old.output("read the SSH keys", &script)?, new.output("read the SSH keys", &script)?);
    let is_lost = needed.lines().any(|key| kept.lines().all(|it| it != key));
    Ok(is_lost.then(|| {
        format!(
            "-overwrite would remove SSH keys from {} on {}; hint: add them on the old host, or leave \
             their `.ssh` out with -skip",
            store.name,
            new.host
        )
    }))
}

/// Prints the data's part of the plan. Returns the reasons why `new` cannot take it.
pub(super) fn print_plan(
    inventory: &Inventory,
    old: &mut Login,
    new: &mut Login,
    overwrites: bool,
) -> Result<Vec<String>, Failure> {
    let word = |it: &Store| ShellWord(&it.path.to_string_lossy()).to_string();
    let paths: Vec<String> = inventory.stores.iter().map(word).collect();
    let found =
        new.output("inspect the disks", &format!("set -- {}; {INSPECT}", paths.join(" ")))?;
    let (mut rows, mut problems) = (Vec::new(), Vec::new());
    let mut disks = BTreeMap::<String, (u64, u64)>::new();
    for (store, line) in inventory.stores.iter().zip(found.lines()) {
        let mut words = line.split_whitespace();
        let has_content = words.next() == Some("1") && !store.is_volume;
        let free = words.next().and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
        let disk = disks.entry(words.collect::<Vec<_>>().join(" ")).or_insert((0, free));
        let is_compared = has_content && !store.is_written && !differs(store, [old, new])?;
        disk.0 += if is_compared { 0 } else { store.bytes };
        let note = match (has_content, overwrites) {
            (false, _) => "",
            (true, true) => "replaces a different version",
            (true, false) if is_compared => "exists there, and must be equal",
            (true, false) => {
                problems.push(format!(
                    "{} is not empty on {}; hint: -overwrite moves its content to the trash, and -skip \
                     leaves the path out",
                    store.name, new.host
                ));
                "exists there"
            }
        };
        let jobs = join(&store.jobs);
        rows.push(row(["", &store.name, &format::bytes(store.bytes), &jobs, note]));
    }
    if !rows.is_empty() {
        print(&format!("- copy this data, and compare it on both hosts:\n{}", table(&rows)));
    }
    for (disk, (needed, free)) in disks {
        let [size, space] = [needed, free].map(format::bytes);
        print(&format!("- use {size} of the {space} that are free in {disk} on {}", new.host));
        if needed > free {
            let hint = "hint: add a disk, or leave data out with -skip";
            problems.push(format!("{disk} on {} lacks the space for {size}; {hint}", new.host));
        }
    }
    if !inventory.addresses.is_empty() {
        let links = interfaces::read(&new.host, &mut new.shell)?;
        let missing =
            inventory.addresses.iter().filter(|it| links.values().flatten().all(|ip| *ip != it.1));
        problems.extend(missing.map(|(job, address)| {
            format!(
                "{job} has a port on {address}, which {} lacks; hint: change its address in `ports` \
                 to 127.0.0.1 for the move",
                new.host
            )
        }));
    }
    Ok(problems)
}

pub(super) fn print_left(inventory: &Inventory) {
    inventory.left.iter().for_each(|text| print(&format!("- leave behind {text}")));
}

/// Returns a reason for each path that is left out, and without which an app cannot start on `new`.
pub(super) fn missing_paths(
    inventory: &Inventory,
    new: &mut Login,
) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for path in inventory.needed.iter().map(|it| it.to_string_lossy()) {
        let test = format!("test -e {}", ShellWord(&path));
        if new.shell.run(&test, &mut |_| {}).map_err(failed(&new.host))? != 0 {
            found.push(format!("an app mounts {path}; hint: create or mount it on {}", new.host));
        }
    }
    Ok(found)
}

/// Returns the reasons why the move must not begin. The jobs in `started` may start without their files.
pub(super) fn blockers(inventory: &Inventory, started: &[String]) -> Vec<String> {
    let unconfirmed = inventory.unconfined.iter().filter(|it| !started.contains(it)).map(|job| {
        format!(
            "stead cannot know the files of the raw_exec job {job}; hint: name them with -path, and \
             pass -start {}",
            ShellWord(job)
        )
    });
    inventory.blockers.iter().cloned().chain(unconfirmed).collect()
}

/// Fails if the old host has data that the new one may lack. The caller checks the volumes.
pub(super) fn check_verified(inventory: &Inventory, leaves_volumes: bool) -> Result<(), Failure> {
    let paths = inventory.stores.iter().filter(|it| !it.is_volume).map(|it| &it.path);
    let paths = paths.chain(inventory.of_system_jobs.iter().filter(|_| !leaves_volumes));
    let dropped = inventory
        .dropped
        .iter()
        .map(|it| format!("{} has not moved, and now needs -path", it.display()));
    let unverified: Vec<_> =
        paths.map(|it| format!("{} has not moved", it.display())).chain(dropped).collect();
    let changed = inventory.changed.iter().map(|(store, path, time)| {
        format!(
            "{} has changed on the old host since it moved, last at {}; `find {} -newerct @{time}` \
             there lists all changes",
            store.display(),
            path.display(),
            ShellWord(&store.to_string_lossy())
        )
    });
    let hint = if unverified.is_empty() {
        "copy the changes that you need, and then leave each path out with -skip"
    } else {
        "run the command without -retire, or leave each path out with -skip"
    };
    let all: Vec<String> = unverified.into_iter().chain(changed).collect();
    if all.is_empty() { Ok(()) } else { Err(Failure::new(all.join("\n")).hint(hint)) }
}

fn join(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}
