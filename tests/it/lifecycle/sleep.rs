//! Sleeping apps. Only the apps that a sequence puts to sleep have the setting.

use std::collections::BTreeSet;

use serde_json::Value;

use super::apps::{App, SERVICES, app_of};
use super::perform::{Failure, Outcome};
use super::sequence::Action;
use super::world::{World, items};

pub(super) type Services = BTreeSet<&'static str>;

/// Edits a Compose file. The app sleeps only on request, so that each step has a known result.
pub(super) fn enable(file: &mut Value) {
    file["x-stead-sleep-after"] = "24h".into();
}

/// Runs `stead job sleep` or `stead job wake`.
pub(super) fn perform(world: &World, verb: &str, app: App) -> Outcome {
    world.cli(0, &format!("job {verb} {app}")).map(Value::from).map_err(Failure::Unknown)
}

/// Returns the services of `apps` that stead reports as sleeping.
pub(super) fn sleeping(world: &World, apps: &[App]) -> Services {
    let sleeps = |service: &&str| {
        let all = world.get(&format!("job/{}/containers", app_of(service)));
        items(&all).any(|it| it["Service"] == *service && it["State"] == "sleeping")
    };
    SERVICES.iter().filter(|it| apps.contains(&it.1)).map(|it| it.0).filter(sleeps).collect()
}

/// An app wakes only through an action on it, and a successful command has its effect.
pub(super) fn check(outcomes: &[(Action, Outcome)], before: &Services, now: &Services) {
    use Action::{GoodUpdate, LateDisks, Reboot, Rebuild, Sleep, SlowShutdown, Up, Wake};
    for service in before.difference(now) {
        let explains = |(action, _): &(Action, Outcome)| {
            action.app() == Some(app_of(service))
                || matches!(action, Rebuild | Reboot(_) | SlowShutdown | LateDisks(_))
        };
        assert!(outcomes.iter().any(explains), "an app has woken by itself: {service}");
    }
    if let [(action @ (Sleep(_) | Wake(_) | Up(_) | GoodUpdate(_)), Ok(_))] = outcomes {
        let sleeps = now.iter().any(|it| Some(app_of(it)) == action.app());
        assert!(
            sleeps == matches!(action, Sleep(_)),
            "a successful command has no effect: {now:?}"
        );
    }
}
