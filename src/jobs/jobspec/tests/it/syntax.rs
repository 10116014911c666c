//! Forms that need the pre-pass in front of `hcl-rs`, and the locations of syntax errors.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use stead_jobspec::{Inputs, NoFiles, ParseError, Source};

fn parse(text: &str) -> Result<Value, ParseError> {
    stead_jobspec::parse_plain(&Source::new("x.hcl", text), &NoFiles)
}

/// Evaluates `v = expression`. An object literal is returned without the list that wraps it.
fn value(expression: &str) -> Value {
    let parsed = parse(&format!("v = {expression}\n"));
    let value = parsed.unwrap_or_else(|error| panic!("{expression}: {error}"))["v"].clone();
    if expression.starts_with("{ for") || !expression.starts_with('{') {
        value
    } else {
        value[0].clone()
    }
}

fn assert_values(cases: &[(&str, Value)]) {
    for (expression, expected) in cases {
        assert_eq!(value(expression), *expected, "{expression}");
    }
}

#[test]
fn operators_have_hcl_precedence() {
    assert_values(&[
        ("10 - 3 - 2", json!(5)),
        ("2 -1", json!(1)),
        ("-2 * - 3 + -[1][0]", json!(5)),
        ("!true == false && 1 + 1 < 3 || false", json!(true)),
        ("false ? 1 : true ? 2 : 3", json!(2)),
    ]);
}

#[test]
fn numbers_keep_all_digits() {
    assert_values(&[
        ("\"n${123456789012345678901234567890}\"", json!("n123456789012345678901234567890")),
        ("\"n${-0.12345678901234567890123}\"", json!("n-0.12345678901234567890123")),
        ("1e400 / 1e399", json!(10)),
        ("[[1, 2], [3, 4]].1.0", json!(3)),
        ("[1, 2].01", json!(2)),
    ]);
}

#[test]
fn objects_keep_the_last_of_repeated_keys() {
    assert_values(&[
        ("{ a = 1, \"b\" = 2, a = 3, \"b\" = 4, }", json!({"a": 3, "b": 4})),
        ("{\n  a = 1\n\n  for = \"5m\" # c\n  null: 2\n}", json!({"a": 1, "for": "5m", "null": 2})),
        (
            "{\n  a = can(1) ? 1 : x\n  (\"b\") = [2]\n  -1 = 3\n}",
            json!({"a": "1", "b": [2], "-1": 3}),
        ),
        ("{}", json!({})),
    ]);
}

#[test]
fn a_large_object_is_parsed() {
    let items: Vec<String> = (0..50_000).map(|n| format!("k{n} = {n}")).collect();
    assert_eq!(value(&format!("({{ {} }}).k49999", items.join(", "))), json!(49_999));
}

#[test]
fn newlines_are_insignificant_inside_brackets() {
    assert_values(&[
        ("{ for k in [\"a\"] : k =>\n  k == \"a\"\n  ? 1\n  : 2\n}", json!({"a": 1})),
        ("[for\r\n x in true ?\n [1] : [] : x]", json!([1])),
        ("(! # c\n false)", json!(true)),
        ("\"%{ if true &&\n true }y%{ endif }\"", json!("y")),
    ]);
}

#[test]
fn a_heredoc_ends_only_at_a_line_with_nothing_but_its_marker() {
    assert_values(&[
        ("<<END\nEND { print }\n END;\nEND", json!("END { print }\n END;\n")),
        ("[<<A\nA\n, <<A\nb\nA\n]", json!(["", "b\n"])),
        ("<<A \t\nx\nA ", json!("x\n")),
        ("<<-A\r\n  x\r\n\r\n    y\r\n  A\r", json!("x\n\n  y\n")),
        ("<<-A\n  %{ if true }\n    x\n  %{ endif }\n  A", json!("\n  x\n\n")),
    ]);
}

