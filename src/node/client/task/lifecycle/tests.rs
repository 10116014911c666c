use proptest::prelude::*;

use super::*;

fn config(attempts: i64) -> LifecycleConfig {
    LifecycleConfig {
        policy: RestartPolicy {
            attempts,
            interval: Nanos::from_secs(600),
            delay: Nanos::from_secs(10),
            mode: "fail".to_owned(),
            render_templates: false,
        },
        on_success: OnSuccess::Complete,
        kill_timeout: Nanos::from_secs(5),
        shutdown_delay: Nanos::ZERO,
    }
}

fn at(secs: i64) -> StepClock {
    StepClock { time: MonotonicTime(secs * 1_000_000_000), random: 0 }
}

fn started(config: LifecycleConfig) -> Lifecycle {
    let mut lifecycle = Lifecycle::new(config, RestartTracker::default());
    assert_eq!(lifecycle.step(Event::Open, at(1)), [Action::Prepare]);
    assert_eq!(lifecycle.step(Event::Prepared, at(1)), [Action::Start]);
    assert_eq!(lifecycle.step(Event::Started, at(1)), [Action::Tell(TaskEventKind::Started)]);
    lifecycle
}

fn exit(code: i32) -> Event {
    Event::Exited(Exit { code, ..Exit::default() })
}

const KILL: Event = Event::Kill { because: None, delay: ShutdownDelay::Observe };

fn event_types(actions: &[Action]) -> Vec<&'static str> {
    actions
        .iter()
        .filter_map(|action| match action {
            Action::Tell(happening) => Some(happening.kind()),
            _ => None,
        })
        .collect()
}

#[test]
fn a_batch_task_that_succeeds_is_dead_and_has_not_failed() {
    let mut lifecycle = started(config(3));
    let actions = lifecycle.step(exit(0), at(2));
    assert_eq!(event_types(&actions), ["Terminated"]);
    assert_eq!((lifecycle.phase(), lifecycle.has_failed()), (TaskPhase::Dead, false));
}

#[test]
fn a_failing_task_is_started_again_after_its_delay_until_its_attempts_are_used_up() {
    let mut lifecycle = started(config(1));
    let actions = lifecycle.step(exit(3), at(2));
    assert_eq!(event_types(&actions), ["Terminated", "Restarting"]);
    assert_eq!(actions.last(), Some(&Action::WakeAt(at(12).time)));
    assert_eq!(lifecycle.phase(), TaskPhase::Pending);
    assert_eq!(lifecycle.step(Event::Tick, at(11)), [Action::WakeAt(at(12).time)]);
    assert_eq!(lifecycle.step(Event::Tick, at(12)), [Action::Prepare]);
    lifecycle.step(Event::Prepared, at(12));
    lifecycle.step(Event::Started, at(12));
    assert_eq!(event_types(&lifecycle.step(exit(3), at(13))), ["Terminated", "Not Restarting"]);
    assert!(lifecycle.has_failed());
}

#[test]
fn task_that_ignores_the_signal_is_killed_after_kill_timeout() {
    let mut lifecycle = started(config(3));
    let actions = lifecycle.step(KILL, at(2));
    assert_eq!(event_types(&actions), ["Killing"]);
    assert!(actions.contains(&Action::Signal) && actions.contains(&Action::WakeAt(at(7).time)));
    assert_eq!(lifecycle.step(Event::Tick, at(6)), [Action::WakeAt(at(7).time)]);
    assert_eq!(
        lifecycle.step(Event::Tick, at(7)),
        [Action::ForceKill, Action::WakeAt(at(12).time)]
    );
    let killed = Exit { code: 137, signal: 9, ..Exit::default() };
    assert_eq!(
        event_types(&lifecycle.step(Event::Exited(killed), at(7))),
        ["Terminated", "Killed"]
    );
    assert_eq!((lifecycle.phase(), lifecycle.has_failed()), (TaskPhase::Dead, false));
}

#[test]
fn a_shutdown_delay_comes_before_the_signal_unless_it_is_skipped() {
    let slow = LifecycleConfig { shutdown_delay: Nanos::from_secs(3), ..config(1) };
    let mut lifecycle = started(slow.clone());
    let actions = lifecycle.step(KILL, at(2));
    assert!(!actions.contains(&Action::Signal));
    assert!(lifecycle.step(Event::Tick, at(5)).contains(&Action::Signal));
    let mut lifecycle = started(slow);
    let actions = lifecycle.step(Event::Kill { because: None, delay: ShutdownDelay::Skip }, at(2));
    assert!(actions.contains(&Action::Signal));
}

