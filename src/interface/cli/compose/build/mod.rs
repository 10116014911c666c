//! The `compose build` command, and the builds of `up`, `create` and `run`.

mod send;

use std::collections::BTreeSet;

use stead_api_client::v1;
use stead_builder::compose::{attest, bake_file, is_buildable, targets};
use stead_builder::{Request, Switch, Target};
use stead_compose::Project;
use stead_compose::deploy::Choices;
use stead_compose::project::{Service, Text};

use super::project::{self, ProjectArgs};
use super::pull;
use crate::client::Client;
use crate::connection::{self, Connection};
use crate::exit::{Failure, Outcome};
use crate::output;

/// Build the images of services
///
/// BuildKit builds them on the project's node, which needs a management token. The next `up`
/// replaces the containers whose image has changed.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Services [default: all with `build`]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Value of an `ARG`; repeatable. A name alone takes it from the environment
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// BuildKit daemon on the node, as `unix:///PATH` [env: `BUILDKIT_HOST`]
    #[arg(long, value_name = "ADDRESS")]
    builder: Option<String>,
    /// Check the Dockerfiles instead of building them
    #[arg(long)]
    check: bool,
    /// Accepted for Compose compatibility; BuildKit has no such limit
    #[arg(long, short, value_name = "BYTES")]
    memory: Option<String>,
    /// Run every step again
    #[arg(long)]
    no_cache: bool,
    /// Print the builds as a file for `docker buildx bake`
    #[arg(long)]
    print: bool,
    /// Provenance attestation of pushed images: `true`, `false` or BuildKit's parameters
    #[arg(long, value_name = "VALUE")]
    provenance: Option<String>,
    /// SBOM attestation of pushed images, in the same forms
    #[arg(long, value_name = "VALUE")]
    sbom: Option<String>,
    /// Take the newest base images from their registries
    #[arg(long)]
    pull: bool,
    /// Push the images of the services that set `image`
    #[arg(long)]
    push: bool,
    /// Print the progress only if a build fails
    #[arg(long, short)]
    quiet: bool,
    /// SSH key or agent socket for `RUN --mount=type=ssh`; `default` is the current agent
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Vec<String>,
    /// Also build the services that these depend on
    #[arg(long)]
    with_dependencies: bool,
    /// Name or ID of the node [default: the project's]
    #[arg(long)]
    node: Option<String>,
    /// Accepted for Compose compatibility
    #[arg(long, hide = true, aliases = ["no-rm", "compress"], overrides_with = "force_rm")]
    force_rm: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

// The flags of the commands that create containers.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct BuildFlags {
    /// Build the images first, even if the node has them
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Fail instead of building a missing image
    #[arg(long)]
    no_build: bool,
    /// Print the progress of a build only if it fails
    #[arg(long)]
    quiet_build: bool,
}

/// The node that builds a project's images.
#[derive(Clone, Copy)]
pub(super) struct Builds<'a> {
    pub client: &'a Client,
    pub node: &'a str,
    pub project: &'a Project,
    pub files: &'a ProjectArgs,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let files = args.project.clone().after(outer).with_stored_values(connection).await;
    let mut loaded = files.load_outline()?;
    let bases = loaded.project.services.iter().flat_map(stead_builder::compose::base_services);
    let is_disabled = |name: String| loaded.project.disabled_services.contains(&name);
    let mut names = args.services.clone();
    if names.is_empty() {
        names.extend(loaded.project.services.iter().map(|it| it.name.clone()));
    }
    if bases.chain(names.clone()).any(is_disabled) {
        loaded = files.clone().with_all_profiles().load_outline()?;
    }
    let project = &loaded.project;
    if let Some(name) = names.iter().rfind(|name| project.service(name).is_none()) {
        return Err(Failure::new(format!("no such service: {name}"))
            .hint("`stead compose config -services` lists them"));
    }
    let mut choices = Choices::default();
    choices.no_deps = !args.with_dependencies;
    let mut request = request(project, &choices.selected(project, &names))?;
    if request.targets.is_empty() {
        output::note("warning: No services to build");
        return Ok(0);
    }
    request.targets.iter_mut().try_for_each(|target| args.apply(project, target))?;
    request.is_check = args.check;
    request.builder = args.builder.clone().or(request.builder).filter(|it| it != "default");
    if args.print {
        output::line(format!("{:#}", bake_file(&request.targets)));
        return Ok(0);
    }
    if args.memory.is_some() {
        output::note("warning: -memory is ignored, because BuildKit does not support it");
    }
    let (client, job) = (connection.client(), project::job_of(&project.name, connection));
    let node = super::launch::node_of(&client, &loaded, &job, args.node.as_deref()).await?;
    Builds { client: &client, node: &node, project, files: &files }
        .send(request, args.quiet)
        .await?;
    Ok(0)
}

