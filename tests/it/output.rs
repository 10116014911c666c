//! Compares the whole output of the commonest commands with the snapshots in `tests/output`.

use std::process::Command;

use stead_testkit::require_root;

#[test]
fn commands_print_their_snapshots() {
    if !require_root() {
        return;
    }
    let output = Command::new("bash")
        .args(["tests/differential/run.sh", crate::STEAD, "tests/output/commands.sh"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    let [printed, log] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{printed}\n{log}");
    let commands: Vec<_> = printed.split("### ").filter_map(|it| it.split_once('\n')).collect();
    assert_eq!(commands.len(), 20);
    let mut settings = insta::Settings::new();
    settings.set_snapshot_path("../output");
    settings.set_prepend_module_to_snapshot(false);
    for (name, text) in commands {
        settings.bind(|| insta::assert_snapshot!(name, text));
    }
}
