//! Checks that no template can make the engine panic, hang or exhaust memory.

use std::time::Duration;

use nix::time::ClockId;
use proptest::prelude::*;
use stead_template::go::Limits;
use stead_template::{Settings, render};

use super::fixture::{FakeDataSource, default_settings};

/// Returns the CPU time of this thread, which does not depend on the host's load.
fn cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap().into()
}

/// Renders with a reduced step limit, to keep the tests fast.
fn run(text: &str) -> Result<String, String> {
    run_within(Limits { steps: 500_000, ..Limits::default() }, text)
}

fn run_within(limits: Limits, text: &str) -> Result<String, String> {
    let settings = Settings { limits, ..default_settings() };
    let output = render("x", text, &settings, &FakeDataSource::default()).output;
    output
        .map(|text| String::from_utf8_lossy(&text).into_owned())
        .map_err(|error| error.to_string())
}

fn assert_rejected(text: &str, expected: &str) {
    let error = run(text).unwrap_err();
    assert!(
        error.contains(expected),
        "{expected}: {}",
        error.chars().take(400).collect::<String>()
    );
}

#[test]
fn deep_nesting_is_rejected() {
    const N: usize = 5_000;
    for (open, close) in [
        ("{{if true}}", "{{end}}"),
        ("{{range 1}}", "{{end}}"),
        ("{{if false}}{{else if true}}", "{{end}}"),
        ("{{block \"a\" .}}", "{{end}}"),
    ] {
        assert_rejected(&format!("{}{}", open.repeat(N), close.repeat(N)), "nested too deeply");
    }
    assert_rejected(&format!("{{{{{}1{}}}}}", "(".repeat(N), ")".repeat(N)), "nested too deeply");
    assert_rejected(
        &format!("{{{{if true}}}}{}{{{{end}}}}", "{{else if true}}".repeat(N)),
        "nested too deeply",
    );
    assert_rejected(&format!("{{{{parseJSON `{}`}}}}", "[".repeat(N)), "invalid JSON");
    assert_rejected(&format!("{{{{parseYAML `{}`}}}}", "[".repeat(N)), "");
    assert_rejected(&format!("{{{{regexMatch `{}` ``}}}}", "(".repeat(N)), "regexp");
}

/// Renders on a small stack with all functions enabled, and expects a nesting error.
fn assert_nesting_error_on_a_small_stack(text: &str) {
    let run = || {
        let settings = Settings { denied: Vec::new(), ..default_settings() };
        let error = render("x", text, &settings, &FakeDataSource::default()).output.unwrap_err();
        assert!(error.message.contains("nested too deeply"), "{error}");
    };
    std::thread::scope(|scope| {
        let small = std::thread::Builder::new().stack_size(3 << 19);
        small.spawn_scoped(scope, run).unwrap().join().unwrap();
    });
}

#[test]
fn unterminated_block_inside_a_range_is_rejected() {
    assert_rejected("{{range 1}}{{block `a` .}}x", "unexpected end of the template");
}

#[test]
fn recursion_is_bounded() {
    let around = |open: &str, inner: &str, close: &str| {
        let (open, close) = (open.repeat(15), close.repeat(15));
        format!("{{{{define `a`}}}}{open}{inner}{close}{{{{end}}}}{{{{template `a`}}}}")
    };
    assert_nesting_error_on_a_small_stack(&around("", "{{template `a`}}", ""));
    let blocks = "{{if true}}{{with 1}}{{range 1}}";
    assert_nesting_error_on_a_small_stack(&around(
        blocks,
        "{{template `a`}}",
        "{{end}}{{end}}{{end}}",
    ));
    assert_nesting_error_on_a_small_stack(&around(
        "",
        "{{print (print (executeTemplate `a`))}}",
        "",
    ));
    assert_nesting_error_on_a_small_stack(&around(
        "",
        "{{(sprig_list (sprig_list (executeTemplate `a`))).x}}",
        "",
    ));
    assert_nesting_error_on_a_small_stack(&format!(
        "{{{{{}1{}}}}}",
        "(print ".repeat(5_000),
        ")".repeat(5_000)
    ));
    assert_nesting_error_on_a_small_stack(&"{{if true}}{{else if true}}".repeat(5_000));
}

