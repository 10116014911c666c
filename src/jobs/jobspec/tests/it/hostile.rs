//! No input may make the parser panic, hang or exhaust memory.

use std::time::Duration;

use nix::time::ClockId;
use proptest::prelude::*;
use stead_jobspec::{Inputs, NoFiles, ParseError, Source};

/// Returns the CPU time of this thread, which does not depend on the host's load.
fn cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap().into()
}

fn parse(text: impl Into<Vec<u8>>) -> Result<serde_json::Value, ParseError> {
    stead_jobspec::parse(&Source::new("x.hcl", text), &Inputs::default(), &NoFiles)
}

fn assert_rejected(text: &str, expected: &str) {
    let error = parse(text).unwrap_err().to_string();
    assert!(
        error.contains(expected),
        "{expected}: {}",
        error.chars().take(400).collect::<String>()
    );
}

fn meta(expression: &str) -> String {
    format!("job \"x\" {{\n  meta {{\n    a = {expression}\n  }}\n}}\n")
}

fn joined(lines: impl Iterator<Item = String>) -> String {
    lines.collect::<Vec<_>>().concat()
}

#[test]
fn deep_nesting_is_rejected() {
    const N: usize = 50_000;
    for (open, close) in [
        ("(", ")"),
        ("[", "]"),
        ("{ a = ", "}"),
        ("-", ""),
        ("!", ""),
        ("upper(", ")"),
        ("true ? 1 : ", ""),
        ("\"${", "}\""),
        ("[for x in ", " : x]"),
        ("a[", "]"),
    ] {
        let text = meta(&format!("{}1{}", open.repeat(N), close.repeat(N)));
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains("eep") || error.contains("omplex"), "{open}: {error}");
    }
    assert_rejected(&"a {\n".repeat(N), "Nested too deeply");
    assert_rejected(&meta(&format!("1{}", " + 1".repeat(N))), "too complex");
    assert_rejected(&meta(&format!("a{}", "[b]".repeat(N))), "too complex");
    let (open, close) = ("%{ if true }".repeat(N), "%{ endif }".repeat(N));
    assert_rejected(&meta(&format!("\"{open}{close}\"")), "Nested too deeply");
    assert_rejected(&format!("{}{}", "{\"job\":".repeat(N), "}".repeat(N)), "Nested too deeply");
    assert_rejected(&meta(&format!("jsondecode(\"{}\")", "[".repeat(N))), "Nested too deeply");
    assert_rejected(&meta(&format!("yamldecode(\"{}\")", "[".repeat(2000))), "recursion limit");
}

#[test]
fn nested_loops_run_out_of_fuel() {
    let started = cpu_time();
    assert_rejected(
        &meta(
            "length([for a in range(1024) : [for b in range(1024) : [for c in range(1024) : a * b * c]]])",
        ),
        "takes too long",
    );
    assert_rejected(
        &meta(
            "try([for a in range(1024) : [for b in range(1024) : [for c in range(1024) : 1]]], 1)",
        ),
        "takes too long",
    );
    let spent = cpu_time().saturating_sub(started);
    assert!(spent < Duration::from_mins(1), "{spent:?}");
}

#[test]
fn exponential_growth_hits_the_size_limit() {
    let doubled = |first: &str, next: &dyn Fn(usize) -> String| {
        let locals = joined((1..200).map(|i| format!("  l{i} = {}\n", next(i - 1))));
        format!("locals {{\n  l0 = {first}\n{locals}}}\n{}", meta("jsonencode(local.l199)"))
    };
    assert_rejected(&doubled("[1]", &|i| format!("[local.l{i}, local.l{i}]")), "too large");
    assert_rejected(
        &doubled("\"abcdefgh\"", &|i| format!("\"${{local.l{i}}}${{local.l{i}}}\"")),
        "too large",
    );
    assert_rejected(&doubled("[1]", &|i| format!("concat(local.l{i}, local.l{i})")), "too large");
    assert_rejected(
        &doubled("\"aaaaaaaa\"", &|i| format!("replace(local.l{i}, \"a\", \"aa\")")),
        "longer than",
    );
    assert_rejected(&doubled("1e1000", &|i| format!("local.l{i} * local.l{i}")), "infinity");
    let deep = joined((1..5000).map(|i| format!("  l{i} = [local.l{}]\n", i - 1)));
    assert_rejected(&format!("locals {{\n  l0 = 1\n{deep}}}\n{}", meta("1")), "too large");
    let bomb = joined((1..60).map(|i| format!("a{i}: &a{i} [*a{0}, *a{0}]\\n", i - 1)));
    assert_rejected(&meta(&format!("yamldecode(\"a0: &a0 [1]\\n{bomb}\")")), "too");
}

#[test]
fn oversized_arguments_name_the_limit() {
    assert_rejected(&meta("format(\"%1000000000d\", 1)"), "width and precision");
    assert_rejected(&meta("indent(1000000000, \"a\\nb\")"), "longer than");
    assert_rejected(&meta("indent(1000000000000000, \"a\")"), "longer than");
    let (text, references) = ("x".repeat(100_000), "$1".repeat(400));
    let replace = format!("regex_replace(\"{text}\", \"(.+)\", \"{references}\")");
    assert_rejected(&meta(&replace), "longer than");
    assert_rejected(&meta(&format!("setproduct({})", "[1],".repeat(4_000))), "takes too long");
    assert_rejected(&meta(&format!("split(\"\", \"{}\")", "x".repeat(3 << 20))), "takes too long");
    assert_rejected(&meta("bcrypt(\"a\", 31)"), "outside the allowed range");
    assert_rejected(&meta("1e999999999"), "too large an exponent");
    assert_rejected(&meta("length(setproduct(range(1000), range(1000)))"), "combinations");
    let groups = "job \"x\" {\n  dynamic \"group\" {\n    for_each = [for a in range(1000) : [for b in range(30) : b]]\n    \
                  labels   = [group.key]\n    content {\n      dynamic \"task\" {\n        for_each = group.value\n        \
                  labels   = [task.key]\n        content {}\n      }\n    }\n  }\n}\n";
    assert_rejected(groups, "Too many blocks");
    assert_rejected(&format!("{}{}", " ".repeat(5 << 20), meta("1")), "File too large");
}

