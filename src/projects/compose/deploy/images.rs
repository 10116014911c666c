//! Completes a project with the configuration of its images.
//!
//! The node applies `HEALTHCHECK`, `STOPSIGNAL` and `VOLUME` by itself. The job depends on an image
//! only for the default port of a route, and for a `VOLUME` that is also an anonymous mount or is
//! shared through `volumes_from`. Other images are not inspected.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use stead_model::bind_mount::items;
use stead_model::named_volume::named_mounts;
use stead_model::{Job, image_volume};

use super::api::Namespace;
use super::node::Cluster;
use crate::calls::{Image, inspect_image};
use crate::convert::{Options, derived_name, isolation, mounts, needs_image_port};
use crate::project::{
    Condition, HealthTest, Mount, MountKind, PortRange, Protocol, Service, Text, Volume,
};
use crate::{Diagnostic, Project};

/// The facts about a service that decide which parts of its image count.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
struct Facts {
    needs_port: bool,
    needs_healthcheck: bool,
    /// Whether another service has it in `volumes_from`.
    is_shared: bool,
    /// Whether the volume for the `VOLUME` paths of its image exists.
    has_image_volume: bool,
    /// The name of that volume, if other services mount its paths. A project from 0.2.0 keeps its
    /// mounts.
    lent_volume: Option<String>,
    /// The deployed version, if any.
    deployed: Option<Deployed>,
}

#[derive(Debug, Default)]
struct Deployed {
    /// Targets of the anonymous volumes.
    anonymous: BTreeSet<String>,
    /// The container port of the first route.
    port: Option<u16>,
}

/// Returns the completed project, and diagnostics. If an image cannot be inspected, its service
/// keeps the choices of the `stored` job.
pub(super) async fn complete(
    api: &Namespace<'_>,
    project: &Project,
    stored: Option<&Job>,
    options: &Options,
    cluster: &Cluster,
    can_build: bool,
) -> (Project, Vec<Diagnostic>) {
    let (mut completed, mut warnings) = (project.clone(), Vec::new());
    let mut images: BTreeMap<(String, String), Option<Image>> = BTreeMap::new();
    for service in &mut completed.services {
        let facts = Facts::of(project, service, stored, options, cluster);
        // Only a caller with the project's directory can build.
        let must_exist = service.is_only_built() && !can_build;
        if !facts.needs_image(service) && !must_exist {
            continue;
        }
        let platform = service.platform.as_ref().map_or("", Text::as_str);
        let key = (service.image.as_str().to_owned(), platform.to_owned());
        if !images.contains_key(&key) {
            let mut query = vec![("image", key.0.as_str()), ("platform", platform)];
            query.extend(options.node.as_deref().map(|node| ("node_id", node)));
            images.insert(key.clone(), api.send(inspect_image().query(&query)).await.ok());
        }
        if must_exist && images[&key].is_none() {
            let message = format!("the node has not built the image of `{}`", service.name);
            let error = Diagnostic::error(service.location_of("build"), message);
            warnings.push(error.with_hint("run `stead compose up` in the project's directory"));
        }
        warnings.extend(facts.apply(service, images[&key].as_ref()));
        if let Some(name) = facts.lent_volume {
            completed.volumes.insert(name.clone(), Volume { name, ..Volume::default() });
        }
    }
    (completed, warnings)
}

fn is_anonymous(mount: &Mount) -> bool {
    matches!(mount.kind, MountKind::Volume { source: None, .. })
}

impl Deployed {
    fn find(job: &Job, project: &str, service: &str) -> Option<Self> {
        let (group, task) = job.task_groups.iter().find_map(|it| Some((it, it.task(service)?)))?;
        let (prefix, config) = (format!("{project}_{service}"), task.config.as_ref()?);
        let mounts = named_mounts(config).into_iter();
        let own = mounts.filter(|it| it.name.starts_with(&derived_name(&prefix, it.target)));
        let mut ports = group.networks.iter().flat_map(|network| &network.dynamic_ports);
        let port = ports.find(|port| items(config, "ports").iter().any(|it| *it == port.label));
        let port = port.and_then(|port| port.to.try_into().ok());
        Some(Self { anonymous: own.map(|it| it.target.to_owned()).collect(), port })
    }
}

impl Facts {
    fn of(
        project: &Project,
        service: &Service,
        stored: Option<&Job>,
        options: &Options,
        cluster: &Cluster,
    ) -> Self {
        let (name, all) = (&service.name, || project.services.iter());
        let is_awaited = all()
            .flat_map(|other| &other.depends_on)
            .any(|it| it.service == *name && it.condition == Condition::Healthy);
        let test = service.healthcheck.as_ref().map(|check| &check.test);
        let volume = image_volume::name_in_project(&project.name, name, 0);
        let is_shared = all().flat_map(|other| &other.volumes_from).any(|(from, _)| from == name);
        let has_image_volume = cluster.may_have_volume(&volume);
        let is_lent = is_shared && has_image_volume && isolation::choice(project).is_some();
        Self {
            needs_port: needs_image_port(service, options),
            needs_healthcheck: !matches!(test, Some(HealthTest::Command(_) | HealthTest::Shell(_)))
                && is_awaited,
            is_shared,
            has_image_volume,
            lent_volume: is_lent.then_some(volume),
            deployed: stored.and_then(|job| Deployed::find(job, &project.name, name)),
        }
    }

