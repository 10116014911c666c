//! `server move`: replaces the host of the only voter.
//!
//! ```text
//! copy the settings ─▶ join ─▶ move the jobs ─▶ drain ─▶ pass the vote      later: -retire
//! ```
//!
//! Each step is a command on one of the hosts, and does nothing once its goal is met. A run stores
//! no progress, and the cluster works between any two steps.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_api_client::{Call, v1};
use stead_config::flat::RETIRED_FILE;
use stead_remote::Destination;
use stead_remote::host::query;
use stead_remote::shell::Shell;
use stead_sys::escape::ShellWord;
use stead_view::status::ClientStatus;

use super::cluster::{text, wait};
use super::install::{Target, payloads, print};
use super::inventory::{self, Choices, KEEP_ALIVE};
use super::settings::{self, Scope, Transfer};
use super::{Login, confirm, failed, join, password, prompts};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::decode;
use crate::setup::Command;
use crate::{format, output};

/// Covers an election, or the restart of an agent.
const AGENT_TIMEOUT: Duration = Duration::from_secs(20);
/// A step outlives an interrupted command, so the next command waits for it.
const LOCK: &str = "exec 9>/run/stead-move.lock; flock -n 9 || \
    until echo Waiting for the step of an earlier command; flock -w 60 9; [ $? != 1 ]; do :; done";
/// Deletes the block that `setup -join` has written.
const DELETE_JOIN: &str = "sed -i '/^  server_join {$/,/^  }$/d' /etc/stead/stead.hcl";
const LIST_SHARES: &str = "findmnt -ln -o TARGET \
    -t nfs,nfs4,cifs,smb3,ceph,fuse.sshfs,fuse.rclone,fuse.glusterfs || true";

/// Move the only server to a new host, with its settings, jobs and data
///
/// Installs stead on the new host with your `ssh` program, joins it, moves each job with its images
/// and data, and makes the new host the only voter. The old host forwards visitors until you repeat
/// the command with -retire, which refuses while that host has data that the new one lacks. If the command is interrupted, its current step continues; run
/// it again to resume.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// New host, as `[user@]host[:port]`
    host: Destination,
    /// Old host [default: this host]
    #[arg(long, value_name = "HOST")]
    from: Option<Destination>,
    /// Binary or Debian package to install [default: this binary]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// IP address on which the old host accepts the new one [default: its only private one]
    #[arg(long, value_name = "IP")]
    listen: Option<IpAddr>,
    /// Move the content of static volumes and host paths on the new host to the trash first
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    choices: Choices,
    /// ID of a job with `raw_exec` tasks that may start on the new host; repeatable
    #[arg(long, value_name = "JOB")]
    start: Vec<String>,
    /// After the move, turn stead off on the old host and remove it from the cluster; its files stay
    #[arg(long)]
    retire: bool,
    /// With -retire, proceed although the old host still has volumes
    #[arg(long, requires = "retire")]
    leave_volumes: bool,
    /// Print the steps without executing them
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Args {
    /// Returns whether to execute the plan that was printed.
    fn proceeds(&self) -> Result<bool, Failure> {
        if !self.dry_run && prompts(self.yes) {
            confirm()?;
        }
        Ok(!self.dry_run)
    }
}

/// The IDs of a server's agent.
#[derive(Serialize, Deserialize)]
struct Identity {
    server: String,
    node: Option<String>,
    version: String,
}

impl Login {
    pub(super) fn get_now<T: DeserializeOwned>(&mut self, call: Call<T>) -> Result<T, Failure> {
        decode(query(&mut self.shell, &["api", &call.json().target()]).map_err(failed(&self.host))?)
    }

    fn get<T: DeserializeOwned>(&mut self, call: &Call<T>) -> Result<T, Failure> {
        wait(AGENT_TIMEOUT, Duration::ZERO, || self.get_now(call.clone()))
    }

    /// Returns `None` unless the host runs a server.
    fn identity(&mut self) -> Result<Option<Identity>, Failure> {
        let test = "systemctl is-enabled stead || systemctl is-active stead";
        if self.shell.run(test, &mut |_| {}).map_err(failed(&self.host))? != 0 {
            return Ok(None);
        }
        let Ok(own) = self.get(&v1::agent()) else { return Ok(None) };
        let node = own.node_id().map(str::to_owned);
        let version =
            text(own.stats.get("stead").and_then(|it| it.get("version"))).unwrap_or_default();
        Ok(text(own.member.tags.get("id")).map(|server| Identity { server, node, version }))
    }

    fn server(&mut self) -> Result<Identity, Failure> {
        let failure = Failure::new(format!("{}: no stead server is running", self.host));
        self.identity()?.ok_or_else(|| {
            failure.hint("check the host's name, and `systemctl status stead` there")
        })
    }