/// Inputs that would take quadratic time in a naive parser.
#[test]
fn long_repetitions_parse_in_linear_time() {
    const BYTES: usize = 3 << 20;
    let fill = |piece: &str| piece.repeat(BYTES / piece.len());
    for text in [
        meta(&fill("<")),
        meta(&fill("/* ")),
        fill("/*"),
        meta(&format!("<<A\n{}\nA", fill("${a}"))),
        meta(&format!("<<{}\n{}", "A".repeat(BYTES / 2), "\n".repeat(BYTES / 2))),
        format!("job \"x\" {{\n{}}}\n", fill("a = 1\n")),
        format!("job \"x\" {{\n{}}}\n", joined((0..200_000).map(|i| format!("n{i} = 1\n")))),
        format!("job \"x\" {{\n{}}}\n", fill("update {}\n")),
        format!("{{\"job\": {{\"x\": {{{}\"a\": 1}}}}}}", fill("\"a\": 1,")),
        meta(&format!("csvdecode(\"{}\")", joined((0..200_000).map(|i| format!("{i},"))))),
        meta(&format!("\"{}\"", fill("\\"))),
        fill("\u{e9}"),
        fill("a.b"),
        fill("a {\n}\n"),
    ] {
        // Each input takes a few seconds unoptimized. In quadratic time it would take minutes.
        let (started, beginning) = (cpu_time(), text.chars().take(40).collect::<String>());
        drop(parse(text));
        let spent = cpu_time().saturating_sub(started);
        assert!(spent < Duration::from_secs(40), "{spent:?} for {beginning:?}");
    }
}

#[test]
fn unpaired_surrogates_and_unusual_characters_do_not_panic() {
    for text in [
        "{\"job\": {\"\\ud800\": {\"type\": \"\\ud800\\ud800${\\udc00}\"}}}",
        "job \"\u{0}\" {}\n",
        "\u{feff}",
        "job \"x\" { type = \"\\u+123\" }",
        "job \"x\" {\n type = \"é\\é\"\n}",
        "job \"x\" {\n  type = <<-É\n  é\n  É\n}\n",
        "a = <<",
        "a = <<-",
        "\"${\"",
        "{\"job\":{\"x\":{\"type\":\"${\"}}}",
    ] {
        drop(parse(text));
    }
}

/// Fragments that make random input resemble a job file.
const PIECES: &[&str] = &[
    "job",
    "\"x\"",
    "{",
    "}",
    "\n",
    "group",
    "task",
    "config",
    "=",
    "[",
    "]",
    "(",
    ")",
    "${",
    "%{",
    "}",
    "\"",
    "<<EOT\n",
    "EOT\n",
    "<<-A",
    "if",
    "for",
    "in",
    "x",
    ":",
    "=>",
    "...",
    ",",
    ".",
    "*",
    "[*]",
    "?",
    "!",
    "-",
    "1",
    "1e9",
    "null",
    "true",
    "var",
    "local.a",
    "variable \"a\" {\n",
    "locals {\n",
    "dynamic \"group\" {\n",
    "content {\n",
    "for_each = ",
    "labels = ",
    "a = ",
    "\\",
    "\\u00e9",
    "é",
    "~",
    "%{ if true }",
    "%{ endif }",
    "range(3)",
    "format(\"%s\", ",
    "jsondecode(",
    "#",
    "//",
    "/*",
    "*/",
    "'",
    "network {\n",
    "port \"p\" {\n",
    "static = ",
    "\r\n",
    "{\"job\":",
    "\"a\":",
    "//\n",
];

proptest! {
        #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        drop(parse(bytes));
    }

    #[test]
    fn random_pieces_never_panic(picks in proptest::collection::vec(0..PIECES.len(), 0..60)) {
        let text = picks.iter().map(|pick| PIECES[*pick]).collect::<Vec<_>>().join(" ");
        drop(parse(text.clone()));
        drop(parse(meta(&text)));
        drop(parse(format!("{{\"job\":{{\"x\":{{\"meta\":{{\"a\":{}}}}}}}}}", serde_json::json!(text))));
    }

    #[test]
    fn random_text_in_functions_never_panics(text in "\\PC{0,40}", pick in 0..12usize) {
        let quoted = serde_json::to_string(&text).unwrap().replace("${", "$${").replace("%{", "%%{");
        let call = ["yamldecode", "jsondecode", "csvdecode", "base64decode", "title", "strlen", "urlencode",
            "parseint", "formatdate", "cidrhost", "format", "regex_replace"][pick];
        let more = ["", "", "", "", "", "", "", ", 16", ", \"2024-02-29T13:04:05Z\"", ", 1", ", 1", ", \"(.)\", \"$1\""][pick];
        drop(parse(meta(&format!("try({call}({quoted}{more}), 1)"))));
    }

    #[test]
    fn random_json_never_panics_as_api_json(text in "[{}\\[\\]\",:a-zJob0-9\\\\ \\n]{0,80}") {
        drop(stead_jobspec::parse_api_json(&Source::new("x.json", text), &Inputs::default()));
    }
}
