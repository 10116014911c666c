//! Volume specifications.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use stead_jobspec::{MAX_VOLUME_SOURCE, Source, VolumeType, parse_volume};

const CSI: &str = r#"# A comment.
ID        = "db[0]"
type      = "csi"
plugin_id = "nfs"
capacity_min = "1.5 GiB"
capacity_max = 2000000000

capability { access_mode = "multi-node-multi-writer" attachment_mode = "file-system" }
mount_options = { fs_type = "ext4", mount_flags = ["noatime",] }
topology_request {
  required {
    topology { segments { "example.com/zone" = "a", rack = 1 } }
    topology { segments {} }
  }
}
secrets { password = "a$${b}%{c}\\\"" }
parameters {
  subDir    = "${pvc["name"]}" // Another comment.
  mode      = 0755
  csi.ready = true
  script    = <<-EOT
    a
     b
    EOT
}
"#;

fn volume(bytes: impl Into<Vec<u8>>) -> Value {
    parse_volume(&Source::new("v.hcl", bytes)).unwrap().volume
}

fn error(text: &str) -> String {
    parse_volume(&Source::new("v.hcl", text)).err().unwrap().to_string()
}

#[test]
fn csi_specification_in_hcl_1_becomes_api_json() {
    let expected = json!({
        "ID": "db[0]", "Name": "", "Namespace": "", "PluginID": "nfs", "ExternalID": "",
        "SnapshotID": "", "CloneID": "",
        "RequestedCapacityMin": 1_610_612_736, "RequestedCapacityMax": 2_000_000_000,
        "RequestedCapabilities":
            [{"AccessMode": "multi-node-multi-writer", "AttachmentMode": "file-system"}],
        "MountOptions": {"FSType": "ext4", "MountFlags": ["noatime"]},
        "RequestedTopologies":
            {"Required": [{"Segments": {"example.com/zone": "a", "rack": "1"}}], "Preferred": []},
        "Secrets": {"password": "a$${b}%{c}\\\""},
        "Parameters":
            {"subDir": "${pvc[\"name\"]}", "mode": "0755", "csi.ready": "true", "script": "a\n b\n"},
        "Context": null,
    });
    assert_eq!(volume(CSI), expected);
    let windows = format!("\u{feff}{}", CSI.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!([volume(windows), volume(utf16)], [expected.clone(), expected]);
}

#[test]
fn host_specification_in_json_may_wrap_blocks_in_lists() {
    let text = r#"{"type": "Host", "name": "a", "capacity": "1k", "parameters": [{"uid": 7}],
                   "constraint": [{"attribute": "${meta.disk}", "regexp": "^ssd"}]}"#;
    let spec = parse_volume(&Source::new("v.json", text)).unwrap();
    assert_eq!((spec.kind, spec.warnings.len()), (VolumeType::Host, 0));
    assert_eq!(spec.volume["CapacityBytes"], 1000);
    assert_eq!(spec.volume["Parameters"], json!({"uid": "7"}));
    let constraint = json!({"LTarget": "${meta.disk}", "RTarget": "^ssd", "Operand": "regexp"});
    assert_eq!(spec.volume["Constraints"], json!([constraint]));
}

