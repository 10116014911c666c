//! Calls every function with large arguments, and compares its allocations with its steps. With
//! `--nocapture`, it also prints the calls whose steps are slow, which helps to choose their rates.

use std::collections::BTreeMap;

use stead_template::go::Type;

use super::{Usage, hcl, template};

const MAX_BYTES_PER_STEP: u64 = 512;
/// Allocations that do not depend on the arguments, such as the syntax tree of the call.
const FIXED_BYTES: u64 = 24 << 10;

/// The worst call of each function that allocates more than it pays for.
#[derive(Default)]
struct Underpaid(BTreeMap<String, (u64, String)>);

impl Underpaid {
    fn check(&mut self, name: &str, call: String, base: &Usage, run: impl Fn() -> Usage) {
        let rate = || {
            let usage = run();
            let steps = usage.steps.saturating_sub(base.steps).max(1);
            let micros = usage.cpu_time.saturating_sub(2 * base.cpu_time).as_micros();
            if micros > u128::from(300 + 2 * steps) {
                println!("{name}: {micros} µs for {steps} steps: {call}");
            }
            let bytes = usage.bytes.saturating_sub(base.bytes + FIXED_BYTES);
            bytes / steps
        };
        // A first call may initialize tables.
        if rate() > MAX_BYTES_PER_STEP {
            let worst = self.0.entry(name.to_owned()).or_default();
            *worst = (rate(), call).max(worst.clone());
        }
    }

    fn assert_none(mut self) {
        self.0.retain(|_, (rate, _)| *rate > MAX_BYTES_PER_STEP);
        assert!(self.0.is_empty(), "bytes per step: {:?}", self.0);
    }
}

#[test]
fn every_hcl_function_pays_for_its_memory() {
    let repeat = |piece: &str| format!("\"{}\"", piece.repeat(2000 / piece.len()));
    let values = [
        repeat("é,<\\n"),
        format!("\"{}\"", "9".repeat(1000)),
        format!("\"[{}1]\"", r#"{\"\":1},"#.repeat(200)),
        "\"%.4000e\"".to_owned(),
        "1e-1000".to_owned(),
        "100000".to_owned(),
        "range(0.5, 50)".to_owned(),
        "{ for i in range(100) : i => [i] }".to_owned(),
    ];
    let shapes =
        ["V", "V, 10", "V, V", "\",\", V", "V, 1, 2", "V, \",\", \"a\"", "\"a\", V, \"a\""];
    let mut underpaid = Underpaid::default();
    for value in &values {
        let base = hcl(value, "local.v");
        assert_eq!(base.error, "");
        // The time of a hash is tested separately.
        for name in stead_jobspec::function_names().filter(|name| *name != "bcrypt") {
            for shape in shapes {
                let call = format!("can({name}({}))", shape.replace('V', "local.v"));
                underpaid.check(name, format!("{shape}: {value:.20}"), &base, || hcl(value, &call));
            }
        }
    }
    underpaid.assert_none();
}

#[test]
fn every_template_function_pays_for_its_memory() {
    let values = [
        (Type::Text, "sprig_repeat 800 `é,< /`"),
        (Type::Text, "sprig_repeat 4000 `9`"),
        (Type::Text, "printf `[%s1]` (sprig_repeat 300 `{\"\":1},`)"),
        (Type::Int, "5000"),
        (Type::TEXTS, "split `,` (sprig_repeat 1000 `a,`)"),
        (Type::LIST, "parseJSON (printf `[%s1]` (sprig_repeat 300 `{\"\":1},`))"),
        (Type::MAP, "sprig_split `,` (sprig_repeat 300 `a,`) | toJSON | parseJSON"),
    ];
    let small = |kind: Type| match kind {
        Type::Text => "`,`",
        Type::Map(..) => "(sprig_dict)",
        Type::List(_) => "(split `,` `a`)",
        _ => "1",
    };
    let mut underpaid = Underpaid::default();
    for (kind, value) in values {
        let setup = format!("{{{{$v := {value}}}}}");
        let base = template(&setup);
        assert_eq!(base.error, "");
        for (name, signature) in stead_template::signatures() {
            let takes: Vec<Type> = signature.takes.iter().copied().chain(signature.rest).collect();
            for large in (0..takes.len()).filter(|at| [kind, Type::Any].contains(&takes[*at])) {
                let mut arguments: Vec<&str> = takes.iter().copied().map(small).collect();
                arguments[large] = "$v";
                let text = format!("{setup}{{{{$_ := {name} {}}}}}", arguments.join(" "));
                underpaid.check(&name, text.clone(), &base, || template(&text));
            }
        }
    }
    underpaid.assert_none();
}
