//! Performs an action as an operator would, and returns what stead reported.

use std::fs;

use serde_json::{Value, json};

use super::apps::{App, Kind, SERVICES, STORES, app_of, compose_file, store};
use super::host::Disk;
use super::model::Model;
use super::sequence::Action;
use super::world::{HOSTS, World, items, text, until};
use super::{boot, departures, failover, git, projects, sleep, undo};

/// The report of a success.
pub(super) type Outcome = Result<Value, Failure>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The action has nothing to work on, and sent no request.
    Skipped,
    /// stead refused the action, or reported that it failed.
    Reported(String),
    /// The action may have taken effect, in part or in full.
    Unknown(String),
}

pub(super) fn perform(world: &World, model: &Model, action: Action) -> Outcome {
    let none = &Value::Null;
    match action {
        Action::Up(app) => compose(world, model, app, "up"),
        Action::Stop(app) => request(world, "DELETE", &format!("job/{app}"), none),
        Action::Down(app) => compose(world, model, app, "down"),
        Action::DownWithVolumes(app) => compose(world, model, app, "down -volumes"),
        Action::Compose(verb, service) if model.seen.modes.contains_key(service) => {
            compose(world, model, app_of(service), &verb.command(service))
        }
        Action::Compose(..) => Err(Failure::Skipped),
        Action::Project(change, app) => projects::perform(world, change, app),
        Action::GoodPush => git::push(world, "good"),
        Action::BadPush => git::push(world, "bad"),
        Action::GoodUpdate(service) => {
            publish(world, model, service, "good");
            update(world, app_of(service), "", "applied")
        }
        Action::BadUpdate(service) => {
            publish(world, model, service, "bad");
            update(world, app_of(service), "", "rolled-back")
        }
        Action::Rollback(app) => update(world, app, "?rollback=true", "rolled-back"),
        Action::Undo(app) => undo::perform(world, app, false),
        Action::UndoDefinition(app) => undo::perform(world, app, true),
        Action::Backup => follow(world, &request(world, "PUT", "backup/run", none)?),
        Action::Prune => follow(world, &request(world, "PUT", "backup/prune", none)?["Operation"]),
        Action::Restore(app, _) => restore(world, model, action, json!({"Job": app})),
        Action::RestoreVolume(name) => {
            restore(world, model, action, json!({"Volume": store(name).volume()}))
        }
        Action::PutBack(app) => put_back(world, model, app),
        Action::Move(app) => {
            let to = HOSTS[1 - model.seen.homes[app]];
            let body = json!({"Job": app, "To": to, "Overwrite": true});
            let path = format!("moves?id={}", text(&request(world, "PUT", "moves", &body)?["ID"]));
            result("succeeded", || world.get(&path)[0].clone())
        }
        Action::Failover(app, source) => failover::perform(world, model, app, source),
        Action::Sleep(app) => sleep::perform(world, "sleep", app),
        Action::Wake(app) => sleep::perform(world, "wake", app),
        Action::Rebuild => rebuild(world, &model.source(action).ok_or(Failure::Skipped)?.id),
        Action::Cancel => {
            let operations = world.get("operations");
            let id = operations[0]["ID"].as_str().ok_or(Failure::Skipped)?;
            request(world, "PUT", &format!("operations/cancel?id={id}"), none)
        }
        Action::CollectGarbage => request(world, "PUT", "system/gc", none),
        Action::Kill(host) => inject(|| world.host(host).kill_agent()),
        Action::Reboot(host) => inject(|| world.host(host).reboot()),
        Action::SlowShutdown => inject(|| boot::slow_shutdown(world)),
        Action::LateDisks(host) => inject(|| boot::late_disks(world, model, host)),
        Action::Break(app, disk, fault) => {
            inject(|| world.host(model.seen.homes[app]).break_disk(disk, fault))
        }
        Action::Depart(host, how) => departures::depart(world, model, host, how),
        Action::DiskFailure => departures::fail_disk(world, model),
        Action::TargetDown => inject(|| world.take_target_down()),
        Action::Repair => inject(|| world.repair()),
    }
}

#[expect(clippy::unnecessary_wraps, reason = "a fault is an action that always succeeds")]
fn inject(fault: impl FnOnce()) -> Outcome {
    fault();
    Ok(Value::Null)
}

pub(super) fn request(world: &World, method: &str, path: &str, body: &Value) -> Outcome {
    match world.send(method, path, body) {
        Ok(it) if it.status == 200 => Ok(serde_json::from_str(&it.body).unwrap_or_default()),
        Ok(it) => Err(Failure::Reported(format!("{} {}", it.status, it.body))),
        Err(error) => Err(Failure::Unknown(error.to_string())),
    }
}