#[test]
fn escapes_and_strip_markers_apply_inside_directives() {
    assert_values(&[
        (r#""%{ if true }a\n\"\u00e9$${b}%{ endif }""#, json!("a\n\"é${b}")),
        (r#""a %{~ for x in [1, 2] ~} ${x} %{~ endfor ~} b""#, json!("a12b")),
        (r#""\\${1}$$${x}%%{""#, json!("\\1$${x}%{")),
    ]);
}

#[test]
fn splats_apply_to_the_steps_that_follow() {
    assert_values(&[
        ("[{ a = [1, 2] }, { a = [3, 4] }][*].a[0]", json!([1, 3])),
        ("[{ a = [1, 2] }, { a = [3, 4] }].*.a[0]", json!([1, 2])),
        ("[[{ a = 1 }], [{ a = 2 }]][*][*].a", json!([[1], [2]])),
    ]);
}

#[test]
fn a_variable_value_may_span_lines() {
    let text =
        "variable \"a\" {\n  type = list(string)\n}\njob \"x\" {\n  datacenters = var.a\n}\n";
    let inputs = Inputs { vars: vec!["a= [\n\"b\"] # c\n".to_owned()], ..Inputs::default() };
    let job = stead_jobspec::parse(&Source::new("x.hcl", text), &inputs, &NoFiles).unwrap();
    assert_eq!(job["Datacenters"], json!(["b"]));
}

/// Also pins the messages of `hcl-rs` that are translated by prefix.
#[test]
fn syntax_errors_have_a_location_and_a_summary() {
    for (text, expected) in [
        ("a = 1\na = 2", "2,1-2: Attribute redefined"),
        ("a = [1 +]", "1,9-10: Invalid expression"),
        ("a = f(1) +\n  b = 2", "1,11-2,1: Invalid expression"),
        ("a = [1]\n  [0]", "2,3-4: Argument or block definition required"),
        ("a = (b.)", "1,8-9: Invalid attribute name"),
        ("a.b = 1", "1,2-3: Argument or block definition required"),
        ("\"a\" = 1", "1,1-2: Invalid argument name"),
        ("a { b {} }", "1,7-8: Argument definition required"),
        ("a { b = 1, c = 2 }", "1,10-11: Invalid block content"),
        ("a \"b\"\n", "1,6-2,1: Invalid block definition"),
        ("a \"${b}\" {}", "1,4-6: Invalid string literal"),
        ("a = { b = 1, c = \"é\" dd }", "1,22-24: Missing attribute separator"),
        ("a = { b 1 }", "1,9-10: Missing attribute value"),
        ("a = [1 2]", "1,8-9: Missing item separator"),
        ("a = f(1 2)", "1,9-10: Missing argument separator"),
        ("a = 1 2", "1,7-8: Missing newline after definition"),
        ("a = true ? 1 2", "1,14-15: Invalid syntax; Failed to parse: expected `:`."),
        ("a = \"${b:-c}\"", "1,9-10: Extra characters after interpolation expression"),
        ("a = { for x in y : x }", "1,22-23: Invalid 'for' expression"),
        ("a = [for x input : x]", "1,14-17: Invalid 'for' expression"),
        ("a = \"é\\q\"", "1,7-9: Invalid escape sequence"),
        ("a = \"\\\\\\u12\"", "1,8-10: Invalid escape sequence"),
        ("a = \"b\nc\"", "1,7-2,1: Invalid multi-line string"),
        ("a = \"%{ if b }\"\nc = \"%{ endif }\"", "1,15-16: Unexpected end of template"),
        ("a = \"%{ else }\"", "1,6-15: Unexpected else directive"),
        ("a = \"%{http_code}\"", "1,8-17: Invalid template control keyword"),
        ("a = <<A\nb\n", "3,1-1: Unterminated template string"),
        ("a {\n  b = [1\n}", "3,1-2: Mismatched bracket"),
        ("a = [1", "1,5-6: Unclosed bracket"),
        ("a {\n  b {\n}\n", "1,3-4: Unclosed configuration block"),
        ("a {\n  b = {\n  c {\n  }\n}\n", "3,5-6: Missing attribute value"),
        ("/* a", "1,1-3: Unterminated comment"),
        ("a = b.*.*", "1,8-10: Nested splat expression not allowed"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.starts_with(&format!("x.hcl:{expected}")), "{text:?}: {error}");
    }
}

#[test]
fn limits_apply_just_above_their_documented_values() {
    let nested = |open: &str, close: &str, n| format!("a = {}1{}", open.repeat(n), close.repeat(n));
    for (open, close, limit, summary) in [
        ("(", ")", 64, "Nested too deeply"),
        ("{ a = ", "}", 32, "Nested too deeply"),
        ("\"${", "}\"", 32, "Nested too deeply"),
        ("-", "", 65, "Nested too deeply"),
        ("1 + ", "", 128, "Expression too complex"),
    ] {
        parse(&nested(open, close, limit)).unwrap_or_else(|error| panic!("{open}: {error}"));
        let error = parse(&nested(open, close, limit + 1)).unwrap_err().to_string();
        assert!(error.contains(summary), "{open}: {error}");
    }
}

/// Without the limit, `hcl-rs` would parse the innermost error 2^30 times.
#[test]
fn nested_operator_chains_do_not_backtrack_exponentially() {
    for (open, close) in [("1 + 1 + (", ")"), ("1 + 1 + \"${", "}\""), ("1 + 1 + a[", "]")] {
        let text = format!("a = {}1 ! 1{}", open.repeat(30), close.repeat(30));
        let error = parse(&text).unwrap_err().to_string();
        assert!(error.contains("chains of operators"), "{open}: {error}");
    }
    assert_eq!(value(&format!("{}0{}", "1 + 1 + (".repeat(12), ")".repeat(12))), json!(24));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_text_survives_quoting(text in "[a-c\"\\\\{}#/*<~é \t\r\n]{0,30}") {
        prop_assert_eq!(value(&serde_json::to_string(&text).unwrap()), json!(text));
    }

    #[test]
    fn any_lines_survive_a_heredoc(lines in prop::collection::vec("[A\"\\\\{}#/*<é \t]{0,6}", 0..5)) {
        let lines = lines.iter().filter(|line| line.trim() != "A");
        let text: String = lines.flat_map(|line| [line.as_str(), "\n"]).collect();
        prop_assert_eq!(value(&format!("<<A\n{text}A")), json!(text));
    }
}