#[test]
fn cyclic_maps_are_rejected() {
    let set =
        |body: &str| format!("{{{{$d := sprig_dict}}}}{{{{$e := sprig_dict}}}}{body}{{{{$d}}}}");
    assert_rejected(&set("{{$_ := sprig_set $d `a` $d}}"), "contain itself");
    assert_rejected(
        &set("{{$_ := sprig_set $d `a` $e}}{{$_ := sprig_set $e `a` $d}}"),
        "contain itself",
    );
    assert_rejected(&set("{{$_ := sprig_set $d `a` (sprig_list $d)}}"), "contain itself");
    assert_rejected("{{scratch.Set `a` (sprig_list scratch)}}", "nested too deeply");
    assert_rejected(
        "{{$l := sprig_list}}{{range 1000}}{{$l = sprig_list $l}}{{end}}",
        "nested too deeply",
    );
    assert_rejected(
        "{{$d := sprig_dict}}{{range 1000}}{{$e := sprig_dict}}{{$_ := sprig_set $d `a` $e}}{{$d = $e}}{{end}}",
        "nested too deeply",
    );
    assert_eq!(
        run(
            "{{$d := sprig_dict}}{{$e := sprig_dict}}{{$_ := sprig_set $d `e` $e}}{{$_ := sprig_set $e `x` (sprig_dict `y` 1)}}{{$d}}"
        ),
        Ok("map[e:map[x:map[y:1]]]".to_owned()),
        "a nested map can still be filled"
    );
    assert_eq!(run("{{$d := sprig_dict `a` 1}}{{sprig_merge $d $d}}"), Ok("map[a:1]".to_owned()));
}

#[test]
fn numbers_may_be_as_long_as_in_go() {
    for verb in ["f", "e", "g", "x", "F", "E", "G", "X"] {
        let text = format!("{{{{printf `%.100000{verb}` 1.5 | len}}}}");
        assert!(run(&text).unwrap().parse::<usize>().is_ok());
    }
    assert_eq!(run("{{printf `%.100000f` 1.5 | len}}"), Ok("100002".to_owned()));
    assert_eq!(run("{{printf `%.100000U` 5 | len}}"), Ok("100002".to_owned()));
    let layout = format!("{{{{timestamp `.{}` | len}}}}", "0".repeat(100_000));
    assert_eq!(run(&layout), Ok("100001".to_owned()));
}

#[test]
fn any_keys_can_be_sorted() {
    let parts = ["", "a", "B", "é", "1", "01", "10", "-", " ", "x1", "1x"];
    let pairs = parts.iter().flat_map(|a| parts.iter().map(move |b| format!("`{a}{b}{a}` 1")));
    let sorted =
        run(&format!("{{{{toYAML (sprig_dict {})}}}}", pairs.collect::<Vec<_>>().join(" ")));
    assert!(sorted.is_ok_and(|text| text.lines().count() > 90));
}

#[test]
fn endless_work_runs_out_of_steps() {
    let started = cpu_time();
    for text in [
        "{{range 9223372036854775807}}{{end}}",
        "{{range 100000}}{{range 100000}}{{end}}{{end}}",
        "{{range 100000}}{{$_ := sprig_bcrypt `a`}}{{end}}",
        "{{range 1000000}}{{$_ := regexMatch `a` `a`}}{{end}}",
        "{{range 1000000}}{{$_ := loop 1000000}}{{end}}",
        "{{$l := sprig_list 1}}{{range 80}}{{$l = sprig_list $l $l}}{{end}}{{sprig_deepEqual $l (sprig_deepCopy $l)}}",
        "{{range 1000000}}{{$_ := printf `%1000000d` 1}}{{end}}",
        "{{$l := sprig_until 100000}}{{containsAll (sprig_list 1 2 | sprig_concat $l) $l}}",
        "{{$s := printf `%1000000d` 1}}{{regexMatch (printf `(x|%1000d)*` 1) $s}}",
    ] {
        assert_rejected(text, "too long");
    }
    let spent = cpu_time().saturating_sub(started);
    assert!(spent < Duration::from_mins(1), "{spent:?}");
}