#[test]
fn unknown_top_level_names_are_warnings() {
    let text = "type = \"host\"\ncapacity_mx = \"1G\"\naccess_mode = \"x\"\nsecrets {}\n";
    let warnings = parse_volume(&Source::new("v.hcl", text)).unwrap().warnings;
    let expected = [
        "v.hcl:2,1-12: Unknown name; \"capacity_mx\" has no effect. Did you mean \"capacity_max\"?",
        "v.hcl:3,1-12: Unknown name; \"access_mode\" has no effect. Move it into a capability block.",
        "v.hcl:4,1-8: Unknown name; \"secrets\" has no effect. Only CSI volumes have it.",
    ];
    assert_eq!(warnings.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
}

#[test]
fn errors_have_a_location_and_a_fix() {
    let multi_node = "capability { access_mode = \"multi-node-multi-writer\" }";
    for (line, location, fix) in [
        ("capacity_max = 10GiB", "2,16-17", "double quotes"),
        ("capacity_max = \"1,5GB\"", "2,16-23", "such as \"500MB\""),
        ("capacity_max = \"8EiB\"", "2,16-22", "below 8 EiB"),
        ("capacity_max = -1", "2,16-18", "such as \"500MB\""),
        ("capacity_max = \"1GB\" capacity_min = \"1GiB\"", "2,16-21", "less than the 1073741824"),
        (multi_node, "2,28-53", "single-node-multi-writer"),
        ("capability { acess_mode = \"x\" }", "2,14-24", "Did you mean \"access_mode\"?"),
        ("capability \"a\" {}", "2,1-11", "Blocks have no labels"),
        ("parameters {\n a = \"b\"", "2,12-13", "no closing brace"),
        ("name = \"a", "2,8-9", "no closing quote"),
        ("name = \"a\\d\"", "2,10-11", "Write a backslash as"),
        ("name = “a”", "2,8-9", "straight double quotes"),
        ("name = [\"a\" \"b\"]", "2,8-9", "Expected a comma"),
        ("name = \"a\" name = \"b\"", "2,12-16", "already set"),
    ] {
        let error = error(&format!("type = \"host\"\n{line}\n"));
        let is_expected =
            |l: &str| l.starts_with(&format!("v.hcl:{location}: ")) && l.contains(fix);
        assert!(error.lines().any(is_expected), "{line}\n{error}");
    }
    assert!(error("").starts_with("v.hcl:1,1-1: Missing volume type; Set type"));
    assert!(error("type = \"nfs\"").starts_with("v.hcl:1,8-13: Unknown volume type"));
    assert!(error("type = \"csi\"\nid = \"a\"").contains("\"plugin_id\" is required"));
}

#[test]
fn size_and_nesting_are_limited() {
    assert!(error(&" ".repeat(MAX_VOLUME_SOURCE + 1)).contains("File too large"));
    assert!(error(&"a {".repeat(100_000)).contains("Nested too deeply"));
    assert!(error(&format!("a = {}", "[".repeat(100_000))).contains("Nested too deeply"));
}

/// Quotes any text for HCL 1.
fn quoted(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c == '$' || c.is_control() => format!("\\U{:08x}", u32::from(c)),
        _ => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(26), ..ProptestConfig::default() })]

    #[test]
    fn secrets_are_unchanged_in_both_syntaxes(
        secrets in prop::collection::btree_map("[ -.0-~]{0,8}", "[ -~$%{}\n\té😀]{0,24}", 0..6),
        separator in prop::sample::select(vec![" ", ",", "\n", " # c\n", "/* c */"]),
    ) {
        let items = secrets.iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value)));
        let items = items.collect::<Vec<_>>().join(separator);
        let hcl = volume(format!("type = \"csi\" id = \"a\" plugin_id = \"p\" secrets {{{items}}}"));
        prop_assert_eq!(&hcl["Secrets"], &json!(secrets));
        let json = json!({"type": "csi", "id": "a", "plugin_id": "p", "secrets": secrets});
        prop_assert_eq!(hcl, volume(json.to_string()));
    }

    #[test]
    fn capacities_are_exact(tenths in 0_i64..80_000, power in 1_u32..5, is_binary: bool) {
        let (base, suffix) = if is_binary { (1024_i64, "iB") } else { (1000, "B") };
        let prefix = ["", "k", "M", "G", "T"][power as usize];
        let text = format!("{}.{} {prefix}{suffix}", tenths / 10, tenths % 10);
        let parsed = volume(format!("type = \"host\"\ncapacity = \"{text}\""));
        prop_assert_eq!(parsed["CapacityBytes"].as_i64(), Some(tenths * base.pow(power) / 10));
    }

    #[test]
    fn a_damaged_file_parses_or_gives_a_location(
        at in 0..CSI.len(), removed in 0_usize..40, inserted in "[ -~\né]{0,3}",
    ) {
        let text = format!("{}{inserted}{}", &CSI[..at], CSI.get(at + removed..).unwrap_or(""));
        if let Err(error) = parse_volume(&Source::new("v.hcl", text)) {
            prop_assert!(error.diagnostics.iter().all(|one| one.place.is_some()), "{}", error);
        }
    }
}
