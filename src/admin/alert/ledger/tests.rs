use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::config::{Channel, Config, MAX_CHANNELS};

const START: i64 = 1_800_000_000;

fn config(names: &[&str]) -> Config {
    let channel = |name: &&str| Channel { name: (*name).to_owned(), ..Channel::default() };
    Config {
        channels: names.iter().map(|it| ((*it).to_owned(), channel(it))).collect(),
        heartbeat: None,
    }
}

fn ledger() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.set_channels(&config(&["a"]));
    ledger
}

fn alert(subject: &str) -> Alert {
    Alert::new(Event::CrashLoop, subject, subject, "detail")
}

/// Delivers the due batch of channel `a`, and returns its entries.
fn deliver(ledger: &mut Ledger, now: i64) -> Vec<Entry> {
    let Some(batch) = ledger.batch("a", "server", now) else { return Vec::new() };
    ledger.record("a", Some(&batch), None, now);
    batch.message.entries
}

fn phases(ledger: &Ledger) -> Vec<Phase> {
    ledger.log.iter().map(|entry| entry.phase).collect()
}

/// Returns the ledger as a new leader reads it.
fn reload(ledger: &Ledger) -> Ledger {
    let mut loaded: Ledger = serde_json::from_value(serde_json::json!(ledger)).unwrap();
    loaded.set_channels(&config(&["a"]));
    loaded
}

#[test]
fn an_open_problem_is_sent_for_each_new_cause_and_after_each_week() {
    let mut ledger = ledger();
    for title in ["1 is slow", "25 is slow", "is down", "1 is slow", "is down"] {
        ledger.raise(Alert::new(Event::CrashLoop, "a", title, ""), START);
        ledger = reload(&ledger);
    }
    assert_eq!(phases(&ledger), [Phase::Firing; 2]);
    for day in 1..21 {
        ledger.advance(START + day * 86_400);
    }
    assert_eq!(phases(&ledger), [Phase::Firing; 4]);
    assert_eq!(ledger.log[3].alert.title, "is down");
}

#[test]
fn a_flapping_problem_sends_four_alerts() {
    let mut ledger = ledger();
    for round in 0..100 {
        ledger.raise(alert("a"), START + round * 120);
        ledger.resolve(Event::CrashLoop, "a", START + round * 120 + 60);
    }
    assert_eq!(phases(&ledger), [Phase::Firing, Phase::Resolved, Phase::Firing]);
    ledger.advance(START + 12_000 + FLAP_HOLD);
    assert_eq!(phases(&ledger).len(), 4);
    assert_eq!((ledger.recent()[0].count, ledger.active().len()), (100, 0));
    ledger.advance(START + 12_000 + FLAP_HOLD + FLAP_WINDOW);
    assert!(ledger.problems.is_empty() && !ledger.is_unsettled());
}

#[test]
fn a_finding_must_outlast_its_grace() {
    let mut ledger = ledger();
    for (time, is_found, count) in [(0, 1, 0), (19, 1, 0), (20, 0, 0), (30, 1, 0), (50, 1, 1)] {
        let findings = vec![Finding { alert: alert("a"), grace: 20 }; is_found];
        ledger.observe(&[Event::CrashLoop], findings, START + time);
        assert_eq!(ledger.log.len(), count, "at {time}");
    }
    let mut ledger = reload(&ledger);
    ledger.observe(&[Event::CrashLoop], vec![Finding { alert: alert("a"), grace: 20 }], START + 60);
    ledger.observe(&[Event::NodeLost], Vec::new(), START + 60);
    assert_eq!(phases(&ledger), [Phase::Firing]);
}

#[test]
fn a_burst_is_one_message_and_a_stream_is_limited() {
    let mut ledger = ledger();
    ledger.raise(alert("a"), START);
    ledger.raise(alert("b"), START + 1);
    assert_eq!(deliver(&mut ledger, START + 1).len(), 0);
    assert_eq!(deliver(&mut ledger, START + 2).len(), 2);
    let mut messages = 0;
    for second in 3..3_600 {
        ledger.notify(alert("c"), &second.to_string(), START + second);
        messages += usize::from(!deliver(&mut ledger, START + second).is_empty());
    }
    assert!((60..=70).contains(&messages), "{messages}");
}

