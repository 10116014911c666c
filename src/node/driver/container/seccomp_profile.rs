//! Compiles a seccomp profile of the host, in the OCI format or with Docker's conditions.

use std::error::Error;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use libseccomp::{
    ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall,
};
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use serde::Deserialize;
use stead_sys::fs::reopen_regular_file;

use super::seccomp::ARCHITECTURES;

const MAX_PROFILE_BYTES: u64 = 1 << 20;
/// Maximum number of syscall names in all rules. Docker's profile has about 450.
const MAX_NAMES: usize = 4096;
const NATIVE: &str = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };

/// Go writes an empty list as `null`.
type List<T> = Option<Vec<T>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u16>,
    architectures: List<String>,
    syscalls: List<Rule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    name: Option<String>,
    names: List<String>,
    action: String,
    errno_ret: Option<u16>,
    args: List<Argument>,
    includes: Option<Condition>,
    excludes: Option<Condition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Argument {
    index: u32,
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: String,
}

#[derive(Deserialize)]
struct Condition {
    caps: List<String>,
    arches: List<String>,
}

impl Rule {
    fn names(&self) -> impl Iterator<Item = &String> {
        self.name.iter().chain(self.names.iter().flatten())
    }

    fn applies(&self, capabilities: &[String]) -> bool {
        let has = |name: &String| capabilities.contains(name);
        let is_native = |it: &Condition| it.arches.iter().flatten().any(|name| name == NATIVE);
        let is_included = self.includes.iter().all(|it| {
            it.caps.iter().flatten().all(has)
                && (it.arches.iter().all(Vec::is_empty) || is_native(it))
        });
        is_included
            && !self.excludes.iter().any(|it| it.caps.iter().flatten().any(has) || is_native(it))
    }
}

/// Returns the BPF program of the profile at `path`. Blocks.
pub(crate) fn compile(path: &Path, capabilities: &[String]) -> Result<Vec<u8>, String> {
    read(path)
        .and_then(|json| program(&json, capabilities))
        .map_err(|error| format!("failed to load `seccomp_profile` {}: {error}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, Box<dyn Error>> {
    let located = open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
    let mut file =
        File::from(reopen_regular_file(located, OFlag::O_RDONLY)?).take(MAX_PROFILE_BYTES + 1);
    let mut json = Vec::new();
    file.read_to_end(&mut json)?;
    if file.limit() == 0 { Err("the file is larger than 1 MiB".into()) } else { Ok(json) }
}

fn program(json: &[u8], capabilities: &[String]) -> Result<Vec<u8>, Box<dyn Error>> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    // The parser's message could quote a file that the submitter may not read.
    let profile: Profile = serde_json::from_slice(json).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        format!(
            "line {line}, column {column}: expected UTF-8 JSON in the format of Docker's profiles"
        )
    })?;
    let rules = profile.syscalls.unwrap_or_default();
    if rules.iter().flat_map(Rule::names).count() > MAX_NAMES {
        return Err(format!("the rules name more than {MAX_NAMES} syscalls").into());
    }
    let default = action(&profile.default_action, profile.default_errno_ret)?;
    let mut filter = ScmpFilterContext::new(default)?;
    for name in ARCHITECTURES.map(|it| it.to_string()) {
        if profile.architectures.as_ref().is_none_or(|listed| listed.contains(&name)) {
            filter.add_arch(name.parse::<ScmpArch>()?)?;
        }
    }
    for rule in rules.iter().filter(|rule| rule.applies(capabilities)) {
        let action = action(&rule.action, rule.errno_ret)?;
        let mut conditions = Vec::new();
        for Argument { index, value, value_two, op } in rule.args.iter().flatten() {
            conditions.push(if op == "SCMP_CMP_MASKED_EQ" {
                ScmpArgCompare::new(*index, ScmpCompareOp::MaskedEqual(*value), *value_two)
            } else {
                ScmpArgCompare::new(*index, op.parse()?, *value)
            });
        }
        // libseccomp rejects a rule with the default action. Like runc, skip unknown syscalls.
        let names = rule.names().filter(|_| action != default);
        for call in names.filter_map(|name| ScmpSyscall::from_name(name).ok()) {
            filter.add_rule_conditional(action, call, &conditions)?;
        }
    }
    Ok(super::seccomp_bpf::export(&filter)?)
}

fn action(name: &str, errno: Option<u16>) -> Result<ScmpAction, Box<dyn Error>> {
    if name == "SCMP_ACT_NOTIFY" {
        return Err("SCMP_ACT_NOTIFY is not supported".into());
    }
    Ok(ScmpAction::from_str(name, Some(errno.map_or(libc::EPERM, i32::from)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_select_rules_and_errors_quote_nothing() {
        let json = br#"{"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [{"names": ["bpf"],
            "action": "SCMP_ACT_ALLOW", "args": null, "includes": {"caps": ["CAP_BPF"]}}]}"#;
        let empty =
            program("\u{feff}{\"defaultAction\": \"SCMP_ACT_ERRNO\"}".as_bytes(), &[]).unwrap();
        assert_eq!(program(json, &[]).unwrap(), empty);
        assert_ne!(program(json, &["CAP_BPF".to_owned()]).unwrap(), empty);
        let error = program(b"\"secret\"", &[]).unwrap_err().to_string();
        assert!(error.starts_with("line 1") && !error.contains("secret"), "{error}");
    }
}
