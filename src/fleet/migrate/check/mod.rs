//! Judges whether jobs run on stead as they are, what they need, or what blocks them.
//!
//! Without an agent, a job is judged for one node with the default configuration. With one, it is
//! judged for that cluster's nodes, and the agent's own warnings name the missing keys, secrets,
//! grants, volumes and devices. A job without such findings is ready only if a dry run of its start
//! has none either.

mod agent;
mod config;
pub mod files;
mod offline;
mod predecessor;
mod reads;
mod setting;

use std::collections::BTreeSet;

pub use agent::Cluster;
pub(crate) use agent::read_nodes;
pub use reads::Reads;
use serde::Serialize;
use serde_json::Value;
pub use setting::{Property, Setting};
use stead_api::admission::{self, AdmissionContext, Warnings};
use stead_model::reason::Refusal;
use stead_model::vault::shell_word;
use stead_model::{Job, Node, Task, TaskGroup, cni, csi};
use stead_scheduler::constraint::{self, ConstraintCache};

use self::agent::Verdict;
use self::config::Needs;
use self::files::{JobFile, PLACEHOLDER};
use crate::api::{self, Result, text};
use crate::traefik::{NO_TRAEFIK, Traefik, is_traefik};

/// Phrases of the warnings about something without which a job does not run.
const FATAL_PHRASES: [&str; 8] = [
    "cannot start",
    "will get an empty directory",
    "cannot be placed",
    "permission denied",
    "waits for it",
    "will not start",
    "will not work",
    "will wait",
];
/// Phrases of the warnings that a [`Setting`] stands for.
const SETTING_PHRASES: [&str; 7] = [
    "agent's configuration",
    "agent's `plugin",
    "`client { host_network }`",
    "`client.template.",
    "`stead node meta apply`",
    "`user.denylist`",
    "docker.sock",
];

/// Start of a step that names something that could not be checked.
pub(crate) const UNVERIFIED: &str = "not verified: ";

const IMPORT_VAULT: &str = "it lacks secrets or grants; hint: run `stead import vault`";

/// The checks of the agent's preflight, which this crate cannot depend on.
pub trait Preflight: std::fmt::Debug {
    /// Returns the reasons why a task starts on no node.
    fn start_errors(&self, task: &Task) -> Vec<String>;
    /// Returns the warnings that need no cluster.
    fn warnings(&self, job: &Job) -> Vec<String>;
    /// Returns the settings that a task needs in place of Consul, Vault and Docker.
    fn settings(&self, job: &Job, group: &TaskGroup, task: &Task) -> Vec<Setting>;
    /// Returns whether a node has one of those settings, or a limit of the client.
    fn is_on(&self, setting: &Setting, node: &Node) -> bool;
}

/// The verdict on a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// It runs as it is.
    #[default]
    Ready,
    /// It runs unchanged after its settings and steps, or a step names what was not verified.
    NeedsSetup,
    /// It must be changed.
    Blocked,
}

/// The report on one job.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobReport {
    /// ID of the job. Empty if its file cannot be parsed.
    #[serde(rename = "ID")]
    pub id: String,
    /// Namespace of the job.
    pub namespace: String,
    /// Path of its file. Empty for an imported job.
    pub file: String,
    /// The verdict.
    pub status: Status,
    /// Reasons why it must be changed.
    pub blockers: Vec<String>,
    /// Agent settings that it needs and lacks.
    pub settings: Vec<String>,
    /// Other things that must be provided.
    pub steps: Vec<String>,
    /// Findings that do not keep it from running.
    pub warnings: Vec<String>,
    /// Its data from Consul and Vault.
    #[serde(flatten)]
    pub reads: Reads,
    /// The errors with which a submission is refused.
    #[serde(skip)]
    pub(crate) refusals: Vec<String>,
}

/// The report on a set of jobs.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobsReport {
    /// The jobs, in the order in which they were added.
    pub jobs: Vec<JobReport>,
    /// The configuration that they need beyond the defaults, as HCL.
    pub agent_config: String,
}

/// Applies defaults to a job and validates it, for a cluster that has its namespace and pool.
pub(crate) fn admit(job: Value) -> Result<(Job, Warnings), Vec<String>> {
    let (mut job, dropped) =
        stead_api::job::Job::decode(job).map_err(|error| vec![error.to_string()])?;
    job.region = None;
    let mut context = AdmissionContext::default();
    context.namespaces.extend(job.namespace.clone());
    context.node_pools.extend(job.node_pool.clone());
    admission::admit(job, &dropped, &context).map_err(|error| error.list())
}

