//! Prints Docker's projects, and the plan of an import.

use std::collections::{BTreeMap, BTreeSet};

use stead_client::volume::host::imported::reaches;
use stead_model::docker_socket::is_socket_path;

use super::container::{self, Container, is_anonymous};
use super::files::labelled;
use super::survey::{Inventory, Level, Plan};
use super::{Args, generate, volumes};
use crate::format;
use crate::output::{self, row, table};

pub(super) fn list(docker: &Inventory) {
    let mut projects = container::projects(&docker.containers);
    let mut volumes = BTreeMap::<&str, BTreeSet<&str>>::new();
    for volume in &docker.volumes {
        if let Some(name) = volume.labels.get("com.docker.compose.project") {
            projects.entry(name.to_owned()).or_default();
            volumes.entry(name).or_default().insert(&volume.name);
        }
    }
    if projects.is_empty() {
        return output::line("Docker has no containers or projects");
    }
    let mut rows = vec![row(["Project", "Running", "Volumes", "Files"])];
    for (name, containers) in &projects {
        let running = containers.iter().filter(|it| it.is_running()).count();
        let mut own = volumes.remove(name.as_str()).unwrap_or_default();
        own.extend(containers.iter().flat_map(Container::volumes).map(|(name, _)| name));
        let files = match labelled(containers, "project.config_files").first() {
            Some(file) if file.is_file() => file.display().to_string(),
            Some(file) => format!("{} (missing)", file.display()),
            None if containers.is_empty() => "unknown; import it in its directory".to_owned(),
            None => "none (docker run)".to_owned(),
        };
        rows.push(row([
            name,
            &format!("{running}/{}", containers.len()),
            &own.len().to_string(),
            &files,
        ]));
    }
    output::line(table(&rows));
    output::note("hint: `stead import docker -dry-run PROJECT` shows the plan for a project");
}

/// Names the projects and volumes that an import of all running projects does not include.
pub(super) fn unselected(docker: &Inventory, finished: &[String], copied: &[String]) {
    let mut stopped = container::projects(&docker.containers);
    stopped.retain(|name, all| !finished.contains(name) && !all.iter().any(Container::is_running));
    let volumes = docker.volumes.iter().map(|volume| volume.name.clone());
    let unused =
        volumes.filter(|name| !copied.contains(name) && docker.users(name).next().is_none());
    let lists: [(&str, Vec<String>); 2] = [
        ("stopped projects", stopped.into_keys().collect()),
        ("volumes without a container", unused.collect()),
    ];
    for (kind, names) in lists.iter().filter(|(_, names)| !names.is_empty()) {
        output::note(format!("warning: this import leaves out the {kind}: {}", names.join(", ")));
    }
}

pub(super) fn plan(plan: &Plan, args: &Args) {
    let mut rows = Vec::new();
    for source in &plan.sources {
        let (project, started) = (&source.loaded.project, source.started());
        let verb = if source.generated.is_empty() { "use" } else { "write" };
        let paths = project.files.iter().filter_map(|file| std::path::absolute(file).ok());
        let paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
        let files = format!("{verb} {}", paths.join(", "));
        rows.push(row(["Project", source.name(), &files]));
        for name in source.services(|_| true).union(&started) {
            rows.push(row([
                "Service",
                name,
                if started.contains(name) { "start" } else { "keep stopped" },
            ]));
        }
        let binds = source.containers.iter().flat_map(Container::binds);
        for path in binds.map(|it| &*it.source).collect::<BTreeSet<_>>() {
            let follows = plan.moved.keys().any(|dir| reaches(&volumes::real(path), dir));
            let action = if follows { "follow the volumes to stead" } else { "use in place" };
            rows.extend((!is_socket_path(path)).then(|| row(["Bind mount", path, action])));
        }
        if let Some(file) = source.generated.get(generate::FILE).filter(|_| args.dry_run) {
            output::line(file);
        }
    }
    for (name, image) in &plan.images {
        let copy = format!("copy {}", format::bytes(image.bytes));
        rows.push(row(["Image", name, if image.is_stored { "already in stead" } else { &copy }]));
    }
    for copy in &plan.volumes {
        let short = format!("{:.12} (anonymous)", copy.from);
        let action = format!("copy {} to {}", format::bytes(copy.bytes), copy.to);
        rows.push(row([
            "Volume",
            if is_anonymous(&copy.from) { &short } else { &copy.from },
            &action,
        ]));
    }
    rows.extend(
        plan.replaced.keys().map(|name| row(["Volume", name, "move stead's data to the trash"])),
    );
    rows.extend(
        plan.networks
            .keys()
            .map(|name| row(["Network", name, "remove from Docker, to free its subnet"])),
    );
    rows.extend(
        plan.external_networks.keys().map(|name| row(["Network", name, "define in stead"])),
    );
    rows.extend(
        plan.ingress_file.iter().map(|it| row(["Ingress", &it.0.to_string_lossy(), "write"])),
    );
    output::line(table(&rows));
    plan.notes.iter().for_each(output::line);
    for (dir, bytes) in plan.space.values() {
        let free = format::bytes(stead_sys::fs::free_bytes(dir).unwrap_or(0));
        output::line(format!(
            "Space needed in {}: {}, of {free} free",
            dir.display(),
            format::bytes(*bytes)
        ));
    }
}

/// Prints the findings, and returns whether they allow the import.
pub(super) fn findings(plan: &Plan, args: &Args) -> bool {
    let mut is_allowed = true;
    for (level, problem, hint) in &plan.findings {
        let is_error = *level == Level::Error || (*level == Level::Risk && !args.force);
        is_allowed &= !is_error;
        let force = if is_error && *level == Level::Risk { "; -force accepts this" } else { "" };
        let hint = if hint.is_empty() { String::new() } else { format!("\nhint: {hint}{force}") };
        output::note(format!("{}: {problem}{hint}", if is_error { "error" } else { "warning" }));
    }
    is_allowed
}
