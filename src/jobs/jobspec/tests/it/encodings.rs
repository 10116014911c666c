//! A file gives the same result however an editor has saved it.

use serde_json::json;
use stead_jobspec::{Inputs, LocalHost, NoFiles, Source, parse, parse_api_json, parse_policy};

/// Returns `text` in each encoding and with each line ending.
fn variants(text: &str) -> Vec<Source> {
    let saved = ["\n", "\r\n", "\r"].into_iter().flat_map(|ending| {
        let text = format!("\u{feff}{}", text.replace('\n', ending));
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        [text.into_bytes(), little[2..].to_vec(), little, big]
    });
    saved.map(|bytes| Source::new("x.hcl", bytes)).collect()
}

#[test]
fn job_files_and_variable_files() {
    let job = "# é\nvariable \"a\" {}\njob \"j\" {\n  meta {\n    a = var.a\n    b = <<-END\n      #!/bin/sh\n    END\n  }\n}\n";
    for (job, values) in variants(job).iter().zip(variants("# c\na = \"🏠\"\n")) {
        let inputs = Inputs { var_files: vec![values], ..Inputs::default() };
        let meta = &parse(job, &inputs, &NoFiles).unwrap()["Meta"];
        assert_eq!(*meta, json!({"a": "🏠", "b": "#!/bin/sh\n"}));
    }
}

#[test]
fn json_jobs() {
    for job in variants("\n{\n\"ID\": \"\\ud83c\\udfe0\\/\"\n}\n") {
        assert_eq!(parse_api_json(&job, &Inputs::default()).unwrap()["ID"], "🏠/");
    }
    for job in variants("\n{\n\"job\": {\"é\": {}}\n}\n") {
        assert_eq!(parse(&job, &Inputs::default(), &NoFiles).unwrap()["ID"], "é");
    }
    let latin1 = Source::new("x.json", &b"{\"ID\": \"\xe9\"}"[..]);
    let error = parse_api_json(&latin1, &Inputs::default()).unwrap_err().to_string();
    assert!(error.contains("x.json:1,9") && error.contains("UTF-8"), "{error}");
}

#[test]
fn a_comment_does_not_swallow_a_policy_with_cr_line_endings() {
    let clean = "# read only\nnode { policy = \"read\" }\n";
    assert_eq!(parse_policy(&clean.replace('\n', "\r")), Ok(json!({"node": [{"policy": "read"}]})));
}

#[test]
fn the_file_function_keeps_utf8_and_converts_utf16() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("included");
    let evaluate = |bytes: &[u8], function: &str| {
        std::fs::write(&path, bytes).unwrap();
        let text = format!("v = {function}(file(\"{}\"))", path.display());
        stead_jobspec::parse_plain(&Source::new("x.hcl", text), &LocalHost).unwrap()["v"].take()
    };
    assert_eq!(evaluate(b"\xef\xbb\xbfa\r\n", ""), "\u{feff}a\r\n");
    assert_eq!(evaluate(b"\xff\xfea\0\xe9\0", ""), "aé");
    assert_eq!(evaluate(b"\xef\xbb\xbf[1]\r\n", "jsondecode"), json!([1]));
}
