use proptest::prelude::*;
use stead_model::task;

use super::*;

const WAITING: TaskReport = TaskReport { stand: TaskStatus::Waiting, rounds: 0 };
const NOW: MonotonicTime = MonotonicTime(1);

fn task(name: &str, hook: &str, sidecar: bool) -> Task {
    let lifecycle = (!hook.is_empty()).then(|| task::Lifecycle { hook: hook.to_owned(), sidecar });
    Task { name: name.to_owned(), lifecycle, ..Task::default() }
}

fn leader(name: &str) -> Task {
    Task { leader: true, ..task(name, "", false) }
}

fn group(tasks: &[Task]) -> Lifecycle {
    Lifecycle::new(tasks.iter().map(|task| (task, WAITING)), None)
}

fn report(lifecycle: &mut Lifecycle, task: &str, status: TaskStatus) -> Vec<String> {
    let entry = &lifecycle.tasks[task];
    let rounds =
        if let restart::Progress::Stopping(it) = entry.restart { it } else { entry.report.rounds };
    let report = TaskReport { stand: status, rounds };
    describe(&lifecycle.step(Event::Report { task: task.to_owned(), report }, NOW))
}

fn describe(actions: &[Action]) -> Vec<String> {
    actions
        .iter()
        .map(|action| match action {
            Action::Open(task) => format!("open {task}"),
            Action::Kill { task, .. } => format!("kill {task}"),
            Action::Tell { task, happening } => format!("{task}: {}", happening.kind()),
            Action::Fail { task, .. } => format!("fail {task}"),
            Action::StartOver { task, .. } => format!("again {task}"),
            Action::Leave => "leave".to_owned(),
            Action::WakeAt(_) => "wake".to_owned(),
            Action::Finish => "finish".to_owned(),
        })
        .collect()
}

const DEAD: TaskStatus = TaskStatus::Dead { failed: false };
const FAILED: TaskStatus = TaskStatus::Dead { failed: true };

#[test]
fn tasks_start_in_the_order_of_their_hooks() {
    let mut lifecycle = group(&[
        task("init", "prestart", false),
        task("proxy", "prestart", true),
        task("web", "", false),
        task("hello", "poststart", false),
        task("bye", "poststop", false),
    ]);
    assert_eq!(describe(&lifecycle.step(Event::Ready, NOW)), ["open init", "open proxy"]);
    assert!(report(&mut lifecycle, "init", TaskStatus::Running).is_empty());
    assert!(report(&mut lifecycle, "init", DEAD).is_empty());
    assert_eq!(report(&mut lifecycle, "proxy", TaskStatus::Running), ["open web"]);
    assert!(report(&mut lifecycle, "web", TaskStatus::Pending).is_empty());
    assert_eq!(report(&mut lifecycle, "web", TaskStatus::Running), ["open hello"]);
    assert!(report(&mut lifecycle, "hello", DEAD).is_empty());
    assert_eq!(report(&mut lifecycle, "web", DEAD), ["proxy: Main Tasks Dead", "kill proxy"]);
    assert_eq!(report(&mut lifecycle, "proxy", DEAD), ["open bye"]);
    report(&mut lifecycle, "bye", TaskStatus::Running);
    assert_eq!(report(&mut lifecycle, "bye", DEAD), ["finish"]);
    assert!(lifecycle.is_done());
}

#[test]
fn failed_task_kills_its_siblings_and_poststop_still_runs() {
    let mut lifecycle =
        group(&[task("a", "", false), task("b", "", false), task("bye", "poststop", false)]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "a", TaskStatus::Running);
    report(&mut lifecycle, "b", TaskStatus::Running);
    assert_eq!(report(&mut lifecycle, "a", FAILED), ["b: Sibling Task Failed", "kill b"]);
    assert_eq!(report(&mut lifecycle, "b", DEAD), ["open bye"]);
}

#[test]
fn services_are_deregistered_before_the_first_kill() {
    let mut lifecycle = group(&[leader("web"), task("helper", "", false)]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "web", TaskStatus::Running);
    report(&mut lifecycle, "helper", TaskStatus::Running);
    assert!(describe(&lifecycle.step(Event::Listed, NOW)).is_empty());
    assert_eq!(report(&mut lifecycle, "web", DEAD), ["helper: Leader Task Dead", "leave"]);
    assert!(report(&mut lifecycle, "helper", TaskStatus::Running).is_empty());
    assert_eq!(describe(&lifecycle.step(Event::Left, NOW)), ["kill helper"]);
    assert_eq!(report(&mut lifecycle, "helper", DEAD), ["finish"]);
}