    /// Runs `stead` with `arguments`, and shows its output.
    fn stead(&mut self, arguments: &str) -> Result<(), Failure> {
        let script = format!("{KEEP_ALIVE}; {LOCK}; stead {arguments}");
        match self.shell.run(&script, &mut print).map_err(failed(&self.host))? {
            0 => Ok(()),
            code => Err(Failure::new(format!("{}: the move is not complete", self.host))
                .hint("keep both hosts running, fix the cause, and run the command again")
                .code(code)),
        }
    }
}

pub(crate) fn run(args: &Args, connection: &Connection) -> Outcome {
    let mut old = if let Some(host) = &args.from {
        Login::open(host)?
    } else {
        connection.require_local("server move").map_err(|it| it.hint("pass -from"))?;
        let host: Destination = "localhost".parse().map_err(Failure::new)?;
        let shell = Shell::local(&|| password(&host)).map_err(failed(&host))?;
        Login { host, shell }
    };
    let mut new = Login::open(&args.host)?;
    if args.retire {
        return retire(args, &mut old, &mut new);
    }
    let (source, peers) = (old.server()?, old.get(&v1::raft())?.servers);
    let joined = new.identity()?.filter(|own| peers.iter().any(|it| it.id == own.server));
    let member = joined.as_ref().map(|it| it.server.clone());
    if member.as_ref() == Some(&source.server) {
        return Err(Failure::new(format!("{} is the same server as {}", new.host, old.host)));
    }
    if peers.iter().any(|it| it.voter && it.id != source.server && Some(&it.id) != member.as_ref())
    {
        return Err(Failure::new(format!("{} is not the only voter", old.host))
            .hint("run `stead operator shrink -to 1` there first, and `stead operator grow` after the move"));
    }
    let name = text(settings::find(&settings::read(&new.host, &mut new.shell)?, "name"));
    let name = name.map_or_else(|| new.output("read the name", "uname -n"), Ok)?;
    if member.is_none()
        && peers.iter().any(|it| it.node.rsplit_once('.').is_some_and(|it| it.0 == name))
    {
        return Err(Failure::new(format!("the cluster already has a server named {name}"))
            .hint("change the new host's name, or set `name` in its /etc/stead"));
    }
    check_shares(&mut old, &mut new)?;
    let settings = Transfer::plan(&mut old, &new.host, &mut new.shell, Scope::Successor, false)?;
    settings.print();
    if member.is_none() {
        print(&format!("- install stead on {}, and replicate the state and the keys", new.host));
    }
    print_plan(&mut old, &new, &settings)?;
    let broken = check_data(args, &mut old, &mut new, &source, joined.as_ref())?;
    if !args.proceeds()? {
        return Ok(0);
    }
    if member.is_some() {
        new.shell
            .create_dir()
            .and_then(|()| settings.apply(&mut new.shell))
            .map_err(failed(&new.host))?;
    } else {
        new = install(args, &mut old, new, &source, &settings)?;
    }
    hand_over(args, &mut new, &source, &broken)?;
    print(&format!(
        "==> The server has moved to {}. {} forwards visitors to it. Next:\n\
         - run `stead doctor` on the new host, and point your DNS records at it\n\
         - repeat this command with -retire",
        new.host, old.host
    ));
    Ok(0)
}

fn print_plan(old: &mut Login, new: &Login, settings: &Transfer) -> Result<(), Failure> {
    let jobs = old.get(&v1::job_reports().namespace("*"))?;
    let names: Vec<_> =
        jobs.into_iter().filter(crate::server::adopt::is_movable).map(|it| it.id).collect();
    print(&format!(
        "- move these jobs with their images and data, each with a short stop: {}\n\
         - drain {}, and make {} the only voter",
        format::or_none(&names.join(", ")),
        old.host,
        new.host
    ));
    let addresses = old.get(&v1::join_listener())?.candidates;
    for (path, value) in &settings.copied {
        let value = value.to_string();
        let mut words = value.split(['"', '/', ':', ',']).chain(value.split(['"', '/', '[', ']']));
        if words.any(|word| addresses.iter().any(|it| it.address == word)) {
            output::note(format!(
                "warning: `{}` has an address of the old host; hint: set it in \
                 /etc/stead on the new host first",
                path.join(".")
            ));
        }
    }
    Ok(())
}