#[test]
fn text_that_a_precision_omits_is_charged() {
    for container in ["sprig_list $s", "sprig_dict `a` $s", "sprig_dict $s 1"] {
        for format in ["%.0v", "%.0q", "%.0x", "%.0d", "%.1s%[1].1s"] {
            let start = format!("{{{{$s := sprig_repeat 100000 `é`}}}}{{{{$c := {container}}}}}");
            let call = format!("{{{{$_ := printf `{format}` $c}}}}");
            assert_eq!(run(&format!("{start}{call}")), Ok(String::new()));
            assert_rejected(&format!("{start}{{{{range 100}}}}{call}{{{{end}}}}"), "step limit");
        }
    }
}

#[test]
fn sizes_are_bounded() {
    assert_rejected(
        "{{$s := `aaaaaaaa`}}{{range 60}}{{$s = printf `%s%s` $s $s}}{{end}}",
        "too long",
    );
    assert_rejected(
        "{{$s := `aaaaaaaa`}}{{range 60}}{{$s = replaceAll `a` `aa` $s}}{{end}}",
        "too long",
    );
    assert_rejected(
        "{{$l := sprig_list `a`}}{{range 80}}{{$l = sprig_list $l $l}}{{end}}{{$l}}",
        "too long",
    );
    assert_rejected(
        "{{$l := sprig_list `a`}}{{range 80}}{{$l = sprig_list $l $l}}{{end}}{{toJSON $l}}",
        "too long",
    );
    let limits = Limits { output: 1_000, ..Limits::default() };
    assert!(run_within(limits, "{{range 200}}12345{{end}}").is_ok());
    assert!(run_within(limits, "{{range 201}}12345{{end}}").is_err_and(|e| e.contains("longer")));
    let variables = (0..2000).map(|i| format!("{{{{$x{i} := 1}}}}")).collect::<Vec<_>>().concat();
    assert_rejected(&variables, "too many variables");
    assert_rejected(&" ".repeat(17 << 20), "too long");
    assert_rejected("{{sprig_repeat 1000000000 `aaaa`}}", "too long");
    assert_rejected("{{indent 1000000000 `aaaa`}}", "too long");
    assert_rejected("{{loop 1000000000}}", "more than");
    assert_rejected("{{sprig_until 1000000000}}", "more than");
    assert_rejected("{{sprig_seq 1 -9223372036854775808}}", "more than");
    let lines = (1..60).map(|i| format!("a{i}: &a{i} [*a{0}, *a{0}]", i - 1));
    let bomb = lines.collect::<Vec<_>>().join("\n");
    assert_rejected(&format!("{{{{parseYAML `a0: &a0 [1]\n{bomb}`}}}}"), "too");
}

#[test]
fn steps_are_counted_across_renders() {
    let (settings, source, mut steps) = (default_settings(), FakeDataSource::default(), 0);
    for text in ["{{range 1000}}{{end}}", "{{range 1000}}{{end}}{{index nil 1}}"] {
        stead_template::render_metered("x", text, &settings, &source, &mut steps);
    }
    assert!((2_000..2_100).contains(&steps), "{steps}");
}

#[test]
fn results_are_bounded_before_they_are_built() {
    let (references, copies) = ("$1".repeat(400), " $s".repeat(2_000));
    let large = "{{$s := sprig_repeat 100000 `x`}}";
    for text in [
        format!("{large}{{{{regexReplaceAll `(.+)` `{references}` $s}}}}"),
        format!("{large}{{{{sprig_regexReplaceAll `(.+)` $s `{references}`}}}}"),
        format!("{large}{{{{regexMatch `(x{{100}}){{100}}y` $s}}}}"),
        format!(
            "{large}{{{{$l := sprig_list $s}}}}{{{{range 14}}}}{{{{$l = sprig_concat $l $l}}}}{{{{end}}}}{{{{sprig_toStrings $l}}}}"
        ),
        format!("{large}{{{{$l := sprig_list $s}}}}{{{{$s = $l}}}}{{{{sprig_cat{copies}}}}}"),
        format!("{large}{{{{range $i := 1000}}}}{{{{scratch.Set $s 1}}}}{{{{end}}}}"),
        "{{range $i := 1000}}{{regexMatch (printf `(?i)[%d]` $i) ``}}{{end}}".to_owned(),
        "{{1}}".repeat(200_000),
    ] {
        assert_rejected(&text, "too long");
    }
    assert_rejected("{{regexMatch (sprig_repeat 20000 `a`) ``}}", "longer than 16384 bytes");
}