#[test]
fn stop_kills_the_leader_first_and_sidecars_last() {
    let mut lifecycle =
        group(&[leader("main"), task("helper", "", false), task("ships-logs", "poststart", true)]);
    lifecycle.step(Event::Ready, NOW);
    for name in ["main", "helper", "ships-logs"] {
        report(&mut lifecycle, name, TaskStatus::Running);
    }
    assert_eq!(describe(&lifecycle.step(Event::Stop(ShutdownDelay::Observe), NOW)), ["kill main"]);
    assert_eq!(report(&mut lifecycle, "main", DEAD), ["kill helper"]);
    assert_eq!(report(&mut lifecycle, "helper", DEAD), ["kill ships-logs"]);
    assert_eq!(report(&mut lifecycle, "ships-logs", DEAD), ["finish"]);
}

#[test]
fn leader_exit_stops_the_group() {
    let mut lifecycle = group(&[leader("main"), task("helper", "", false)]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "main", TaskStatus::Running);
    report(&mut lifecycle, "helper", TaskStatus::Running);
    assert_eq!(report(&mut lifecycle, "main", DEAD), ["helper: Leader Task Dead", "kill helper"]);
}

#[test]
fn a_group_that_cannot_be_set_up_fails_every_task_and_runs_none() {
    let mut lifecycle = group(&[task("a", "", false), task("bye", "poststop", false)]);
    let actions = lifecycle.step(Event::NotReady("no address is left".to_owned()), NOW);
    assert_eq!(describe(&actions), ["fail a", "fail bye"]);
    report(&mut lifecycle, "a", FAILED);
    assert_eq!(report(&mut lifecycle, "bye", FAILED), ["finish"]);
}

#[test]
fn a_stop_before_anything_ran_runs_nothing() {
    let mut lifecycle = group(&[task("a", "", false), task("bye", "poststop", false)]);
    assert_eq!(describe(&lifecycle.step(Event::Stop(ShutdownDelay::Observe), NOW)), ["kill a"]);
    assert_eq!(report(&mut lifecycle, "a", DEAD), ["kill bye"]);
    assert_eq!(report(&mut lifecycle, "bye", DEAD), ["finish"]);
}

#[test]
fn the_groups_shutdown_delay_comes_before_the_first_kill() {
    let a = task("a", "", false);
    let mut lifecycle = Lifecycle::new([(&a, WAITING)], Some(Nanos(10)));
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "a", TaskStatus::Running);
    let actions = lifecycle.step(Event::Stop(ShutdownDelay::Observe), MonotonicTime(5));
    assert_eq!(describe(&actions), ["a: Waiting for shutdown delay", "wake"]);
    assert_eq!(describe(&lifecycle.step(Event::Tick, MonotonicTime(9))), ["wake"]);
    assert_eq!(describe(&lifecycle.step(Event::Tick, MonotonicTime(15))), ["kill a"]);
}

#[test]
fn shutdown_delay_starts_after_deregistration() {
    let a = task("a", "", false);
    let mut lifecycle = Lifecycle::new([(&a, WAITING)], Some(Nanos(10)));
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "a", TaskStatus::Running);
    lifecycle.step(Event::Listed, NOW);
    assert_eq!(
        describe(&lifecycle.step(Event::Stop(ShutdownDelay::Observe), MonotonicTime(5))),
        ["leave"]
    );
    assert!(describe(&lifecycle.step(Event::Tick, MonotonicTime(50))).is_empty());
    let left = lifecycle.step(Event::Left, MonotonicTime(60));
    assert_eq!(describe(&left), ["a: Waiting for shutdown delay", "wake"]);
    assert_eq!(describe(&lifecycle.step(Event::Tick, MonotonicTime(70))), ["kill a"]);
}

#[test]
fn restart_runs_every_task_again_in_order() {
    let mut lifecycle = group(&[task("init", "prestart", false), task("web", "", false)]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "init", DEAD);
    report(&mut lifecycle, "web", TaskStatus::Running);
    let actions = lifecycle.step(Event::StartOver { reason: String::new() }, NOW);
    assert_eq!(describe(&actions), ["again init", "again web"]);
    assert!(report(&mut lifecycle, "init", TaskStatus::Waiting).is_empty());
    assert_eq!(report(&mut lifecycle, "web", TaskStatus::Waiting), ["open init"]);
    assert_eq!(report(&mut lifecycle, "init", DEAD), ["open web"]);
}