/// Collects the reports on jobs.
#[derive(Debug)]
pub struct Checker<'a> {
    preflight: &'a dyn Preflight,
    cluster: Option<Cluster<'a>>,
    /// The nodes of the cluster that the jobs come from. Empty if they come from files.
    pub(crate) source_nodes: Vec<Node>,
    needs: Needs,
    has_traefik: bool,
    jobs: Vec<JobReport>,
}

impl<'a> Checker<'a> {
    /// Creates a checker for `cluster`, or for a default agent.
    pub fn new(preflight: &'a dyn Preflight, cluster: Option<Cluster<'a>>) -> Self {
        let (source_nodes, jobs) = (Vec::new(), Vec::new());
        Self { preflight, cluster, source_nodes, needs: Needs::default(), has_traefik: false, jobs }
    }

    /// Judges the job in a file.
    pub async fn add_file(&mut self, file: JobFile) -> Result<()> {
        let JobFile { name, job, unset } = file;
        let mut report = match job {
            Ok(job) => self.judge(&job, unset.is_empty()).await?,
            Err(refusals) => JobReport { refusals, ..JobReport::default() },
        };
        let (namespace, known) = (&report.namespace, self.cluster.as_ref());
        let is_known = known.is_some_and(|cluster| cluster.namespaces.contains(namespace));
        if !is_known && !matches!(namespace.as_str(), "" | "default") {
            let command = format!("stead namespace apply {}", shell_word(namespace));
            report.steps.push(format!("namespace {namespace:?} must exist; hint: run `{command}`"));
        }
        if !unset.is_empty() {
            let hint = "hint: pass -var or -var-file";
            report.steps.push(format!("variables without a value: {}; {hint}", unset.join(", ")));
            // The stand-ins may be the cause.
            if !std::mem::take(&mut report.refusals).is_empty() {
                report.warnings.push("the job could not be checked without their values".into());
            }
        }
        self.jobs.push(JobReport { file: name, ..report }.finished());
        Ok(())
    }

    /// Judges a job in API JSON, and returns the errors with which its submission is refused.
    pub(crate) async fn add_job(&mut self, job: &Value) -> Result<Vec<String>> {
        // The import moves the job to stead's region.
        let mut job = job.as_object().cloned().unwrap_or_default();
        job.remove("Region");
        let mut report = self.judge(&Value::Object(job), true).await?;
        let is_about_secret =
            |step: &String| step.contains("permission denied") || step.contains("for the secret");
        if report.steps.iter().any(is_about_secret) {
            report.steps.retain(|step| !is_about_secret(step));
            report.steps.push(IMPORT_VAULT.to_owned());
        }
        let report = report.finished();
        let refusals = report.refusals.clone();
        self.jobs.push(report);
        Ok(refusals)
    }

    /// Returns the report.
    pub fn finish(mut self) -> JobsReport {
        // The agent judges each job alone, and the Traefik among them will serve the tags.
        for job in self.jobs.iter_mut().filter(|_| self.has_traefik) {
            job.warnings.retain(|warning| !warning.contains(NO_TRAEFIK));
        }
        let own = self.cluster.map(|cluster| cluster.nodes).unwrap_or_default();
        JobsReport { agent_config: self.needs.hcl(&own, &self.source_nodes), jobs: self.jobs }
    }

