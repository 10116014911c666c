//! The lifecycle test: random sequences of operations and faults on a real cluster, whose apps write
//! numbered records. docs/internals/testing.md describes its variables. `lived_in` runs an owner's
//! operations on the same hosts, with real programs.
//!
//! | To add | Change |
//! |---|---|
//! | A kind of storage | `STORES` in `apps` |
//! | An action | `Action` and its weights in `sequence`, `perform`, and its rights and effect in `model` |
//! | A command for one service | `Verb` in `containers`, and its weights in `sequence` |
//! | A change of a project's record | `Change` in `projects`, and its weights in `sequence` |
//! | An invariant | `Model::check`, or `access`, `alerts`, `containers`, `network` and `undo` |

mod access;
mod alerts;
mod apps;
mod boot;
mod containers;
mod departures;
mod failover;
mod git;
mod host;
mod http;
mod images;
mod late_disks;
mod lived_in;
mod model;
mod network;
mod observe;
mod outages;
mod perform;
mod projects;
mod records;
mod registry;
mod run;
mod sequence;
mod sleep;
mod undo;
mod user_namespaces;
mod world;
mod writers;

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use host::{Disk, DiskFault};
use sequence::Step;
use stead_testkit::{require_program, require_root};

use crate::STEAD;

/// Length of the sequences of the fixed seeds.
const SHORT: usize = 16;

fn setting<T: FromStr>(name: &str) -> Option<T> {
    let name = format!("STEAD_TEST_LIFECYCLE_{name}");
    let value = std::env::var(&name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("invalid {name} `{value}`")))
}

fn binary() -> PathBuf {
    setting("BINARY").unwrap_or_else(|| STEAD.into())
}

fn is_supported() -> bool {
    require_root() && require_program("docker-registry") && require_program("sqlite3")
}

/// Reads a list such as `1-20,33`.
fn numbers(name: &str) -> Option<Vec<usize>> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        first.parse::<usize>().unwrap()..=last.parse().unwrap()
    };
    Some(setting::<String>(name)?.split_terminator(',').flat_map(range).collect())
}

/// Runs the steps of a seed that have the indexes `selected`. Returns the report of a failure.
fn failure_of(seed: usize, selected: &[usize]) -> Option<String> {
    let all = sequence::generate(seed as u64, selected.iter().max().map_or(0, |last| last + 1));
    let attempt = |label: &str, indexes: &[usize]| {
        let steps: Vec<_> = indexes.iter().map(|index| all[*index].clone()).collect();
        run::run(&binary(), &format!("{label} {seed}"), &steps)
    };
    let first = attempt("seed", selected)?;
    eprintln!("seed {seed} failed: {}\n{}", first.message, first.diagnosis);
    let deadline = Instant::now() + Duration::from_secs(setting("SHRINK_SECONDS").unwrap_or(180));
    let is_same =
        |it: run::Violation| it.message.split(':').next() == first.message.split(':').next();
    let short = sequence::shrink(selected[..first.steps].to_vec(), |rest| {
        Instant::now() < deadline && attempt("shortened seed", rest).is_some_and(is_same)
    });
    let steps: Vec<_> = short.iter().map(|index| format!("{index:5}  {}", all[*index])).collect();
    let indexes: Vec<_> = short.iter().map(ToString::to_string).collect();
    Some(format!(
        "seed {seed}: {}\n{}\nhint: repeat it in lifecycle::campaign with \
         STEAD_TEST_LIFECYCLE_SEEDS={seed} STEAD_TEST_LIFECYCLE_ONLY={}",
        first.message,
        steps.join("\n"),
        indexes.join(",")
    ))
}

