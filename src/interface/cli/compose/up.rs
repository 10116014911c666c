//! The flags of `compose up`, `create` and `scale`.

use std::time::Duration;

use stead_compose::convert::{Domain, PublicPort};
use stead_compose::deploy::Exposure;

use super::launch::{self, Launch};
use super::project::ProjectArgs;
use super::{foreground, pull};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;

/// Create the services' containers without starting them
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    shared: SharedArgs,
}

// The flags of both `up` and `create`.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
struct SharedArgs {
    /// Services to bring up, with their dependencies [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Serve a service on HTTPS under a host name; repeatable. Replaces its earlier domains
    #[arg(long, value_name = "SERVICE[:PORT]=HOST")]
    domain: Vec<Domain>,
    /// Remove a domain, or all domains of a service; repeatable
    #[arg(long, value_name = "HOST|SERVICE")]
    no_domain: Vec<String>,
    /// Open a published port, or a range, to the internet; repeatable
    #[arg(long, value_name = "[SERVICE:]PORT")]
    public: Vec<PublicPort>,
    /// Make a port private again; repeatable
    #[arg(long, value_name = "[SERVICE:]PORT")]
    no_public: Vec<PublicPort>,
    /// Publish port 80 or 443 even if the ingress then stops serving other jobs
    #[arg(long)]
    take_ingress_ports: bool,
    /// Create empty volumes even if Docker has data of the project; see `stead import docker`
    #[arg(long)]
    ignore_docker_data: bool,
    /// Run a pasted, catalog or git project of the same name from this directory instead
    #[arg(long)]
    take_over: bool,
    /// Name or ID of the node for a new project [default: the node with its volumes, else the
    /// agent's]
    #[arg(long)]
    node: Option<String>,
    /// Images to pull first
    #[arg(long, value_enum, value_name = "POLICY", default_value = "missing")]
    pull: pull::Policy,
    /// Do not show the progress of pulls
    #[arg(long)]
    quiet_pull: bool,
    #[command(flatten)]
    build: super::build::BuildFlags,
    /// Replace the named services, or all, even if they are unchanged
    #[arg(long)]
    force_recreate: bool,
    /// Do not replace the services that have containers
    #[arg(long, conflicts_with = "force_recreate")]
    no_recreate: bool,
    /// Number of replicas of a service, until the next `up`; repeatable
    #[arg(long, value_name = "SERVICE=N", value_parser = replicas)]
    scale: Vec<(String, u32)>,
    /// Remove the services that are no longer in the files, without a confirmation
    #[arg(long)]
    remove_orphans: bool,
    /// Confirm the risks, and the removal of the services that are no longer in the files
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

/// Create or update the project's services
///
/// Replaces the services whose definition, values or image have changed, starts those that do not
/// run, waits until they are healthy, and prints their URLs. The domains, the public ports and the
/// node are kept from the last `up`. Exits with 1 if a service fails or a route cannot be served.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Do not bring up the dependencies of the named services
    #[arg(long)]
    no_deps: bool,
    /// Replace the dependencies of the named services, even if they are unchanged
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Replace the named services, or all, and move their anonymous volumes to the trash
    #[arg(long, short = 'V', conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Create the containers without starting them
    #[arg(long, conflicts_with = "attached")]
    no_start: bool,
    /// Seconds for a container to stop before it is killed [default: its `stop_grace_period`]
    #[arg(long, short, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Exit once the job is submitted
    #[arg(long, conflicts_with = "attached")]
    no_wait: bool,
    /// Also require the services that are not changed to be healthy
    #[arg(long, conflicts_with = "attached")]
    wait: bool,
    /// Seconds to wait for the services, also before a rollback [default: until the deployment ends]
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Leave the new version in place if it fails
    #[arg(long)]
    no_rollback: bool,
    /// Do not print the output of completed containers; services run in the background by default
    #[arg(long, short, conflicts_with = "attached")]
    detach: bool,
    #[command(flatten)]
    foreground: foreground::Flags,
    #[command(flatten)]
    shared: SharedArgs,
}

/// Set the number of replicas of services, until the next `up`
#[derive(Debug, clap::Args)]
pub(crate) struct ScaleArgs {
    /// Services with their numbers of replicas
    #[arg(value_name = "SERVICE=N", value_parser = replicas, required = true)]
    replicas: Vec<(String, u32)>,
    /// Do not bring up their dependencies
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

fn replicas(text: &str) -> Result<(String, u32), &'static str> {
    let pair =
        text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    pair.ok_or("expected a service and a number, such as `web=3`")
}

impl SharedArgs {
    fn split(self, outer: ProjectArgs) -> (Launch, ProjectArgs) {
        let files = self.project.after(outer);
        let mut launch = Launch {
            removes_orphans: self.remove_orphans || (self.yes && self.services.is_empty()),
            services: self.services,
            exposure: Exposure {
                domains: self.domain,
                removed_domains: self.no_domain,
                public: self.public,
                removed_public: self.no_public,
            },
            takes_ingress_ports: self.take_ingress_ports,
            ignores_docker_data: self.ignore_docker_data,
            takes_over: self.take_over,
            accepts_risks: self.yes,
            node: self.node,
            pull: self.pull,
            build: self.build,
            is_pull_quiet: self.quiet_pull || files.is_quiet(),
            recreates_named: self.force_recreate,
            is_quiet: files.is_quiet(),
            ..Launch::default()
        };
        launch.choices.no_recreate = self.no_recreate;
        launch.choices.scale.extend(self.scale);
        (launch, files)
    }
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let (mut launch, files) = args.shared.split(outer);
    (launch.choices.no_deps, launch.choices.no_start) = (args.no_deps, args.no_start);
    launch.recreates_dependencies = args.always_recreate_deps;
    launch.renews_volumes = args.renew_anon_volumes;
    launch.stop_timeout = args.timeout;
    launch.needs_health = args.wait;
    launch.timeout = args.wait_timeout.filter(|it| *it > 0).map(Duration::from_secs);
    launch.prints_output = !(args.detach || args.wait || args.no_wait || args.no_start);
    let is_attached = launch.prints_output && args.foreground.is_attached();
    launch.keeps_failure = is_attached || args.no_rollback;
    launch.is_quiet |= args.no_start || is_attached;
    if is_attached {
        return Box::pin(foreground::run(&args.foreground, &launch, &files, connection)).await;
    }
    if !args.no_wait {
        return launch::bring_up(&launch, &files, connection).await;
    }
    if let Some(up) = Box::pin(launch::submit(&launch, &files, connection, false)).await? {
        output::line(format!("Evaluation ID: {}", up.eval_id));
    }
    Ok(0)
}

pub(super) async fn create(
    args: CreateArgs,
    outer: ProjectArgs,
    connection: &Connection,
) -> Outcome {
    let (mut launch, files) = args.shared.split(outer);
    (launch.choices.no_start, launch.is_quiet) = (true, true);
    launch::bring_up(&launch, &files, connection).await
}

pub(super) async fn scale(args: ScaleArgs, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let services = args.replicas.iter().map(|(name, _)| name.clone()).collect();
    let mut launch = Launch { services, is_quiet: true, ..Launch::default() };
    launch.choices.no_deps = args.no_deps;
    launch.choices.scale.extend(args.replicas);
    launch::bring_up(&launch, &args.project.after(outer), connection).await
}