    /// `is_complete` is false for a job with stand-ins for its variables.
    async fn judge(&mut self, json: &Value, is_complete: bool) -> Result<JobReport> {
        let namespace = Some(text(&json["Namespace"])).filter(|name| !name.is_empty());
        let (id, namespace) = (text(&json["ID"]).to_owned(), namespace.unwrap_or("default"));
        let mut report = JobReport { id, namespace: namespace.to_owned(), ..JobReport::default() };
        let (job, warnings) = match admit(json.clone()) {
            Ok(admitted) => admitted,
            Err(refusals) => return Ok(JobReport { refusals, ..report }),
        };
        let verdict = self.verdict(json, namespace, warnings.nomad.list()).await?;
        let mut needed = BTreeSet::new();
        let is_validated = verdict.is_some();
        for group in &job.task_groups {
            needed.extend(self.judge_group(&job, group, verdict.as_ref(), &mut report));
            self.has_traefik |= group.tasks.iter().any(is_traefik);
            self.needs.private_ports.extend(setting::private_ports(group));
        }
        for setting in needed {
            *self.needs.settings.entry(setting).or_default() += 1;
        }
        if let Some(Verdict { errors, warnings }) = verdict {
            let dynamic = errors.iter().filter(|error| needs_real_vault(error));
            report.steps.extend(dynamic.cloned());
            report.refusals = errors;
            report.add_warnings(warnings);
        } else {
            report.steps.extend(job.task_groups.iter().flat_map(resources));
            report.add_warnings([warnings.ours.list(), &self.preflight.warnings(&job)].concat());
        }
        if let Some(traefik) = Traefik::of(&job) {
            report.warnings.extend(traefik.warnings(|_| false));
            report.warnings.extend(traefik.unread_warning());
            report.warnings.extend(traefik.client_auth_warning());
            self.needs.ingress.extend(traefik.commented_block().lines().map(str::to_owned));
        }
        let is_new = self.cluster.as_ref().is_some_and(|it| !it.namespaces.contains(namespace));
        if is_new && !report.reads.grants.is_empty() {
            report.steps.push(IMPORT_VAULT.to_owned());
        }
        let findings = [&report.blockers, &report.refusals, &report.settings, &report.steps];
        let is_clear = is_complete && findings.iter().all(|list| list.is_empty());
        match &self.cluster {
            None => report.steps.extend(offline::unverified(&job)),
            Some(_) if !is_validated => report.steps.push(format!(
                "{UNVERIFIED}the agent refused to validate it; hint: use a management token"
            )),
            Some(_) if !is_clear => {}
            Some(_) if is_new => report
                .steps
                .push(format!("{UNVERIFIED}its start can be checked once its namespace exists")),
            Some(cluster) => {
                report.steps.extend(cluster.dry_run(json, &mut report.warnings).await?);
            }
        }
        Ok(report)
    }

    /// Returns the agent's verdict, unless there is no agent or the token may not validate the job.
    async fn verdict(
        &self,
        job: &Value,
        namespace: &str,
        ignored: &[String],
    ) -> Result<Option<Verdict>> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        let exists = cluster.namespaces.contains(namespace);
        let verdict =
            cluster.validate(job, if exists { namespace } else { "default" }, ignored).await;
        let mut verdict = api::reached(verdict)?.ok();
        if let Some(verdict) = verdict.as_mut().filter(|_| !exists) {
            // These are about another namespace.
            verdict.warnings.retain(|warning| !warning.contains("permission denied"));
        }
        Ok(verdict)
    }

    /// Adds the findings about a group, and returns all settings that it depends on.
    fn judge_group(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        verdict: Option<&Verdict>,
        report: &mut JobReport,
    ) -> BTreeSet<Setting> {
        let mut needed = setting::of_group(job, group);
        let is_refused = |it: &Verdict| it.errors.iter().any(|error| needs_real_vault(error));
        for task in group.tasks.iter().filter(|task| !is_generated(task)) {
            let paths = report.reads.add(task);
            let is_dynamic = verdict.map_or(!paths.is_empty(), is_refused);
            self.needs.vault_paths.extend(paths);
            needed.extend(is_dynamic.then_some(Setting::Vault));
            needed.extend(self.preflight.settings(job, group, task));
            let mut errors = self.preflight.start_errors(task);
            errors.extend(admission::start_errors(group, task));
            errors.extend(template_errors(task));
            report.blockers.extend(errors.iter().map(|it| format!("task {:?}: {it}", task.name)));
        }
        needed.retain(|setting| !setting.to_string().contains(PLACEHOLDER));

        let default = [setting::default_node()];
        let nodes = self.cluster.as_ref().map_or(&default[..], |cluster| &cluster.nodes);
        let lacks = |setting: &Setting, node: &Node| {
            let is_on = setting.is_on(node, &job.namespace);
            !is_on.unwrap_or_else(|| self.preflight.is_on(setting, node))
        };
        let lacking = |node| needed.iter().filter(|it| lacks(it, node)).collect::<Vec<_>>();
        let fewest = nodes.iter().map(lacking).min_by_key(Vec::len).unwrap_or_default();
        report.settings.extend(fewest.iter().map(ToString::to_string));
        let others =
            setting::constraints(job, group).filter(|it| setting::of_constraint(it).is_none());
        // The agent explains the constraint that is implied by signals.
        for one in others.filter(|one| one.left != "${attr.os.signals}") {
            let text = constraint::text(one);
            if self.cluster.is_none() {
                let step = format!("{UNVERIFIED}it runs only on a node with {text}");
                report.steps.extend((!is_met_by_default(one)).then_some(step));
            } else if !nodes.iter().any(|node| ConstraintCache::default().meets(node, one)) {
                report.steps.push(format!("no node meets the constraint {text}"));
            }
        }
        needed
    }
}