#[test]
fn a_kill_during_the_start_follows_the_start() {
    let mut lifecycle = Lifecycle::new(config(3), RestartTracker::default());
    lifecycle.step(Event::Open, at(1));
    lifecycle.step(Event::Prepared, at(1));
    assert_eq!(event_types(&lifecycle.step(KILL, at(1))), ["Killing"]);
    let actions = lifecycle.step(Event::Started, at(1));
    assert!(actions.contains(&Action::Signal) && actions.contains(&Action::ForceKill));
    assert_eq!(event_types(&lifecycle.step(exit(0), at(1))), ["Terminated", "Killed"]);
}

#[test]
fn a_kill_while_preparing_abandons_the_preparation() {
    let mut lifecycle = Lifecycle::new(config(3), RestartTracker::default());
    lifecycle.step(Event::Open, at(1));
    assert!(lifecycle.step(KILL, at(1)).contains(&Action::Abandon));
    assert_eq!(lifecycle.phase(), TaskPhase::Dead);
    assert_eq!(lifecycle.step(Event::Prepared, at(1)), []);
}

#[test]
fn user_restart_is_immediate_and_not_counted() {
    let mut lifecycle = started(config(1));
    for _ in 0..3 {
        let event = Event::Restart {
            reason: "User requested task to restart".to_owned(),
            counted_as: ExitReason::Asked,
        };
        assert_eq!(event_types(&lifecycle.step(event, at(2))), ["Restart Signaled"]);
        let actions = lifecycle.step(exit(0), at(3));
        assert_eq!(event_types(&actions), ["Terminated", "Restarting"]);
        assert_eq!(actions.last(), Some(&Action::Prepare));
        lifecycle.step(Event::Prepared, at(3));
        lifecycle.step(Event::Started, at(3));
    }
    assert!(lifecycle.is_running());
}

#[test]
fn unrecoverable_start_error_fails_the_task() {
    let mut lifecycle = Lifecycle::new(config(5), RestartTracker::default());
    lifecycle.step(Event::Open, at(1));
    lifecycle.step(Event::Prepared, at(1));
    let reason = "config has no key `imaeg`".to_owned();
    let actions = lifecycle.step(Event::NotStarted { reason, hopeless: true }, at(1));
    assert_eq!(event_types(&actions), ["Driver Failure", "Not Restarting"]);
    assert!(lifecycle.has_failed());
}

#[test]
fn group_restart_returns_to_waiting_from_any_state() {
    let restart_group =
        || Event::StartOver { reason: "User requested all tasks to restart".to_owned() };
    let mut lifecycle = started(config(0));
    assert_eq!(event_types(&lifecycle.step(restart_group(), at(2))), ["Restart Signaled"]);
    let actions = lifecycle.step(exit(143), at(2));
    assert_eq!(event_types(&actions), ["Terminated", "Restarting"]);
    assert!(lifecycle.is_waiting() && lifecycle.rounds() == 1);
    lifecycle.step(Event::Open, at(3));
    assert!(lifecycle.step(restart_group(), at(3)).contains(&Action::Abandon));
    assert!(lifecycle.is_waiting());
    let mut dead = started(config(0));
    dead.step(exit(0), at(2));
    dead.step(restart_group(), at(2));
    assert!(dead.is_waiting());
    // The group waits for the task even if its exit status is unknown.
    let mut lost = started(config(0));
    lost.step(restart_group(), at(2));
    let actions = lost.step(Event::Lost("its shims keep dying".to_owned()), at(2));
    assert_eq!(event_types(&actions), ["Failed Restoring Task", "Restarting"]);
    assert!(lost.is_waiting());
}

#[test]
fn a_task_that_was_lost_runs_again_without_being_counted() {
    let mut lifecycle =
        Lifecycle::taken_over(config(0), RestartTracker::default(), StopReason::None, None);
    let actions = lifecycle.step(Event::Lost("the machine was restarted".to_owned()), at(2));
    assert_eq!(event_types(&actions), ["Failed Restoring Task"]);
    assert!(actions.contains(&Action::Prepare));
    let mut lifecycle =
        Lifecycle::taken_over(config(0), RestartTracker::default(), StopReason::None, None);
    lifecycle.step(KILL, at(2));
    lifecycle.step(Event::Lost(String::new()), at(2));
    assert_eq!(lifecycle.phase(), TaskPhase::Dead);
}

#[test]
fn restart_interrupted_by_an_agent_crash_is_not_a_failure() {
    let purpose = StopReason::Again(ExitReason::Asked);
    let mut lifecycle = Lifecycle::taken_over(config(0), RestartTracker::default(), purpose, None);
    assert!(lifecycle.resume(at(1)).contains(&Action::Signal));
    let actions = lifecycle.step(exit(143), at(2));
    assert_eq!(event_types(&actions), ["Terminated", "Restarting"]);
    assert!(actions.contains(&Action::Prepare));
}

