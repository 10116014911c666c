//! Finds and parses the job files in a directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_jobspec::{Entry, Host, Inputs, LocalHost, ParseError, ReadError, Source};
use stead_sys::text;

const EXTENSIONS: [&str; 4] = ["hcl", "job", "json", "nomad"];
/// Maximum number of directory entries that are scanned.
const MAX_ENTRIES: usize = 100_000;

/// The value of a string variable that has none.
pub(super) const PLACEHOLDER: &str = "unset-variable";
/// Values that are tried in turn for such a variable, until one has its type.
const STAND_INS: [&str; 6] = [PLACEHOLDER, "1", "[\"unset-variable\"]", "[]", "{}", "true"];

/// A file that has a job.
#[derive(Debug)]
pub struct JobFile {
    /// Path of the file.
    pub(super) name: String,
    /// The job as API JSON, or the errors.
    pub(super) job: Result<Value, Vec<String>>,
    /// The variables without a value.
    pub(super) unset: Vec<String>,
}

/// Returns the files below `root` that may hold a job, in order. Hidden directories and symlinks to
/// directories are skipped. If `root` is a file, returns it whatever its name.
pub fn find(root: &Path) -> io::Result<Vec<PathBuf>> {
    if !root.metadata()?.is_dir() {
        return Ok(vec![root.to_owned()]);
    }
    let (mut files, mut dirs, mut seen) = (Vec::new(), vec![root.to_owned()], 0);
    while let Some(dir) = dirs.pop() {
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", dir.display()));
        for entry in dir.read_dir().map_err(named)? {
            let (entry, count) = (entry?, seen + 1);
            if count > MAX_ENTRIES {
                return Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries")));
            }
            seen = count;
            let path = entry.path();
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }
            if entry.file_type()?.is_dir() {
                dirs.push(path);
            } else if text::has_extension(&path, &EXTENSIONS) && path.is_file() {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Hcl,
    ApiJson,
}

/// Returns the syntax of a job file, or `None` for any other file.
fn syntax(text: &str) -> Option<Syntax> {
    if text.trim_start().starts_with('{') {
        let lowercase = text.to_lowercase();
        return match serde_json::from_str::<Value>(text) {
            Ok(json) if json["job"].is_object() && !lowercase.contains("\"taskgroups\"") => {
                Some(Syntax::Hcl)
            }
            Ok(json) if !json["Job"].is_object() && !json["TaskGroups"].is_array() => None,
            Ok(_) | Err(_) => lowercase.contains("\"taskgroups\"").then_some(Syntax::ApiJson),
        };
    }
    let opens_job = |line: &str| {
        let rest = line.trim_start().strip_prefix("job").unwrap_or_default();
        rest.starts_with([' ', '\t', '"'])
            && !rest.trim_start().starts_with('=')
            && rest.contains('{')
    };
    text.lines().any(opens_job).then_some(Syntax::Hcl)
}

/// Reads a file. Returns `None` if it has no job.
pub fn read(path: &Path, inputs: &Inputs) -> Option<JobFile> {
    let name = path.to_string_lossy().into_owned();
    let source = match stead_jobspec::read_source(&name) {
        Ok(source) => source,
        // Such as a large JSON file.
        Err(_) if text::has_extension(path, &["json"]) => return None,
        Err(error) => return Some(JobFile { name, job: Err(messages(&error)), unset: Vec::new() }),
    };
    let text = text::normalize(&source.bytes)
        .unwrap_or_else(|_| String::from_utf8_lossy(&source.bytes).into_owned());
    let (job, unset) = match syntax(&text)? {
        Syntax::ApiJson => (stead_jobspec::parse_api_json(&source, &Inputs::default()), Vec::new()),
        Syntax::Hcl => parse(&source, inputs, path.parent().unwrap_or(path)),
    };
    let is_template = ["[[ .", "[[.", "[[ var", "[[ template"].iter().any(|it| text.contains(it));
    let job = if is_template && (job.is_err() || !text.contains("left_delimiter")) {
        Err(vec![
            "it is a template of Levant or Nomad Pack; hint: render it, and check the result"
                .into(),
        ])
    } else {
        job.map_err(|error| messages(&error))
    };
    Some(JobFile { name, job, unset })
}

/// Returns the errors without their source lines, which can hold secrets.
fn messages(error: &ParseError) -> Vec<String> {
    let lines = error.diagnostics.iter().map(ToString::to_string);
    lines.map(|line| line.trim_start_matches("<nil>: ").to_owned()).take(5).collect()
}

/// Parses a job, with stand-ins for the variables that have no value. Also returns their names.
fn parse(source: &Source, inputs: &Inputs, dir: &Path) -> (Result<Value, ParseError>, Vec<String>) {
    let mut tried: BTreeMap<String, usize> = BTreeMap::new();
    let mut result = parse_near(source, inputs, dir);
    for _ in &STAND_INS {
        let Err(error) = &result else { break };
        let text = error.to_string();
        let is_blamed = |name: &str| text.contains(&format!("<value for var.{name} from"));
        // A variable without a type fails where it is used, so the error does not name it.
        let blames_any = tried.keys().any(|name| is_blamed(name));
        for (name, at) in &mut tried {
            *at += usize::from(is_blamed(name) || (!blames_any && *at == 0));
        }
        for one in &error.diagnostics {
            let name = one.summary.strip_prefix("Unset variable ").map(|it| it.trim_matches('"'));
            tried.extend(name.map(|name| (name.to_owned(), 0)));
        }
        if tried.is_empty() {
            break;
        }
        let mut inputs = inputs.clone();
        let values = tried.iter().filter_map(|(name, at)| Some((name, STAND_INS.get(*at)?)));
        inputs.vars.extend(values.map(|(name, value)| format!("{name}={value}")));
        result = parse_near(source, &inputs, dir);
    }
    (result, tried.into_keys().collect())
}

/// Parses a job as if `job run` ran in the working directory, or else in the file's directory.
fn parse_near(source: &Source, inputs: &Inputs, dir: &Path) -> Result<Value, ParseError> {
    stead_jobspec::parse(source, inputs, &LocalHost)
        .or_else(|_| stead_jobspec::parse(source, inputs, &InDirectory(dir)))
}

/// The local host, with another base of relative paths.
struct InDirectory<'a>(&'a Path);

impl InDirectory<'_> {
    fn resolve(&self, path: &str) -> String {
        self.0.join(path).to_string_lossy().into_owned()
    }
}