    fn needs_image(&self, service: &Service) -> bool {
        let written = service.volumes.iter().filter(|mount| is_anonymous(mount));
        let written: BTreeSet<String> = written.map(|mount| mount.target.clone()).collect();
        let has_changed = self.deployed.as_ref().is_some_and(|old| old.anonymous != written);
        self.needs_port || self.needs_healthcheck || self.is_shared || has_changed
    }

    fn apply(&self, service: &mut Service, image: Option<&Image>) -> Vec<Diagnostic> {
        if self.needs_port {
            let exposed = image.iter().flat_map(|image| &image.exposed_ports);
            let mut ports: BTreeSet<u16> =
                exposed.filter_map(|it| it.trim_end_matches("/tcp").parse().ok()).collect();
            ports.extend(self.deployed.as_ref().filter(|_| image.is_none()).and_then(|it| it.port));
            ports.remove(&0);
            let entry = |first| (PortRange { first, last: first }, Protocol::Tcp);
            service.expose.extend(ports.into_iter().map(entry));
        }
        let paths: Vec<String> = match image {
            Some(image) => image.volumes.iter().filter_map(|path| target(path)).collect(),
            None => self.deployed.iter().flat_map(|old| &old.anonymous).cloned().collect(),
        };
        let mut warnings: Vec<_> = paths.iter().filter_map(|it| self.place(service, it)).collect();
        let is_off = service.healthcheck.as_ref().is_some_and(|it| it.test == HealthTest::Disabled);
        if self.needs_healthcheck && (is_off || image.is_some_and(|it| !it.has_healthcheck)) {
            let (name, at) = (&service.name, service.location_of("healthcheck"));
            let message = format!("`{name}` has no health check, so it is healthy once it runs");
            let hint = "set `healthcheck.test`, or depend on `service_started`";
            warnings.push(Diagnostic::warning(at, message).with_hint(hint));
        }
        warnings
    }

    /// Keeps the data of the `VOLUME` at `path` where it is, whether or not the file lists the path.
    fn place(&self, service: &mut Service, path: &str) -> Option<Diagnostic> {
        let was_anonymous = self.deployed.as_ref().map(|old| old.anonymous.contains(path));
        if was_anonymous == Some(false) && self.has_image_volume {
            service.volumes.retain(|mount| !(is_anonymous(mount) && mount.target == path));
        }
        let mut mounted = service.volumes.iter().filter(|mount| mounts::of_image(mount).is_none());
        if mounted.any(|mount| Path::new(path).starts_with(&mount.target)) {
            return None;
        }
        let (location, target) = (service.location.clone(), path.to_owned());
        if was_anonymous == Some(true) || (self.is_shared && !self.has_image_volume) {
            let kind = MountKind::Volume { source: None, nocopy: false, subpath: None };
            service.volumes.push(Mount { location, kind, target, read_only: false });
            return None;
        }
        if self.lent_volume.is_some() {
            let subpath = Some(image_volume::dir_name(Path::new(path)));
            let kind =
                MountKind::Volume { source: self.lent_volume.clone(), nocopy: true, subpath };
            service.volumes.push(Mount { location, kind, target, read_only: false });
            return None;
        }
        let message = format!("`volumes_from` does not share {path}, which already has a volume");
        let hint = "copy its data to a named volume, and mount that";
        self.is_shared.then(|| Diagnostic::warning(&location, message).with_hint(hint))
    }
}

/// Returns a `VOLUME` path in the form of a mount's target.
fn target(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    (!parts.is_empty() && !parts.contains(&"..")).then(|| format!("/{}", parts.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_its_image_a_service_keeps_its_port_and_its_data() {
        let deployed = Deployed { anonymous: ["/data".to_owned()].into(), port: Some(3000) };
        let facts = Facts { needs_port: true, deployed: Some(deployed), ..Facts::default() };
        let completed = |image: Option<&Image>| {
            let mut service = Service::default();
            assert_eq!(facts.apply(&mut service, image), []);
            (service.expose[0].0.first, service.volumes.len())
        };
        assert_eq!(completed(None), (3000, 1));
        let exposed_ports = ["53/udp", "8096/tcp"].map(str::to_owned).into();
        assert_eq!(completed(Some(&Image { exposed_ports, ..Image::default() })), (8096, 0));
    }
}