#[test]
fn killed_task_that_exits_during_agent_downtime_has_not_failed() {
    let found = || {
        let mut lifecycle =
            Lifecycle::taken_over(config(3), RestartTracker::default(), StopReason::ForGood, None);
        assert!(lifecycle.resume(at(1)).is_empty(), "the allocation runner repeats the kill");
        lifecycle
    };
    for end in [exit(143), Event::Lost("the machine was restarted".to_owned())] {
        let mut lifecycle = found();
        let actions = lifecycle.step(end, at(2));
        assert!(!actions.contains(&Action::Prepare), "{actions:?}");
        assert!(lifecycle.phase() == TaskPhase::Dead && !lifecycle.has_failed());
    }
    let mut lifecycle = found();
    lifecycle.step(Event::StartOver { reason: String::new() }, at(2));
    lifecycle.step(exit(143), at(3));
    assert!(lifecycle.is_waiting(), "a group restart revives it");
}

#[test]
fn second_kill_can_skip_the_shutdown_delay() {
    let config = LifecycleConfig { shutdown_delay: Nanos::from_secs(60), ..config(0) };
    let mut lifecycle = started(config);
    let kill = |delay| Event::Kill { because: None, delay };
    assert!(!lifecycle.step(kill(ShutdownDelay::Observe), at(2)).contains(&Action::Signal));
    assert!(lifecycle.step(kill(ShutdownDelay::Observe), at(3)).is_empty());
    assert!(lifecycle.step(kill(ShutdownDelay::Skip), at(3)).contains(&Action::Signal));
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        Just(Event::Open),
        Just(Event::Prepared),
        any::<bool>().prop_map(|fatal| Event::NotPrepared {
            told: TaskEventKind::Downloading,
            hopeless: fatal
        }),
        Just(Event::Started),
        any::<bool>()
            .prop_map(|fatal| Event::NotStarted { reason: String::new(), hopeless: fatal }),
        (0i32..2).prop_map(exit),
        Just(Event::Lost(String::new())),
        Just(KILL),
        Just(Event::Restart { reason: String::new(), counted_as: ExitReason::Asked }),
        Just(Event::Tick),
    ]
}

proptest! {
    /// After a kill, no sequence of events starts the task again or marks it as failed.
    #[test]
    fn nothing_starts_after_a_kill(
        before in proptest::collection::vec(any_event(), 0..20),
        after in proptest::collection::vec(any_event(), 0..20),
        delay in 0i64..3,
    ) {
        let config = LifecycleConfig { shutdown_delay: Nanos::from_secs(delay), ..config(2) };
        let mut lifecycle = Lifecycle::new(config, RestartTracker::default());
        let mut now = 1;
        for event in before {
            now += 1;
            lifecycle.step(event, at(now));
        }
        let failed_before = lifecycle.has_failed();
        lifecycle.step(KILL, at(now));
        for event in after {
            now += 4;
            let actions = lifecycle.step(event, at(now));
            prop_assert!(!actions.contains(&Action::Prepare));
        }
        prop_assert!(lifecycle.has_failed() == failed_before);
    }

    /// Every kill signal sets a timer, so a task that ignores the signal is force-killed.
    #[test]
    fn kill_signal_always_sets_a_timer(events in proptest::collection::vec(any_event(), 0..30)) {
        let mut lifecycle = Lifecycle::new(config(2), RestartTracker::default());
        let mut now = 1;
        for event in events {
            now += 1;
            let actions = lifecycle.step(event, at(now));
            if matches!(lifecycle.state, State::Stopping { .. }) && actions.contains(&Action::Signal) {
                let wakes = actions.iter().any(|action| matches!(action, Action::WakeAt(_)));
                prop_assert!(wakes);
            }
        }
    }
}

#[test]
fn kill_signal_of_the_previous_agent_is_not_repeated() {
    let signaled_at = Some(at(1).time);
    let mut lifecycle = Lifecycle::taken_over(
        config(0),
        RestartTracker::default(),
        StopReason::ForGood,
        signaled_at,
    );
    let actions = lifecycle.step(Event::Kill { because: None, delay: ShutdownDelay::Skip }, at(3));
    assert!(!actions.contains(&Action::Signal), "{actions:?}");
    let force_at = at(1).time.plus(config(0).kill_timeout);
    assert!(actions.contains(&Action::WakeAt(force_at)), "{actions:?}");
}

#[test]
fn a_fenced_task_has_its_own_event_and_runs_again() {
    let lost = Event::Lost(stead_driver::fence::FENCED.to_owned());
    let actions = started(config(0)).step(lost, at(2));
    assert_eq!(event_types(&actions), ["Fenced"]);
    assert!(actions.contains(&Action::Prepare));
}
