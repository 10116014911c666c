//! Reads and parses the job file and its variables for `job run`, `job plan` and `job validate`.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_sys::escape::ShellWord;
use stead_sys::http_client::HttpClientConfig;
use stead_sys::text;
use stead_view::JobValidation;

use crate::connection::Connection;
use crate::exit::Failure;
use crate::output;

/// Job file and variable flags
#[derive(Debug, clap::Args)]
pub(crate) struct SourceArgs {
    /// Job file: a path, an HTTP(S) URL, or `-` for stdin
    #[arg(value_name = "path")]
    pub(crate) path: String,
    /// Parse the job file as API JSON, as printed by `job run -output`
    #[arg(long)]
    pub(crate) json: bool,
    /// Reject variables that the job does not declare [default: true]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) hcl2_strict: Option<bool>,
    /// Value of an HCL variable; repeatable
    #[arg(long, value_name = "NAME=VALUE", allow_hyphen_values = true)]
    pub(crate) var: Vec<String>,
    /// File of HCL variable values; repeatable
    #[arg(long, value_name = "FILE")]
    pub(crate) var_file: Vec<String>,
    /// Accepted for Nomad compatibility; stead has no Consul integration
    #[arg(long, hide = true)]
    consul_namespace: Option<String>,
    /// Accepted for Nomad compatibility; stead has no Vault integration
    #[arg(long, hide = true)]
    vault_namespace: Option<String>,
    /// Accepted for Nomad compatibility; stead has no Sentinel policies
    #[arg(long, hide = true)]
    policy_override: bool,
}

impl SourceArgs {
    /// Returns the parsing flags, shell-quoted and each followed by a space, for a suggested
    /// command line.
    pub(crate) fn flags(&self) -> String {
        let json = self.json.then(|| "-json ".to_owned());
        let lax = (self.hcl2_strict == Some(false)).then(|| "-hcl2-strict=false ".to_owned());
        let vars = self.var.iter().map(|var| format!("-var {} ", ShellWord(var)));
        let files = self.var_file.iter().map(|file| format!("-var-file {} ", ShellWord(file)));
        json.into_iter().chain(lax).chain(vars).chain(files).collect()
    }
}

/// A parsed job file.
#[derive(Debug)]
pub(crate) struct Parsed {
    /// The job as API JSON.
    pub(crate) job: Value,
    /// The fields of `job` that commands read.
    pub(crate) header: JobHeader,
    /// The original source and variables, which the servers store.
    pub(crate) submission: Value,
    /// The fields among `Namespace` and `Region` that the file does not set.
    undeclared: Vec<&'static str>,
}

/// The identity and kind of a parsed job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct JobHeader {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: Option<String>,
    pub periodic: Option<IgnoredAny>,
}

impl Parsed {
    /// Returns the job without the values of `-namespace` and `-region`, as Nomad prints it.
    pub(crate) fn into_declared_job(mut self) -> Value {
        for field in self.undeclared {
            if let Some(value) = self.job.get_mut(field) {
                *value = Value::Null;
            }
        }
        self.job
    }

    /// Returns the flags for requests about the job. The job file's region takes precedence over
    /// `-region`, if the agent knows it: files often name `global` for a cluster with any name.
    pub(crate) async fn connection(&self, flags: &Connection) -> Connection {
        let declared = self.job["Region"].as_str().filter(|_| !self.undeclared.contains(&"Region"));
        let Some(region) = declared else { return flags.clone() };
        // The caller's token may be valid only in the job's region.
        let client = flags.in_region("").with_token(String::new()).client();
        let known = client.find(v1::regions().with("all", "true")).await;
        if known.is_some_and(|known| known.iter().any(|name| name == region)) {
            if flags.region().is_some_and(|other| !other.is_empty() && other != region) {
                output::note(format!("note: using region \"{region}\" from the job file"));
            }
            return flags.in_region(region);
        }
        flags.clone()
    }

    /// Returns the `namespace` query parameter. The job file's namespace takes precedence over
    /// `-namespace`.
    pub(crate) fn namespace_query(&self) -> [(&str, &str); 1] {
        [("namespace", self.header.namespace.as_deref().unwrap_or("default"))]
    }
}