fn compose(world: &World, model: &Model, app: App, command: &str) -> Outcome {
    let home = model.seen.homes[app];
    let file = world.host(home).on_disk(&format!("/srv/{app}/compose.yaml"));
    if !file.exists() {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        let mut content = compose_file(app, &world.images.registry.host);
        let is_automatic = model.has_departures && app == departures::AUTOMATIC;
        if is_automatic {
            content["x-stead-failover"] = "auto".into();
        }
        if is_automatic || model.standbys.contains(&app) {
            content["x-stead-standby"] = true.into();
            content["x-stead-standby-interval"] =
                super::setting("COPY_INTERVAL").unwrap_or_else(|| "1s".to_owned()).into();
        }
        if model.sleepers.contains(&app) {
            sleep::enable(&mut content);
        }
        fs::write(file, content.to_string()).unwrap();
    }
    let flags = if command == "up" { super::access::flags(app) } else { "" };
    let printed = world.cli(home, &format!("compose -f /srv/{app}/compose.yaml {command} {flags}"));
    printed.map(Value::from).map_err(Failure::Unknown)
}

/// Polls `report` until its operation has ended. `success` is the expected status.
pub(super) fn result(success: &str, report: impl Fn() -> Value) -> Outcome {
    let report = until(|| {
        let report = report();
        if report["Status"] == "running" { Err(report.to_string()) } else { Ok(report) }
    });
    if report.is_null() {
        Err(Failure::Unknown("the operation is not listed".to_owned()))
    } else if report["Status"] == success {
        Ok(report)
    } else {
        let fields = ["Status", "Error", "Explanation", "Text", "Hint"].map(|it| text(&report[it]));
        Err(Failure::Reported(fields.join(" ")))
    }
}

fn follow(world: &World, operation: &Value) -> Outcome {
    result("succeeded", || world.get(&format!("backup/operation?id={}", text(&operation["ID"]))))
}

/// Pushes an image of `service`. An update applies to the whole job, so the tags of its other services
/// return to the builds that they run.
fn publish(world: &World, model: &Model, service: &str, version: &str) {
    for (other, _) in SERVICES.into_iter().filter(|it| it.0 != service && it.1 == app_of(service)) {
        world.images.push_build(other, "good", model.builds[other]);
    }
    world.images.push(service, version);
}

fn update(world: &World, app: App, query: &str, success: &str) -> Outcome {
    let run = request(world, "PUT", &format!("updates/apply{query}"), &json!({"JobID": app}))?;
    result(success, || {
        let updates = world.get(&format!("updates?job={app}"));
        items(&updates["History"]).find(|it| it["ID"] == run["ID"]).cloned().unwrap_or_default()
    })
}

fn restore(world: &World, model: &Model, action: Action, mut body: Value) -> Outcome {
    body["BackupID"] = model.source(action).ok_or(Failure::Skipped)?.id.as_str().into();
    let plan = request(world, "PUT", "backup/restore", &body)?;
    with_plan(&plan, follow(world, &plan["Operation"]))
}

fn put_back(world: &World, model: &Model, app: App) -> Outcome {
    let none = &Value::Null;
    let id = &model.seen.newest_in_trash(app).ok_or(Failure::Skipped)?.id;
    let restore = |id: &str| {
        let plan = request(world, "GET", &format!("trash/plan?id={id}"), none).unwrap_or_default();
        let started = request(world, "PUT", &format!("trash/restore?id={id}"), none)?;
        with_plan(&plan, follow(world, &started))
    };
    restore(id).or_else(|failure| match &failure {
        Failure::Reported(text) if text.contains("is a standby copy") => {
            restore(&text.split_once("trash restore ").unwrap().1[..8])
        }
        _ => Err(failure),
    })
}

/// Adds the confirmed plan to the outcome of an action that may have taken effect.
pub(super) fn with_plan(plan: &Value, outcome: Outcome) -> Outcome {
    match outcome {
        Err(Failure::Unknown(text)) => Err(Failure::Unknown(format!("{text} {plan}"))),
        other => other.map(|report| json!([plan, report])),
    }
}

fn rebuild(world: &World, backup: &str) -> Outcome {
    world.repair();
    for index in 0..2 {
        world.host(index).replace();
    }
    for (index, flag) in ["-new-cluster", "-join 10.0.0.2"].into_iter().enumerate() {
        let command = format!(
            "backup restore -all -yes -backup {backup} -key-file {}/key -node {} {flag} {}",
            world.dir.display(),
            HOSTS[index],
            world.target().display()
        );
        if let Err(output) = world.cli(index, &command) {
            panic!("a good backup does not rebuild a host: {output}");
        }
        world.host(index).start_agent();
        world.get("jobs");
    }
    // A node that joins gets no empty directory for a dumped volume. The hint says to delete it.
    for store in STORES.iter().filter(|it| it.kind == Kind::Dumped) {
        let volumes = world.get("volumes?type=host");
        for volume in items(&volumes).filter(|it| it["Name"] == store.volume().unwrap()) {
            let id = text(&volume["ID"]);
            let path = format!("{}/{id}", Disk::Volumes.mount_point());
            if !(0..2).any(|host| world.host(host).on_disk(&path).exists()) {
                until(|| world.cli(0, &format!("volume delete -yes {id}")));
            }
        }
    }
    request(world, "GET", "status/leader", &Value::Null)
}