/// Every function that a template may call.
const FUNCTIONS: &str = "and or not eq ne lt le gt ge len index slice print printf println html js urlquery call executeTemplate \
    env mustEnv envOrDefault file plugin writeToFile nomadService nomadServices nomadVar nomadVarExists nomadVarList \
    nomadVarListSafe toLower toUpper toTitle trimSpace trim trimPrefix trimSuffix replaceAll split splitToMap join indent \
    regexMatch regexReplaceAll parseBool parseFloat parseInt parseUint parseJSON parseYAML toJSON toJSONPretty toUnescapedJSON \
    toUnescapedJSONPretty toYAML toTOML base64Encode base64Decode base64URLEncode base64URLDecode md5sum sha256Hex hmacSHA256Hex \
    add subtract multiply divide modulo minimum maximum loop in contains containsAny containsAll containsNone containsNotAll \
    mergeMap mergeMapWithOverride explodeMap byTag byPort timestamp scratch spew_dump spew_sdump spew_printf spew_sprintf \
    keyExists keyOrDefault ls safeLs tree safeTree service services node nodes datacenters byKey byMeta explode secrets pkiCert \
    sockaddr key secret scratch.Get scratch.Set scratch.SetX scratch.Key scratch.MapSet scratch.MapSetX scratch.MapValues";

const SPRIG: &str = "hello upper lower title untitle swapcase snakecase kebabcase camelcase initials nospace trim trimall \
    trimPrefix trimSuffix contains hasPrefix hasSuffix replace repeat trunc substr abbrev abbrevboth wrap wrapWith indent nindent \
    quote squote cat plural toString shuffle sha1sum sha256sum sha512sum adler32sum b64enc b64dec b32enc b32dec atoi int int64 \
    float64 toDecimal toStrings splitList split splitn until untilStep seq add1 add sub mul div mod max min add1f addf subf mulf \
    divf maxf minf ceil floor round randInt list append prepend first last rest initial reverse compact uniq without has slice \
    concat chunk join sortAlpha dict get set unset hasKey pluck keys values pick omit merge mergeOverwrite dig deepCopy fromJson \
    mustFromJson toJson toPrettyJson toRawJson default empty coalesce all any ternary typeOf typeIs typeIsLike kindOf kindIs \
    deepEqual fail base dir clean ext isAbs regexMatch mustRegexMatch regexFind regexFindAll regexReplaceAll \
    regexReplaceAllLiteral regexSplit regexQuoteMeta toDate mustToDate unixEpoch mustDateModify ago duration durationRound semver \
    semverCompare urlParse urlJoin encryptAES decryptAES genCA";

/// Edge-case argument values.
const VALUES: [&str; 20] = [
    "nil",
    "true",
    "0",
    "-1",
    "3",
    "9223372036854775807",
    "-9223372036854775808",
    "(parseUint `18446744073709551615`)",
    "1.5",
    "-1e300",
    "(parseFloat `NaN`)",
    "``",
    "`a`",
    "`é, %[2]*.3d $1 2006-Jan_2 .000 [x{2} 1.x`",
    "(base64Decode `/8Oo`)",
    "(sprig_list)",
    "(sprig_list 1 `é` nil (sprig_dict))",
    "(split `,` `b,é,a`)",
    "(sprig_dict `a/b` 1 `c` (sprig_list 2))",
    "(sprig_toDate `2006` `2024`)",
];

fn names() -> Vec<String> {
    let sprig = SPRIG.split_whitespace().map(|name| format!("sprig_{name}"));
    FUNCTIONS.split_whitespace().map(str::to_owned).chain(sprig).collect()
}

/// Sampling interval of argument combinations, by argument count.
const STEPS: [usize; 4] = [1, 1, 3, 61];

/// Whether the function accepts `count` arguments.
fn takes(name: &str, count: u32) -> bool {
    let call = format!("{{{{{name}{}}}}}", " nil".repeat(count as usize));
    !run(&call).is_err_and(|error| error.contains("wrong number of args"))
}