/// Reads and parses the job file. Errors include the file, line and column.
pub(crate) async fn read(args: &SourceArgs, connection: &Connection) -> Result<Parsed, Failure> {
    let parse_failure = |error: stead_jobspec::ParseError| {
        let failure = Failure::new(format!(
            "Error getting job struct: Error parsing job file from {}:\n{}",
            args.path,
            stead_jobspec::format_error(&error)
        ));
        if text::has_extension(&args.path, &["yml", "yaml"]) {
            return failure.hint(
                "jobs are written in HCL, not Docker Compose YAML; run that with `stead \
                 compose up`, or write an example job with `stead job init`",
            );
        }
        let is_local = args.path != "-" && !args.path.contains("://");
        if is_local && !std::fs::metadata(&args.path).is_ok_and(|file| !file.is_dir()) {
            return failure.hint("pass the path of a job file; `stead job init` writes an example");
        }
        failure
    };
    let source = if ["http://", "https://"].iter().any(|scheme| args.path.starts_with(scheme)) {
        let fetched =
            HttpClientConfig::default().small_file(&args.path, stead_jobspec::MAX_SOURCE).await;
        let context = format!("Error getting jobfile from {:?}", args.path);
        let bytes = fetched.map_err(|error| Failure::with_context(&context, &error))?;
        stead_jobspec::Source { name: args.path.clone(), bytes }
    } else {
        stead_jobspec::read_source(&args.path).map_err(parse_failure)?
    };
    let var_files: Result<Vec<_>, _> =
        args.var_file.iter().map(|path| stead_jobspec::read_source(path)).collect();
    let inputs = stead_jobspec::Inputs {
        var_files: var_files.map_err(parse_failure)?,
        vars: args.var.clone(),
        environment: environment(),
        strict: args.hcl2_strict.unwrap_or(true),
    };
    let mut job = if args.json {
        stead_jobspec::parse_api_json(&source, &inputs).map_err(parse_failure)?
    } else {
        stead_jobspec::parse(&source, &inputs, &stead_jobspec::LocalHost).map_err(parse_failure)?
    };
    let undeclared =
        ["Namespace", "Region"].into_iter().filter(|field| job[*field].is_null()).collect();
    for (field, value) in [
        ("Namespace", connection.namespace().filter(|n| n != "*")),
        ("Region", connection.region()),
        ("ConsulNamespace", args.consul_namespace.clone()),
        ("VaultNamespace", args.vault_namespace.clone()),
    ] {
        if let Some(value) = value.filter(|_| job[field].is_null()) {
            job[field] = Value::String(value);
        }
    }
    let submission = submission(args, &source, &inputs);
    let header = stead_api::decode::from_value(job.clone())
        .map_err(|error| Failure::with_context("Error reading the job", &error))?;
    Ok(Parsed { job, header, submission, undeclared })
}

/// Returns the environment variables that are valid Unicode.
pub(crate) fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Builds the job submission: the source text and the variable values as given.
fn submission(
    args: &SourceArgs,
    source: &stead_jobspec::Source,
    inputs: &stead_jobspec::Inputs,
) -> Value {
    let flags: serde_json::Map<String, Value> = inputs
        .vars
        .iter()
        .filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    let decoded = |file: &stead_jobspec::Source| {
        text::normalize(&file.bytes)
            .unwrap_or_else(|_| String::from_utf8_lossy(&file.bytes).into_owned())
    };
    let files: Vec<String> = inputs.var_files.iter().map(decoded).collect();
    json!({
        "Source": decoded(source),
        "Format": if args.json { "json" } else { "hcl2" },
        "VariableFlags": flags,
        "Variables": files.join("\n"),
    })
}

/// Validates a job without an agent.
pub(crate) fn validate_locally(job: Value) -> Result<JobValidation, Failure> {
    let (job, dropped) = stead_api::job::Job::decode(job)
        .map_err(|error| Failure::with_context("Error validating job", &error))?;
    Ok(
        match stead_api::admission::admit(
            job,
            &dropped,
            &stead_api::admission::AdmissionContext::default(),
        ) {
            Ok((job, mut warnings)) => {
                warnings.omit_needless(&job);
                for warning in stead_preflight::check(&job, None).warnings {
                    warnings.ours.push(warning);
                }
                JobValidation { warnings: warnings.text(), ..JobValidation::default() }
            }
            Err(invalid) => {
                JobValidation { error: invalid.to_string(), ..JobValidation::default() }
            }
        },
    )
}
