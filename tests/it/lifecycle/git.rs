//! The repository of the project `site`, its pushes, and the invariant that its commit runs.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::succeed;

use super::apps::{SITE, compose_file};
use super::model::Trace;
use super::perform::{Failure, Outcome, request};
use super::sequence::Action;
use super::world::{World, items, text, until};
use super::writers::Writers;
use crate::git::Daemon;

const ROUTE: &str = "git/repository/site";
/// A tracked file beside the records. Each commit changes it.
const VERSION_FILE: &str = "uploads/version";

pub(super) fn serve(dir: &Path) -> Daemon {
    let repository = dir.join(SITE);
    fs::create_dir_all(repository.join("uploads")).unwrap();
    Daemon::serve(&repository)
}

fn git(world: &World, arguments: &str) -> String {
    let mut git = Command::new("git");
    git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]).args(arguments.split(' '));
    succeed(git.current_dir(world.dir.join(SITE))).trim().to_owned()
}

fn commit(world: &World, version: &str) -> String {
    let (dir, mut file) = (world.dir.join(SITE), compose_file(SITE, &world.images.registry.host));
    if version == "bad" {
        file["services"]["web"]["command"] =
            json!(["/bin/sh", "/app.sh", "web", "bad", "/uploads"]);
    }
    git(world, "init -q");
    fs::write(dir.join("compose.yaml"), file.to_string()).unwrap();
    let number = git(world, "rev-list --all --count");
    fs::write(dir.join(VERSION_FILE), format!("{version} {number}")).unwrap();
    git(world, "add .");
    git(world, "commit -m change");
    git(world, "rev-parse HEAD")
}

/// Returns the repository, unless it is being checked or deployed.
pub(super) fn idle(world: &World) -> Result<Value, String> {
    let found = world.get(ROUTE);
    let is_busy = matches!(text(&found["Status"]), "checking" | "deploying");
    if is_busy { Err(world.get(&format!("{ROUTE}/log")).to_string()) } else { Ok(found) }
}

/// Deploys a new `good` or `bad` commit. A bad one counts as a success if it is rolled back.
pub(super) fn push(world: &World, version: &str) -> Outcome {
    let (id, none) = (commit(world, version), &Value::Null);
    if world.get(ROUTE).is_null() {
        let url = format!("git://10.0.0.1{}/{SITE}/.git", world.dir.display());
        world.cli(0, &format!("git add -name {SITE} {url}")).map_err(Failure::Unknown)?;
        // Otherwise a poll could deploy a commit during another step.
        request(world, "PUT", &format!("{ROUTE}/pause"), none)?;
    } else {
        request(world, "PUT", &format!("{ROUTE}/deploy"), none)?;
    }
    let found = until(|| idle(world));
    let own = items(&found["Deployments"]).find(|it| it["Commit"] == id.as_str());
    let own = own.ok_or_else(|| Failure::Reported(found["Problem"].to_string()))?;
    assert!(version == "good" || own["Status"] == "failed", "a broken commit succeeds: {own}");
    let is_expected = match version {
        "good" => own["Status"] == "deployed",
        _ => text(&own["Message"]).contains("The previous commit is running"),
    };
    if is_expected { Ok(own.clone()) } else { Err(Failure::Reported(own.to_string())) }
}

/// The service has the files of the commit that stead reports, which is a good one.
pub(super) fn check(world: &World, trace: &Trace, writers: &Writers) {
    let Some((_, process)) = writers.processes().find(|it| it.0 == "web") else { return };
    let current = world.get(ROUTE)["CurrentCommit"].clone();
    let found = fs::read_to_string(process.join("root").join(VERSION_FILE)).unwrap();
    let expected = git(world, &format!("show {}:{VERSION_FILE}", text(&current)));
    assert!(found == expected, "the files are of another commit: {found}, not {expected}");
    assert!(found.starts_with("good"), "a broken commit remains: {current}");
    if let [(Action::GoodPush, Ok(own))] = &trace.outcomes[..] {
        assert!(own["Commit"] == current, "a deployed commit does not run: {own}");
    }
}
