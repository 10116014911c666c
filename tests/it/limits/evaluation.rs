//! Inputs whose work is far larger than their size, and the watchdog behind the step limits.

use std::sync::mpsc;
use std::time::Duration;

use stead_sys::watchdog::{self, Guard};
use tokio::sync::{Semaphore, oneshot};

use super::{hcl, template};

const LOOP: &str = "[for a in range(100) : [for b in range(100) : { b = b }]]";
const TEMPLATE_LOOP: &str = "{{range $i := 9999}}{{scratch.Set (print $i) (loop 20)}}{{end}}";

#[test]
fn a_loop_of_bcrypt_is_refused_before_the_first_hash() {
    for expression in [
        r#"[for a in range(1000) : bcrypt("a")]"#,
        r#"[for a in range(2) : try(bcrypt("a", 16), 1)]"#,
        r#""%{ for a in range(2) }${bcrypt("a", 16)}%{ endfor }""#,
    ] {
        let usage = hcl("1", expression);
        assert!(usage.error.contains("takes too long") && usage.steps < 10_000, "{usage:?}");
    }
    for expression in [
        r#"[for a in range(1000) : bcrypt("a", 4) if a == 0]"#,
        r#"[for a in range(1000) : try(local.v[a - 1], bcrypt("a", 4))]"#,
    ] {
        assert_eq!(hcl("range(1000)", expression).error, "");
    }
}

#[test]
fn a_caught_error_costs_steps_and_does_not_search_for_a_hint_each_time() {
    let ports = r#"{ for i in range(1000) : "service_${i}" => i }"#;
    let run = |lookup: &str| hcl(ports, &format!("[for a in range(1000) : try({lookup}, 0)]"));
    let found = run("local.v.service_7");
    for lookup in ["local.v.missing", "local.v[\"missing\"]", "missing(local.v)"] {
        let missing = run(lookup);
        assert_eq!(missing.error, "");
        assert!(missing.steps > found.steps + 3000, "{missing:?}");
        assert!(missing.bytes < found.bytes + (8 << 20), "{missing:?}");
    }
    assert!(hcl(ports, "local.v.servise_7").error.contains("Did you mean \"service_7\"?"));
}

#[test]
fn slow_text_functions_pay_for_each_character() {
    let digits = format!("\"{}\"", "7".repeat(1000));
    for call in ["strlen(local.v)", "parseint(local.v, 10)", "format(\"%.4000e\", 0.1)"] {
        let usage = hcl(&digits, call);
        assert!(usage.error.is_empty() && usage.steps > 500, "{call}: {usage:?}");
    }
}

#[test]
fn a_blocklist_of_50_000_lines_is_within_the_limits() {
    let list = format!("\"{}\"", "host12345.example.com,".repeat(50_000));
    let lines = r##"[for h in split(",", local.v) : format("0.0.0.0 %s", lower(trimspace(h)))
        if h != "" && substr(h, 0, 1) != "#"]"##;
    assert_eq!(hcl(&list, &format!("md5(join(\",\", {lines}))")).error, "");
}

#[test]
fn decoding_a_short_line_has_no_extra_cost() {
    let steps = |name: &str| template(&format!("{{{{{name} `host12345.example.com`}}}}")).steps;
    assert_eq!(steps("toLower"), steps("trimSpace"));
}

#[test]
fn chunks_are_charged_before_they_are_built() {
    let usage = template("{{sprig_chunk 1 (sprig_until 1000000)}}");
    assert!(usage.error.contains("step limit") && usage.bytes < 100 << 20, "{usage:?}");
}

#[test]
fn the_watchdog_stops_both_evaluators_and_cannot_be_caught() {
    for (cpu_time, memory, expected) in [
        (Duration::ZERO, watchdog::MEMORY, "CPU time limit exceeded"),
        (watchdog::CPU_TIME, 1 << 20, "memory limit exceeded"),
    ] {
        let _limits = Guard::new(cpu_time, memory);
        for usage in [hcl("1", &format!("try({LOOP}, 1)")), template(TEMPLATE_LOOP)] {
            assert!(usage.error.contains(expected), "{usage:?}");
        }
    }
    assert_eq!(hcl("1", LOOP).error, "");
    assert_eq!(template(TEMPLATE_LOOP).error, "");
}

#[tokio::test]
async fn a_dropped_request_stops_its_evaluation_and_frees_its_slot() {
    static SLOTS: Semaphore = Semaphore::const_new(1);
    let ((start, started), (finish, finished)) = (oneshot::channel(), oneshot::channel());
    let (resume, resumed) = mpsc::channel();
    let request = watchdog::cancellable(&SLOTS, move || {
        start.send(()).unwrap();
        resumed.recv().unwrap();
        finish.send(hcl("1", LOOP)).unwrap();
    });
    tokio::select! {
        result = request => panic!("the work did not wait: {result:?}"),
        _ = started => {}
    }
    resume.send(()).unwrap();
    let usage = finished.await.unwrap();
    assert!(usage.error.contains("cancelled") && usage.steps < 1000, "{usage:?}");
    assert_eq!(watchdog::cancellable(&SLOTS, || hcl("1", LOOP).error).await.unwrap(), "");
}