#[test]
fn a_failing_channel_backs_off_and_reports_what_it_lost() {
    let (mut ledger, mut now, mut delays) = (ledger(), START, Vec::new());
    for number in 0..500 {
        ledger.notify(alert("a"), &number.to_string(), now);
    }
    for _ in 0..12 {
        delays.push(ledger.delay("a", now).unwrap());
        now += delays.last().unwrap();
        let batch = ledger.batch("a", "server", now).unwrap();
        ledger.record("a", Some(&batch), Some("refused"), now);
    }
    assert_eq!(delays, [2, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
    assert_eq!(ledger.delay("a", START - 86_400), Some(0), "the clock was set back");
    let status = ledger.channel(&config(&["a"]).channels["a"]);
    assert_eq!((status.queued + status.dropped, &*status.error), (500, "refused"));
    let batch = ledger.batch("a", "server", now + 600).unwrap();
    assert!(batch.message.text.ends_with(&format!("the queue: {}.", status.dropped)));
    ledger.record("a", Some(&batch), None, now + 600);
    assert_eq!(ledger.delay("a", now + 600), None);
}

#[test]
fn a_channel_gets_only_its_events_from_its_creation_on() {
    let (mut ledger, mut config) = (ledger(), config(&["a", "b"]));
    ledger.raise(Alert::new(Event::NodeLost, "early", "", ""), START);
    config.channels.get_mut("b").unwrap().events = vec!["node-lost".to_owned()];
    ledger.set_channels(&config);
    ledger.raise(alert("a"), START);
    ledger.notify(Alert::new(Event::NodeLost, "late", "", ""), "id", START);
    ledger.notify(Alert::new(Event::NodeLost, "late", "", ""), "id", START);
    assert_eq!(["a", "b"].map(|name| ledger.channel(&config.channels[name]).queued), [3, 1]);
}

#[test]
fn the_largest_ledger_fits_a_variable_and_admits_critical_problems() {
    let names: Vec<String> = (0..MAX_CHANNELS).map(|it| format!("{it:064}")).collect();
    for text in ["\"".repeat(1_000), String::new()] {
        let mut ledger = Ledger::default();
        ledger.set_channels(&config(&names.iter().map(String::as_str).collect::<Vec<_>>()));
        for event in [Event::CertificateFailed, Event::BackupMissing] {
            for number in 0..200 {
                let alert = Alert::new(event, &format!("{number}{text}"), &text, &text);
                ledger.mute(&alert.subject, START);
                ledger.notify(alert.clone(), &text, START);
                ledger.raise(alert, START);
            }
        }
        for name in &names {
            ledger.record(name, None, Some(&text), START);
        }
        assert!(ledger.firing().any(|alert| alert.event == Event::BackupMissing));
        let bytes = serde_json::to_string(&ledger).unwrap().len();
        assert!(bytes < 63 << 10, "{bytes}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each step is a set of problems, a time span, a failed delivery and a change of the leader.
    #[test]
    fn alerts_and_recoveries_alternate_across_failures_and_leaders(
        steps in prop::collection::vec((0_u8..8, 0_i64..2_000, any::<bool>(), any::<bool>()), 0..25),
    ) {
        let (mut ledger, mut now, mut received) = (ledger(), START, Vec::new());
        let mut seen = 0;
        for (present, elapsed, fails, changes_leader) in steps {
            now += elapsed;
            seen |= present;
            let subjects = (0..3).filter(|bit| (present >> bit) & 1 == 1);
            let findings = subjects.map(|bit| alert(&bit.to_string()).into()).collect();
            ledger.observe(&[Event::CrashLoop], findings, now);
            prop_assert_eq!(ledger.firing().count(), present.count_ones() as usize);
            if let Some(batch) = ledger.batch("a", "server", now).filter(|_| fails) {
                ledger.record("a", Some(&batch), Some("refused"), now);
            }
            received.extend(deliver(&mut ledger, now));
            if changes_leader {
                ledger = reload(&ledger);
            }
        }
        for _ in 0..3 {
            now += FLAP_HOLD;
            ledger.observe(&[Event::CrashLoop], Vec::new(), now);
            received.extend(deliver(&mut ledger, now));
        }
        for bit in 0..3 {
            let own = received.iter().filter(|entry| entry.alert.subject == bit.to_string());
            let phases: Vec<Phase> = own.map(|entry| entry.phase).collect();
            prop_assert_eq!(phases.is_empty(), (seen >> bit) & 1 == 0);
            prop_assert!(phases.chunks(2).all(|pair| pair == [Phase::Firing, Phase::Resolved]));
        }
    }
}