fn request(project: &Project, services: &BTreeSet<String>) -> Result<Request, Failure> {
    let mut request = Request::default();
    request.targets =
        targets(project, services).map_err(|error| Failure::with_context("Error", &error))?;
    request.builder = connection::variable("BUILDKIT_HOST");
    Ok(request)
}

impl Args {
    fn apply(&self, project: &Project, target: &mut Target) -> Result<(), Failure> {
        for arg in &self.build_arg {
            let given = arg.split_once('=').map(|(name, value)| (name, value.to_owned()));
            let pair = given.or_else(|| Some((arg.as_str(), connection::variable(arg)?)));
            target.options.extend(pair.map(|(name, value)| (format!("build-arg:{name}"), value)));
        }
        for ssh in &self.ssh {
            let (id, path) = match ssh.split_once('=') {
                Some((id, path)) => (id, std::path::absolute(path).unwrap_or_default()),
                None if ssh == "default" => ("default", std::path::PathBuf::new()),
                None => {
                    return Err(Failure::new(format!(
                        "invalid ssh key \"{ssh}\": expected `default` or ID=PATH"
                    )));
                }
            };
            target.ssh.insert(id.to_owned(), path);
        }
        attest(target, "provenance", self.provenance.as_deref());
        attest(target, "sbom", self.sbom.as_deref());
        let is_named =
            project.service(&target.name).is_some_and(|it| it.key("image").string().is_some());
        let switches = [
            (self.no_cache, Switch::NoCache),
            (self.pull, Switch::Pull),
            (self.push && is_named, Switch::Push),
        ];
        target.switches.extend(switches.into_iter().filter_map(|(is_on, it)| is_on.then_some(it)));
        Ok(())
    }
}

impl Builds<'_> {
    /// Provides the images of the `services` that have `build`, and returns the services whose images
    /// are still to be pulled. As in Compose, an `image` is built only if its pull fails.
    pub(super) async fn prepare<'s>(
        self,
        services: &[&'s Service],
        flags: BuildFlags,
        policy: pull::Policy,
    ) -> Result<Vec<&'s Service>, Failure> {
        let (own, mut others): (Vec<&Service>, Vec<_>) =
            services.iter().copied().partition(|it| is_buildable(it));
        others.retain(|other| own.iter().all(|it| it.image.as_str() != other.image.as_str()));
        let mut wanted = BTreeSet::new();
        for service in own {
            let is_forced =
                flags.build || service.pull_policy.as_ref().map(Text::as_str) == Some("build");
            if (is_forced && !flags.no_build) || self.lacks(service, policy).await {
                wanted.insert(service.name.clone());
            }
        }
        let Some(first) = wanted.first() else { return Ok(others) };
        if flags.no_build {
            return Err(Failure::new(format!(
                "The node has no image for \"{first}\"\nNothing was changed"
            ))
            .hint("run `stead compose build`, or leave out -no-build"));
        }
        self.send(request(self.project, &wanted)?, flags.quiet_build).await?;
        Ok(others)
    }

    /// Returns whether the node is known to lack the service's image, even after a pull.
    async fn lacks(self, service: &Service, policy: pull::Policy) -> bool {
        if !service.is_only_built()
            && !self.files.is_dry_run()
            && let Err(failure) =
                pull::images(self.client, self.files, self.node, &[service], policy, true).await
        {
            output::note(format!("warning: {}", failure.text));
        }
        let stored = self.client.find(v1::images().with("node_id", self.node)).await;
        let wanted = service.image.as_str().parse::<stead_image::Reference>().ok();
        // A name ends with its platform, unless that is the node's.
        let is_wanted =
            |name: &String| name.split(' ').next().and_then(|it| it.parse().ok()) == wanted;
        stored.is_some_and(|images| !images.iter().flat_map(|it| &it.references).any(is_wanted))
    }
}