impl Host for InDirectory<'_> {
    fn allows_files(&self) -> bool {
        true
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        LocalHost.read(&self.resolve(path))
    }

    fn entry(&self, path: &str) -> Entry {
        LocalHost.entry(&self.resolve(path))
    }

    fn walk(&self, folder: &str) -> Result<Vec<String>, String> {
        LocalHost.walk(&self.resolve(folder))
    }

    fn working_directory(&self) -> Option<String> {
        Path::new(&LocalHost.working_directory()?).join(self.0).to_str().map(str::to_owned)
    }

    fn home(&self) -> Option<String> {
        LocalHost.home()
    }

    fn random(&self) -> [u8; 16] {
        LocalHost.random()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_with_a_job_count() {
        for (text, expected) in [
            ("# A job\n  job \"web\" {", Some(Syntax::Hcl)),
            ("job web {}", Some(Syntax::Hcl)),
            (r#"{"job": {"web": {}}}"#, Some(Syntax::Hcl)),
            (r#"{"Job": {"TaskGroups": []}}"#, Some(Syntax::ApiJson)),
            (r#"{"TaskGroups": ["#, Some(Syntax::ApiJson)),
            ("job = {\n}\njob_name \"x\" {", None),
            (r#"{"job": "prometheus", "panels": []}"#, None),
            ("client {\n  enabled = true\n}", None),
        ] {
            assert_eq!(syntax(text), expected, "{text}");
        }
    }

    #[test]
    fn unset_variables_get_a_value_of_their_type() {
        let text = "variable \"dcs\" { type = list(string) }\nvariable \"n\" { type = number }\n\
                    variable \"env\" { type = map(string) }\nvariable \"name\" {}\n\
                    job \"web\" {\ndatacenters = var.dcs\npriority = var.n\nregion = var.name\n\
                    meta = var.env\n}";
        let (job, unset) = parse(&Source::new("web.hcl", text), &Inputs::default(), Path::new(""));
        assert_eq!(unset, ["dcs", "env", "n", "name"]);
        let job = job.unwrap();
        assert_eq!((&job["Region"], &job["Priority"]), (&PLACEHOLDER.into(), &1.into()));
    }
}