/// Returns whether any node meets a constraint: Linux, or one that admission adds for a feature.
fn is_met_by_default(one: &stead_model::Constraint) -> bool {
    let name = one.left.trim_start_matches("${attr.");
    ["consul.", "nomad.", "plugins.", "vault."].iter().any(|start| name.starts_with(start))
        || (name == "kernel.name}"
            && ConstraintCache::default().holds(&one.operator, Some("linux"), Some(&one.right)))
}

/// Returns whether admission has added the task for Connect.
fn is_generated(task: &Task) -> bool {
    task.kind.starts_with("connect-") && !task.kind.starts_with("connect-native")
}

/// Returns a message on one line, without the counts of nested errors and the lists of known keys.
fn condense(message: &str) -> String {
    let message = message.split("; known keys: ").next().unwrap_or(message);
    message.split_whitespace().collect::<Vec<_>>().join(" ").replace("1 error occurred: * ", "")
}

fn needs_real_vault(error: &str) -> bool {
    Refusal::of(error) == Some(Refusal::NeedsVault)
}

fn template_errors(task: &Task) -> impl Iterator<Item = String> {
    task.templates.iter().filter_map(|template| {
        let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
        let checked =
            stead_template::check(&template.dest_path, &template.embedded_tmpl, delimiters);
        checked.err().map(|error| format!("invalid template: {error}"))
    })
}

/// Returns the things besides settings that the cluster must have for `group`.
fn resources(group: &TaskGroup) -> Vec<String> {
    let volumes = csi::requests(group).map(|volume| {
        let source = &volume.source;
        format!(
            "CSI volume {source:?} must exist; hint: run its plugin and `stead volume register`"
        )
    });
    let network = cni::network_name(group.network_mode()).map(|name| {
        format!("CNI network {name:?} must exist; hint: put its file in /opt/cni/config")
    });
    let devices = stead_scheduler::device::DeviceRequest::all(group).into_iter();
    let devices = devices.map(|it| format!("a node must have the device {:?}", it.block.name));
    volumes.chain(network).chain(devices).collect()
}

impl JobReport {
    /// Sorts warnings into steps and others, without those that the report already has.
    fn add_warnings(&mut self, warnings: Vec<String>) {
        for warning in warnings {
            let has = |phrases: &[&str]| phrases.iter().any(|phrase| warning.contains(phrase));
            let is_fatal = has(&FATAL_PHRASES) || warning.contains("no node will fit");
            // Both sources describe the faults of a blocked job.
            if (is_fatal && !self.blockers.is_empty())
                || (has(&SETTING_PHRASES) && !self.settings.is_empty())
            {
                continue;
            }
            let list = if is_fatal { &mut self.steps } else { &mut self.warnings };
            list.push(warning);
        }
    }

    fn finished(mut self) -> Self {
        let is_new =
            |error: &&String| !needs_real_vault(error) && !error.contains("invalid `data`");
        self.blockers.extend(self.refusals.iter().filter(is_new).cloned());
        for list in [&mut self.blockers, &mut self.settings, &mut self.steps, &mut self.warnings] {
            let mut seen = BTreeSet::new();
            *list = list.iter().map(String::as_str).map(condense).collect();
            list.retain(|line| !line.contains(PLACEHOLDER) && seen.insert(line.clone()));
        }
        self.status = if !self.blockers.is_empty() {
            Status::Blocked
        } else if self.settings.is_empty() && self.steps.is_empty() {
            Status::Ready
        } else {
            Status::NeedsSetup
        };
        self
    }
}
