//! Seeded sequences of the table's operations on one server.
//!
//! A sequence leaves out the known failures, whose effects would spread to its later steps. It thus
//! covers more as that list shrinks.

use super::description::{App, DESCRIPTION};
use super::findings::{KNOWN, Known, SERVER, Stage};
use super::operations::{self, OPERATIONS, Operation};
use super::server::{Server, lock};
use super::{assert_findings, audit};
use crate::agent::cluster::rng::Rng;
use crate::lifecycle::{binary, numbers, setting};

/// The operations that need a single server. The last two end with three.
const ON_ONE_HOST: [&str; 4] = ["rebuild", "move_server", "grow", "fail_over"];
/// The number of apps that a sequence starts with, besides those that are linked to them.
const APP_COUNT: usize = 4;

struct Step {
    operation: &'static Operation,
    apps: Vec<&'static App>,
}

fn generate(seed: u64, length: usize, known: &Known) -> (Vec<&'static App>, Vec<Step>) {
    let fails = |operation: &str, app: &App| {
        known
            .iter()
            .any(|(it, _)| it.operation == operation && [SERVER, &app.name].contains(&&*it.app))
    };
    // The follow-up is a part of every sequence.
    let mut pool: Vec<_> = DESCRIPTION.apps.values().collect();
    pool.retain(|it| !fails("good_update", it));
    let (mut rng, all) = (Rng::new(seed), OPERATIONS.iter().collect::<Vec<_>>());
    let installed =
        super::divide(&[(); APP_COUNT].map(|()| rng.one_of(&pool)), usize::MAX).concat();
    let (mut steps, mut replaced, mut is_cluster) = (Vec::new(), 0, false);
    while steps.len() < length {
        let operation = rng.one_of(&all);
        let position = ON_ONE_HOST.iter().position(|it| *it == operation.name);
        let mut apps = installed.clone();
        apps.retain(|it| operation.applies_to(it) && !fails(operation.name, it));
        let affects_all = operation.applies.is_none() || position.is_some();
        if apps.is_empty()
            || (affects_all && installed.iter().any(|it| fails(operation.name, it)))
            || (position.is_some() && (is_cluster || replaced + 3 > super::hosts::MAX_HOSTS))
        {
            continue;
        }
        replaced += usize::from(position.is_some());
        is_cluster |= position >= Some(2);
        if operation.applies.is_some() {
            apps = vec![rng.one_of(&apps)];
        }
        steps.push(Step { operation, apps });
    }
    (installed, steps)
}

/// The operations that deploy the app's file as it is, or move the tag in it.
fn uses_file(operation: &Operation) -> bool {
    let ends = ["_image", "_automatic", "_trash", "down_and_up", "fail_over"];
    ends.iter().any(|it| operation.name.ends_with(it))
}

fn run(server: &Server, steps: &[Step]) {
    for (index, Step { operation, apps }) in steps.iter().enumerate() {
        let names: Vec<_> = apps.iter().map(|it| &it.name).collect();
        server.log(format_args!("step {index}: {} of {names:?}", operation.name));
        // After a rollback or an undo, the owner first corrects the file.
        let is_behind = |app: &&App| {
            let expected = server.expected(&app.name);
            expected.version != expected.published
        };
        if uses_file(operation) && apps.iter().any(is_behind) {
            operations::update(server, Stage::Prepare, apps);
        }
        (operation.perform)(server, apps);
        audit::alerts(server);
    }
    operations::follow_up(server, &server.apps);
    audit::alerts(server);
}

#[test]
fn seeds_pass_the_audit() {
    for seed in numbers("SEEDS").unwrap_or_else(|| vec![1, 2]) {
        let (apps, steps) = generate(seed as u64, setting("STEPS").unwrap_or(8), &KNOWN);
        assert_findings(Server::with(&binary(), super::Init::StandIn, &apps, |server| {
            lock(&server.place).operation = format!("seed_{seed}");
            run(server, &steps);
        }));
    }
}

#[test]
fn the_generator_reaches_every_pair() {
    let steps = (0..1000).flat_map(|seed| generate(seed, 20, &Known::new()).1);
    let pairs =
        steps.flat_map(|step| step.apps.into_iter().map(|it| (step.operation.name, &it.name)));
    let pairs: std::collections::BTreeSet<_> = pairs.collect();
    for operation in OPERATIONS {
        for app in DESCRIPTION.apps.values() {
            let pair = (operation.name, &app.name);
            assert_eq!(pairs.contains(&pair), operation.applies_to(app), "{pair:?}");
        }
    }
}