/// Prints the data that moves and stays, and fails if the move would. Returns the jobs that are broken.
fn check_data(
    args: &Args,
    old: &mut Login,
    new: &mut Login,
    source: &Identity,
    joined: Option<&Identity>,
) -> Result<BTreeSet<String>, Failure> {
    let Some(from) = &source.node else { return Ok(BTreeSet::new()) };
    let request = args.choices.request(from, joined.and_then(|it| it.node.as_deref()));
    let found = inventory::read(old, &request).map_err(|failure| {
        if source.version == env!("CARGO_PKG_VERSION") {
            return failure;
        }
        failure
            .hint(format!("it runs stead {}; upgrade it first with `stead setup`", source.version))
    })?;
    let mut problems = inventory::print_plan(&found, old, new, args.overwrite)?;
    inventory::print_left(&found);
    // The step of an earlier command may be filling those paths.
    problems.retain(|_| joined.is_none());
    for store in found.stores.iter().filter(|_| args.overwrite) {
        problems.extend(inventory::replaced_keys(store, old, new)?);
    }
    problems.extend(inventory::missing_paths(&found, new)?);
    problems.extend(inventory::blockers(&found, &args.start));
    if problems.is_empty() {
        return Ok(found.broken);
    }
    Err(Failure::new(format!("nothing was changed, because of this:\n{}", problems.join("\n"))))
}

/// Fails if a job would start on an empty directory in place of a network share.
fn check_shares(old: &mut Login, new: &mut Login) -> Result<(), Failure> {
    let mounted = new.output("list the mounts", LIST_SHARES)?;
    let needed = old.output("list the mounts", LIST_SHARES)?;
    for share in needed.lines().filter(|share| mounted.lines().all(|it| it != *share)) {
        for job in old.get(&v1::job_reports().namespace("*"))? {
            let text = old.get(&v1::job(&job.id).namespace(&job.namespace).json())?.to_string();
            if text
                .split('"')
                .any(|it| Path::new(it.split(':').next().unwrap_or(it)).starts_with(share))
            {
                let problem = format!("job {} uses the network share {share}", job.id);
                return Err(Failure::new(problem).hint(format!("mount it on {} first", new.host)));
            }
        }
    }
    Ok(())
}

/// Joins `new` with the roles of the old host.
fn install(
    args: &Args,
    old: &mut Login,
    new: Login,
    source: &Identity,
    settings: &Transfer,
) -> Result<Login, Failure> {
    let mut command = Command::default();
    command.binary.extend(args.binary.clone());
    (command.args.server, command.args.client, command.args.yes) =
        (true, source.node.is_some(), true);
    let mut target = Target::stage(new, &payloads(&command)?)?;
    target.check_upgradable()?;
    if target.staged.version != source.version {
        let text =
            format!("{} runs stead {}, not {}", old.host, source.version, target.staged.version);
        return Err(Failure::new(text).hint("upgrade it first with `stead setup`"));
    }
    if let Some(from) = &source.node {
        inventory::tie_jobs(old, &args.choices.request(from, None))?;
    }
    print(&format!("==> Joining {}", target.host));
    join::resolve(old, &mut command.args, args.listen, || {
        target.check(&Command::default()).map(drop)
    })?;
    target.check(&command)?;
    settings.apply(&mut target.staged.shell).map_err(failed(&target.host))?;
    // The advice of a successful `setup` is meant for a growing cluster.
    let mut lines = Vec::new();
    let result = target.install(&command, &mut |line| lines.push(line.to_owned()));
    result.inspect_err(|_| print(&lines.join("\n")))?;
    Ok(Login { host: target.host, shell: target.staged.shell })
}

fn hand_over(
    args: &Args,
    new: &mut Login,
    source: &Identity,
    broken: &BTreeSet<String>,
) -> Result<(), Failure> {
    let own = new.server()?;
    if let Some(node) = source.node.as_deref().map(ShellWord) {
        print("==> Moving the jobs");
        new.stead(&format!(
            "server adopt {}{} {node}",
            if args.overwrite { "-overwrite" } else { "" },
            args.choices.flags()
        ))?;
        wait(AGENT_TIMEOUT, Duration::ZERO, || check_running(new, source, broken))?;
        print("==> Draining the old host");
        // A system job may be the proxy that forwards the visitors.
        new.stead(&format!("node drain -enable -ignore-system {node}"))?;
    }
    print("==> Passing the vote");
    new.stead(&format!("operator shrink -to 1 -keep {}", ShellWord(&own.server)))?;
    new.output("update the configuration", DELETE_JOIN)?;
    let lists = "server.server_join server.retry_join server.start_join";
    if settings::read(&new.host, &mut new.shell)?.iter().any(|it| settings::is_in(lists, &it.0)) {
        output::note(
            "warning: /etc/stead on the new host still names servers to join; hint: remove them",
        );
    }
    Ok(())
}