#[test]
fn after_a_restart_of_the_agent_nothing_runs_twice() {
    let tasks =
        [task("init", "prestart", false), task("web", "", false), task("log", "poststart", true)];
    let running = TaskReport { stand: TaskStatus::Running, rounds: 0 };
    let reports = [WAITING, running, WAITING];
    let mut lifecycle = Lifecycle::new(tasks.iter().zip(reports), None);
    assert_eq!(describe(&lifecycle.step(Event::Ready, NOW)), ["kill init", "open log"]);
}

fn any_status() -> impl Strategy<Value = TaskStatus> {
    prop_oneof![
        Just(TaskStatus::Waiting),
        Just(TaskStatus::Pending),
        Just(TaskStatus::Running),
        Just(DEAD),
        Just(FAILED)
    ]
}

fn any_group() -> impl Strategy<Value = Vec<Task>> {
    let hooks = prop_oneof![Just("prestart"), Just(""), Just("poststart"), Just("poststop")];
    proptest::collection::vec((hooks, any::<bool>(), any::<bool>()), 1..6).prop_map(|specs| {
        let one = |(n, (hook, sidecar, leads)): (usize, (&str, bool, bool))| Task {
            leader: leads && hook.is_empty(),
            ..task(&format!("t{n}"), hook, sidecar)
        };
        specs.into_iter().enumerate().map(one).collect()
    })
}

proptest! {
    /// After any sequence of reports, a stop finishes the group as long as the tasks follow their
    /// commands.
    #[test]
    fn stopped_group_always_finishes(
        tasks in any_group(),
        reports in proptest::collection::vec((0usize..6, any_status()), 0..20),
    ) {
        let mut lifecycle = group(&tasks);
        lifecycle.step(Event::Ready, NOW);
        for (n, status) in reports {
            if let Some(task) = tasks.get(n % tasks.len()) {
                report(&mut lifecycle, &task.name, status);
            }
        }
        let mut queue = lifecycle.step(Event::Stop(ShutdownDelay::Skip), NOW);
        for task in &tasks {
            let entry = lifecycle.tasks[&task.name].clone();
            if entry.killed || entry.released {
                queue.push(Action::Kill { task: task.name.clone(), delay: ShutdownDelay::Skip });
            }
        }
        let mut steps = 0;
        while let Some(action) = queue.pop() {
            steps += 1;
            prop_assert!(steps < 100);
            let (Action::Kill { task, .. } | Action::Open(task) | Action::Fail { task, .. }) = action
            else {
                continue;
            };
            if lifecycle.tasks[&task].is_dead() { continue; }
            let report = TaskReport { stand: DEAD, rounds: 0 };
            queue.extend(lifecycle.step(Event::Report { task, report }, NOW));
        }
        prop_assert!(lifecycle.is_done());
    }
}

#[test]
fn expired_group_skips_poststop() {
    let mut lifecycle = group(&[task("web", "", false), task("bye", "poststop", false)]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "web", TaskStatus::Running);
    assert_eq!(describe(&lifecycle.step(Event::Expire(ShutdownDelay::Observe), NOW)), ["kill web"]);
    assert_eq!(report(&mut lifecycle, "web", DEAD), ["kill bye"]);
    assert_eq!(report(&mut lifecycle, "bye", DEAD), ["finish"]);
}

#[test]
fn second_stop_can_skip_the_shutdown_delay() {
    let mut lifecycle = group(&[task("web", "", false)]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "web", TaskStatus::Running);
    assert_eq!(describe(&lifecycle.step(Event::Stop(ShutdownDelay::Observe), NOW)), ["kill web"]);
    assert!(lifecycle.step(Event::Stop(ShutdownDelay::Observe), NOW).is_empty());
    let hurry = Action::Kill { task: "web".to_owned(), delay: ShutdownDelay::Skip };
    assert_eq!(lifecycle.step(Event::Stop(ShutdownDelay::Skip), NOW), [hurry]);
}

#[test]
fn running_tasks_restart_in_the_order_of_a_stop() {
    let mut lifecycle =
        group(&[task("init", "prestart", false), task("proxy", "prestart", true), leader("web")]);
    lifecycle.step(Event::Ready, NOW);
    report(&mut lifecycle, "init", DEAD);
    report(&mut lifecycle, "proxy", TaskStatus::Running);
    report(&mut lifecycle, "web", TaskStatus::Running);
    assert_eq!(describe(&lifecycle.restart_running("", NOW)), ["again web"]);
    assert_eq!(report(&mut lifecycle, "web", TaskStatus::Waiting), ["again proxy"]);
    assert_eq!(report(&mut lifecycle, "proxy", TaskStatus::Waiting), ["open proxy"]);
    assert_eq!(report(&mut lifecycle, "proxy", TaskStatus::Running), ["open web"]);
}
