//! The completion scripts, run by real shells.

use std::path::Path;
use std::process::Command;

use crate::STEAD;

/// Runs `script` with `stead` on the `PATH`, in a directory that contains `web.hcl`. The command
/// line to complete is in `$LINE`. Returns the candidates without their descriptions.
fn complete(shell: &[&str], script: &str, line: &str) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("web.hcl"), "").unwrap();
    let bin = Path::new(STEAD).parent().unwrap();
    let out = Command::new(shell[0])
        .args(&shell[1..])
        .args(["-c", script])
        .env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()))
        .env("HOME", dir.path())
        .env("LINE", line)
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(out.status.success() && out.stderr.is_empty(), "{out:?}");
    let text = String::from_utf8(out.stdout).unwrap();
    let values = text.lines().filter_map(|line| line.split(['\t', ':']).next());
    values.filter(|value| !value.is_empty()).map(str::to_owned).collect()
}

#[test]
fn bash_completes_commands_flags_and_values() {
    // Bash passes the text after the last space or `=` as the second argument.
    let script = r#"
        source <(stead completion bash)
        COMP_LINE=$LINE COMP_POINT=${#LINE}
        _stead stead "${LINE##*[ =]}"
        printf '%s\n' "${COMPREPLY[@]}"
    "#;
    let complete = |line| complete(&["bash", "--norc"], script, line);
    assert_eq!(complete("stead job ru"), ["run"]);
    assert_eq!(complete("stead acl token create -role-n"), ["-role-name"]);
    assert_eq!(complete("stead var get -out=j"), ["json"]);
    assert_eq!(complete("stead completion "), ["bash", "zsh", "fish"]);
    assert_eq!(complete("stead job run w"), [""; 0], "bash falls back to file names");
}

#[test]
fn zsh_completes_commands_flags_and_values() {
    if !stead_testkit::require_program("zsh") {
        return;
    }
    // The completion system needs a terminal, so its functions are replaced with ones that print.
    let script = r#"
        compdef() {}; compset() {}
        _describe() { print -l -- "${(@P)2}" }
        _files() { print files }
        source <(stead completion zsh)
        words=("${(@s: :)LINE}") CURRENT=$#words
        _stead
    "#;
    let complete = |line| complete(&["zsh", "-f"], script, line);
    assert_eq!(complete("stead job ru"), ["run"]);
    assert_eq!(complete("stead acl token create -role-n"), ["-role-name"]);
    assert_eq!(complete("stead var get -out=j"), ["-out=json"]);
    assert_eq!(complete("stead job run w"), ["files"]);
}

#[test]
fn fish_completes_commands_flags_and_values() {
    if !stead_testkit::require_program("fish") {
        return;
    }
    let script = "stead completion fish | source; complete --do-complete $LINE";
    let complete = |line| complete(&["fish", "--no-config"], script, line);
    assert_eq!(complete("stead job ru"), ["run"]);
    assert_eq!(complete("stead acl token create -role-n"), ["-role-name"]);
    assert_eq!(complete("stead var get -out=j"), ["-out=json"]);
    assert_eq!(complete("stead job run w"), ["web.hcl"]);
}