/// Fails if a service is down, or a system job runs only on the old host, unless it was `broken` before.
fn check_running(
    new: &mut Login,
    source: &Identity,
    broken: &BTreeSet<String>,
) -> Result<(), Failure> {
    for job in new.get(&v1::job_reports().namespace("*"))? {
        let up: u64 = ["running", "complete"].iter().filter_map(|it| job.counts.get(*it)).sum();
        let is_on_source = job.node_ids.iter().any(|it| Some(it) == source.node.as_ref());
        let wanted = match job.kind.as_str() {
            "service" => job.desired,
            "system" if is_on_source => 2,
            _ => 0,
        };
        if !job.stop && up < wanted && !broken.contains(&job.id) {
            return Err(Failure::new(format!("job {} does not run on {}", job.id, new.host)).hint(
                "`stead job status` has the cause; fix or stop the job, and run the command again",
            ));
        }
    }
    Ok(())
}

/// Fails unless the cluster works without the old host.
fn check_moved(
    args: &Args,
    new: &mut Login,
    source: &Identity,
    is_up: bool,
) -> Result<(), Failure> {
    let Identity { server: own, node, .. } = new.server()?;
    let allocs = new.get(&v1::allocs().namespace("*"))?;
    let has_jobs = allocs.iter().any(|it| {
        Some(&it.node_id) == source.node.as_ref()
            && it.job_type != "system"
            && matches!(
                ClientStatus::of(&it.client_status),
                ClientStatus::Running | ClientStatus::Pending
            )
    });
    let votes = new.get(&v1::raft())?.servers.iter().any(|it| it.voter && it.id == source.server);
    if has_jobs || votes || own == source.server {
        return Err(not_moved());
    }
    // An earlier command has checked this before it stopped the old host.
    if let Some(from) = source.node.as_deref().filter(|_| is_up) {
        let request = args.choices.request(from, node.as_deref());
        let found = inventory::read(new, &request)?;
        check_running(new, source, &found.broken)?;
        inventory::check_verified(&found, args.leave_volumes)?;
        inventory::print_left(&found);
    }
    let mut data = new.get(&v1::node_data())?;
    data.retain(|it| Some(it.node_id.as_str()) == source.node.as_deref() && !args.leave_volumes);
    // The inventory has checked each bind mount.
    data.retain(|it| it.volumes.iter().any(|name| name != "(bind mounts)"));
    data.first().map_or(Ok(()), |it| {
        Err(Failure::new(it.summary()).hint("copy the data that you need, and pass -leave-volumes"))
    })
}

fn not_moved() -> Failure {
    Failure::new("nothing was changed, because the server has not moved to that host")
        .hint("run the command without -retire first")
}

fn retire(args: &Args, old: &mut Login, new: &mut Login) -> Outcome {
    new.identity()?.ok_or_else(not_moved)?;
    let peers = new.get(&v1::raft())?.servers;
    let is_peer = |own: &Identity| peers.iter().any(|it| it.id == own.server);
    let running = old.identity()?;
    let is_up = running.is_some();
    let source = if let Some(running) = running {
        Some(running).filter(is_peer).ok_or_else(not_moved)?
    } else {
        let record = old.output("identify the host", &format!("cat {RETIRED_FILE} || true"))?;
        stead_sys::json::from_str(&record).or_else(|_| old.server())?
    };
    check_moved(args, new, &source, is_up)?;
    print(&format!(
        "- stop and disable stead on {}, which then serves no visitors\n\
         - remove its server and its node from the cluster",
        old.host
    ));
    if !args.proceeds()? {
        return Ok(0);
    }
    print("==> Stopping the old host");
    let record = serde_json::json!(source).to_string();
    let stop = format!(
        "{LOCK}; echo {} >{RETIRED_FILE} && systemctl disable stead && \
         systemctl stop stead && stead agent -config /etc/stead -end-tasks",
        ShellWord(&record)
    );
    old.output("stop stead", &stop)?;
    print("==> Removing the old host");
    // The lock comes first, so that the queries see the result of an earlier command.
    new.output("wait for an earlier command", LOCK)?;
    // `check_moved` has decided about the volumes.
    let flag = "-leave-volumes";
    if new.get(&v1::raft())?.servers.iter().any(|it| it.id == source.server) {
        new.stead(&format!(
            "operator raft remove-peer {flag} -peer-id {}",
            ShellWord(&source.server)
        ))?;
    }
    if let Some(node) =
        new.get(&v1::nodes())?.iter().find(|it| Some(&it.id) == source.node.as_ref())
    {
        new.stead(&format!("node remove -yes {flag} {}", ShellWord(&node.id)))?;
    }
    print(&format!("==> {} is retired. Its disk still has your keys and old data.", old.host));
    Ok(0)
}