fn assert_seeds(seeds: &[usize], length: usize) {
    if !is_supported() {
        return;
    }
    let selected = numbers("ONLY").unwrap_or_else(|| (0..length).collect());
    let queue = Mutex::new(seeds.iter());
    let work = || {
        let seeds = std::iter::from_fn(|| queue.lock().unwrap().next());
        seeds.filter_map(|seed| failure_of(*seed, &selected)).collect::<Vec<_>>()
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let parallel = setting::<usize>("PARALLEL").unwrap_or(4).max(1);
        let threads: Vec<_> = (0..parallel).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    eprintln!("{} seeds passed {} steps each", seeds.len(), selected.len());
}

/// Together these seeds have every kind of fault and operation.
#[test]
fn fixed_seeds_keep_every_record() {
    use sequence::Action::{LateDisks, SlowShutdown};
    let seeds = [37_usize, 141, 219];
    let steps = seeds.map(|seed| sequence::generate(seed as u64, SHORT)).concat();
    for action in [SlowShutdown, LateDisks(0), LateDisks(1)] {
        assert!(steps.contains(&Step::of(action)), "no seed has {action:?}");
    }
    assert_seeds(&seeds, SHORT);
}

/// Sequences that have found faults. Unlike a seed's, they do not change with the generator.
#[test]
fn known_sequences_keep_every_record() {
    use sequence::Action::{
        Backup, Break, Down, DownWithVolumes, Move, PutBack, Rebuild, Repair, Stop, Up,
    };
    let missing = |app, disk| Break(app, disk, DiskFault::Missing);
    let actions = [
        // A volume is deleted while its disk is missing.
        &[missing("shop", Disk::Volumes), DownWithVolumes("shop"), Repair][..],
        &[DownWithVolumes("notes"), PutBack("notes"), Up("notes"), Up("shop")],
        // A dump is on the client, and both hosts have the project's files.
        &[Move("shop"), Move("shop"), Stop("photos"), Backup, Rebuild],
        // No task has used the disk since the rebuild.
        &[missing("photos", Disk::Archive), Up("photos"), Repair],
    ];
    let mut steps: Vec<Step> = actions.concat().into_iter().map(Step::of).collect();
    // A job is purged after the state is saved, and before its bind mount is.
    steps.extend([Step::of(Move("notes")), Step(vec![(Backup, 0), (Down("notes"), 300)])]);
    steps.push(Step::of(Rebuild));
    assert_steps("known", &steps);
}

#[test]
fn known_container_states_survive_operations() {
    use containers::Verb::{Kill, Pause, Restart, Run, Start, Stop, Unpause};
    use sequence::Action::{
        self, Backup, Compose, GoodUpdate, Move, Reboot, Rebuild, Restore, Rollback, Up,
    };
    let actions = [
        // An ended one-off container is no user of the volumes.
        &[Compose(Run, "editor"), GoodUpdate("editor"), Compose(Run, "editor"), Rollback("notes")]
            [..],
        &[Compose(Stop, "editor"), Compose(Pause, "library"), Compose(Kill, "db")],
        &[Backup, Action::Kill(0), Compose(Unpause, "library"), Reboot(0), Compose(Start, "db")],
        &[Compose(Restart, "editor"), Compose(Stop, "editor"), Restore("notes", 0), Move("notes")],
        &[Compose(Pause, "library"), Restore("photos", 0), Up("notes"), Rebuild],
    ];
    assert_steps("states", &actions.concat().into_iter().map(Step::of).collect::<Vec<_>>());
}

#[test]
fn known_removals_of_containers_keep_every_record() {
    use containers::Verb::{
        Down, DownWithVolumes, Recreate, Remove, RemoveWithVolumes, RenewVolumes, Stop,
    };
    use sequence::Action::{Backup, BadUpdate, Compose, Move, PutBack, Up};
    let actions = [
        &[Compose(Recreate, "cache"), Compose(Remove, "library"), Up("photos")][..],
        &[Compose(RenewVolumes, "editor"), Compose(RemoveWithVolumes, "editor"), PutBack("notes")],
        &[Move("notes"), Up("notes"), Compose(DownWithVolumes, "library"), Up("photos")],
        // No container could show that the image is bad.
        &[Compose(Down, "db"), Backup, BadUpdate("db"), Up("shop")],
        // The first host still has the container from before the move.
        &[Move("shop"), Compose(Down, "db"), Move("shop"), Up("shop")],
    ];
    let mut steps: Vec<Step> = actions.concat().into_iter().map(Step::of).collect();
    // The update waits for the backup, and has no lease yet.
    steps.push(Step(vec![(Backup, 0), (BadUpdate("db"), 0), (Compose(Stop, "db"), 300)]));
    steps.push(Step::of(Up("shop")));
    assert_steps("removals", &steps);
}

#[test]
fn known_changes_of_projects_survive_operations() {
    use projects::Change::{Delete, Revert, SaveText, SetValue, Start, Stop};
    use sequence::Action::{
        Backup, CollectGarbage, GoodUpdate, Move, Project, Rebuild, Restore, Rollback, Up,
    };
    let notes = |change| Project(change, "notes");
    let actions = [
        &[notes(SetValue), Backup, notes(SaveText), notes(SetValue), Restore("notes", 0)][..],
        &[GoodUpdate("editor"), notes(SetValue), Rollback("notes"), Move("notes"), notes(Revert)],
        &[notes(Stop), CollectGarbage, notes(Start), notes(Delete), Up("notes")],
        &[notes(Delete), Restore("notes", 0), Rebuild, notes(SetValue)],
    ];
    assert_steps("projects", &actions.concat().into_iter().map(Step::of).collect::<Vec<_>>());
}

#[test]
fn known_pushes_survive_operations() {
    use apps::SITE;
    use sequence::Action::{Backup, BadPush, GoodPush, GoodUpdate, Kill, Move, Rebuild, Restore};
    let mut steps = [BadPush, GoodUpdate("web"), GoodPush].map(Step::of).to_vec();
    steps.extend([
        // The push waits for the lease.
        Step(vec![(Move(SITE), 0), (GoodPush, 300)]),
        Step(vec![(Restore(SITE, 0), 0), (BadPush, 300)]),
        Step(vec![(Backup, 0), (GoodPush, 100)]),
        Step(vec![(BadPush, 0), (Move(SITE), 1200)]),
        Step(vec![(BadPush, 0), (Kill(0), 1200)]),
    ]);
    steps.extend([Rebuild, GoodPush].map(Step::of));
    assert_steps("pushes", &steps);
}

#[test]
fn known_undos_return_code_and_data_together() {
    use sequence::Action::{
        BadPush, GoodPush, GoodUpdate, Kill, Move, PutBack, Restore, Undo, UndoDefinition,
    };
    let (update, undo) = (GoodUpdate("editor"), Undo("notes"));
    let actions = [
        &[update, undo, undo, Restore("notes", 0), undo, Restore("notes", 0), PutBack("notes")][..],
        &[update, UndoDefinition("notes"), update, Move("notes"), undo],
        &[GoodPush, BadPush, Undo(apps::SITE), update],
    ];
    let mut steps: Vec<Step> = actions.concat().into_iter().map(Step::of).collect();
    steps.push(Step(vec![(undo, 0), (Kill(0), 600)]));
    assert_steps("undos", &steps);
}

#[test]
fn known_failovers_survive_operations() {
    use failover::Source::{Healthy, Rejected};
    use sequence::Action::{
        Backup, BadUpdate, Failover, GoodUpdate, Kill, Move, Rebuild, Restore, Rollback,
    };
    let (planned, forced) = (Failover("notes", Healthy), Failover("notes", Rejected));
    let actions = [
        &[planned, Backup, GoodUpdate("editor"), Rollback("notes"), forced, Restore("notes", 0)][..],
        &[GoodUpdate("editor"), planned, Rollback("notes"), BadUpdate("editor"), Move("notes")],
        &[planned, Failover("shop", Rejected), Backup],
    ];
    let mut steps: Vec<Step> = actions.concat().into_iter().map(Step::of).collect();
    steps.extend([
        Step(vec![(planned, 0), (Kill(0), 2400)]),
        Step(vec![(forced, 0), (Backup, 1200)]),
    ]);
    steps.extend([Backup, Rebuild, planned].map(Step::of));
    assert_steps("failovers", &steps);
}

#[test]
fn known_departures_and_a_disk_failure_keep_every_record() {
    use departures::Departure::{Drain, Shutdown, StoppedAgent};
    use sequence::Action::{Depart, DiskFailure, Failover};
    let back = Failover(departures::AUTOMATIC, failover::Source::Healthy);
    let events = [Depart(1, Shutdown), Depart(1, StoppedAgent), Depart(1, Drain), DiskFailure];
    assert_steps("departures", &events.map(|it| [back, it].map(Step::of)).concat());
}

#[test]
fn known_departures_of_the_only_voter_fence_nothing() {
    use departures::Departure::{Shutdown, StoppedAgent};
    use sequence::Action::Depart;
    assert_steps("voter", &[StoppedAgent, Shutdown].map(|how| Step::of(Depart(0, how))));
}

#[test]
fn known_operations_on_sleeping_apps_keep_every_record() {
    use containers::Verb::{Start, Stop};
    use failover::Source::{Healthy, Rejected};
    use sequence::Action::{
        Backup, BadUpdate, CollectGarbage, Compose, Failover, GoodUpdate, Kill, Move, Reboot,
        Rebuild, Restore, Sleep, Wake,
    };
    let (notes, photos) = (Sleep("notes"), Sleep("photos"));
    let actions = [
        &[
            notes,
            photos,
            Kill(0),
            CollectGarbage,
            Backup,
            Wake("notes"),
            notes,
            Restore("notes", 0),
        ][..],
        &[GoodUpdate("cache"), notes, BadUpdate("editor"), notes, GoodUpdate("editor")],
        &[notes, Failover("notes", Healthy), notes, Failover("notes", Rejected)],
        &[notes, Move("notes"), notes, Compose(Stop, "editor"), Compose(Start, "editor")],
        &[photos, Reboot(0), Wake("photos"), notes, photos],
    ];
    let mut steps: Vec<Step> = actions.concat().into_iter().map(Step::of).collect();
    steps.extend([Step(vec![(Backup, 0), (Wake("notes"), 300)]), Step::of(Rebuild)]);
    assert_steps("sleep", &steps);
}

#[test]
fn known_toggles_of_user_namespaces_keep_every_record() {
    use containers::Verb::{Recreate, Run, Stop};
    use projects::Change::{Revert, ToggleNamespace};
    use sequence::Action::{
        Backup, BadUpdate, Compose, Kill, Move, Project, Reboot, Rebuild, Restore,
    };
    let [notes, photos, shop] = apps::DIRECTORY_APPS.map(|app| Project(ToggleNamespace, app));
    let actions = [
        &[notes, photos, shop, Backup, notes, Compose(Run, "editor"), Restore("notes", 0)][..],
        &[notes, BadUpdate("editor"), Move("notes"), notes, Project(Revert, "notes")],
        &[Compose(Stop, "db"), shop, Reboot(0), Restore("photos", 0)],
        &[Compose(Recreate, "cache"), photos],
    ];
    let mut steps: Vec<Step> = actions.concat().into_iter().map(Step::of).collect();
    steps.extend([Step(vec![(photos, 0), (Kill(0), 600)]), Step(vec![(Backup, 0), (notes, 300)])]);
    steps.push(Step::of(Rebuild));
    assert_steps("namespaces", &steps);
}

#[test]
fn known_faults_each_raise_an_alert_while_another_is_open() {
    use sequence::Action::{Backup, BadUpdate, Break, Down, Repair, TargetDown, Up};
    let missing = |app, disk| Break(app, disk, DiskFault::Missing);
    let actions = [
        &[Down("photos"), Backup, Up("photos"), BadUpdate("editor")][..],
        &[missing("photos", Disk::Archive), Backup, missing("notes", Disk::Volumes), Backup],
        &[TargetDown, Backup, Repair, Backup],
    ];
    assert_steps("alerts", &actions.concat().into_iter().map(Step::of).collect::<Vec<_>>());
}

fn assert_steps(label: &str, steps: &[Step]) {
    if is_supported()
        && let Some(violation) = run::run(&binary(), label, steps)
    {
        panic!("{}\n{}", violation.message, violation.diagnosis);
    }
}

#[test]
fn campaign() {
    let seeds = numbers("SEEDS")
        .unwrap_or_else(|| vec![1, 2, 1001, 1002, 2001, 4001, 5001, 6001, 7001, 8001]);
    assert_seeds(&seeds, setting("STEPS").unwrap_or(50));
}