#[test]
fn no_arguments_make_a_function_panic() {
    for name in names() {
        assert!(
            !run(&format!("{{{{{name}}}}}")).is_err_and(|e| e.contains("not defined")),
            "{name}"
        );
        for count in (1..=3).filter(|count| takes(&name, *count)) {
            for which in (0..VALUES.len().pow(count)).step_by(STEPS[count as usize]) {
                let at = |place: u32| VALUES[which / VALUES.len().pow(place) % VALUES.len()];
                let arguments: Vec<&str> = (0..count).map(at).collect();
                drop(run(&format!("{{{{{name} {}}}}}", arguments.join(" "))));
            }
        }
    }
}

/// Meaningful fragments, so that random templates get past the lexer.
const PIECES: &[&str] = &[
    "{{",
    "}}",
    "{{-",
    "-}}",
    " ",
    "\n",
    "/*",
    "*/",
    "(",
    ")",
    "|",
    ".",
    ",",
    ":=",
    "=",
    "$",
    "$x",
    "$y",
    ".a",
    "nil",
    "true",
    "if",
    "else",
    "end",
    "range",
    "with",
    "define",
    "template",
    "block",
    "break",
    "continue",
    "\"a\"",
    "`b`",
    "'c'",
    "1",
    "-1",
    "0x1p4",
    "1.5",
    "1e9",
    "2i",
    "9223372036854775807",
    "-9223372036854775808",
    "é",
    "\u{0}",
    "%",
    "\"%[1]*.*f%v%#v%+q%x\"",
    "print",
    "printf",
    "index",
    "slice",
    "len",
    "eq",
    "lt",
    "and",
    "or",
    "not",
    "html",
    "js",
    "urlquery",
    "call",
    "env",
    "nomadVar",
    "nomadService",
    "nomadVarList",
    "scratch",
    ".Set",
    ".Get",
    "toJSON",
    "toYAML",
    "toTOML",
    "parseJSON",
    "parseYAML",
    "split",
    "join",
    "loop",
    "add",
    "divide",
    "modulo",
    "timestamp",
    "\"2006 .000 Jan _2 Z07:00\"",
    "regexReplaceAll",
    "sockaddr",
    "spew_sdump",
    "spew_sprintf",
    "explodeMap",
    "byTag",
    "sprig_dict",
    "sprig_list",
    "sprig_set",
    "sprig_merge",
    "sprig_dig",
    "sprig_slice",
    "sprig_chunk",
    "sprig_substr",
    "sprig_trunc",
    "sprig_wrap",
    "sprig_wrapWith",
    "sprig_abbrevboth",
    "sprig_seq",
    "sprig_untilStep",
    "sprig_round",
    "sprig_semverCompare",
    "\">1.x - 2 || ^0\"",
    "sprig_toDate",
    "sprig_durationRound",
    "sprig_duration",
    "sprig_urlParse",
    "sprig_regexSplit",
    "sprig_splitn",
    "sprig_randInt",
    "sprig_shuffle",
    "sprig_decryptAES",
    "sprig_nindent",
    "sprig_repeat",
    "sprig_addf",
    "sprig_mulf",
    "sprig_deepCopy",
    "sprig_title",
    "sprig_initial",
    "sprig_plural",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn random_fragments_never_panic(pieces in prop::collection::vec(prop::sample::select(PIECES), 0..40)) {
        drop(run(&pieces.concat()));
    }

    /// Generates inputs that functions parse: formats, patterns, layouts, versions and documents.
    #[test]
    fn no_text_makes_a_function_panic(
        name in prop::sample::select(names()),
        texts in prop::collection::vec("([ -_a-~é\\n]|%[-+# 0]?([0-9]{0,7}|[*])([.]([0-9]{0,7}|[*]))?[vTtbcdoOqxXUeEfFgGsp]|[0-9]{1,3}){0,12}", 1..4),
    ) {
        let arguments: Vec<String> = texts.iter().map(|text| format!("`{text}`")).collect();
        drop(run(&format!("{{{{{name} {}}}}}", arguments.join(" "))));
    }

    #[test]
    fn random_characters_never_panic(text in "(\\PC|[{}`\"'%$.|() -]){0,60}") {
        drop(run(&text));
        drop(run(&format!("{{{{{text}}}}}")));
    }
}
