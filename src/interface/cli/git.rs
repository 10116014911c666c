//! The `git` commands. Nomad has no equivalent.

use std::path::PathBuf;
use std::time::Duration;

use stead_api_client::{Call, Route, v1};
use stead_model::acl::Secret;
use stead_view::git::{
    Change, Deployment, ExtendedChange, Log, Repository, default_name, short_commit,
};

use super::client::Client;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{self, pairs, row, table};
use super::output_format::OutputFormat;

const POLL_INTERVAL: Duration = Duration::from_millis(400);
const READ: &str = "Error reading the repository";
const WRITE: &str = "Error changing the repository";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Deploy a repository, and each new commit of its branch
    ///
    /// The deployments have your permissions. An SSH URL gets a deploy key, which you add to the
    /// repository.
    Add {
        /// Clone URL
        #[arg(value_name = "url")]
        url: String,
        /// Name of the repository and its app [default: the end of the URL]
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Deploy the newest commit now, even if it has failed before
    Deploy {
        #[command(flatten)]
        target: Target,
        /// Commit of an earlier successful deployment, to run until the next push
        #[arg(long)]
        commit: Option<String>,
        /// Name of a second node that builds the images, before a move to that node
        #[arg(long, value_name = "NODE")]
        build_on: Option<String>,
        /// Confirm the risks of the commit
        #[arg(long, short)]
        yes: bool,
        /// Return without waiting for the result
        #[arg(long)]
        detach: bool,
    },
    /// List the repositories
    List(OutputFormat),
    /// Print the log of a deployment
    Logs {
        #[command(flatten)]
        target: Target,
        /// Number of the deployment [default: the last]
        #[arg(value_name = "number")]
        number: Option<u64>,
    },
    /// Stop deploying new commits
    Pause(Target),
    /// Stop following a repository, and keep its app, jobs and data
    Remove(Target),
    /// Deploy new commits again, with your permissions
    Resume(Target),
    /// Show a repository with its deploy key, webhook and deployments
    Status {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Change the settings of a repository, and deploy it with your permissions
    Update {
        #[command(flatten)]
        target: Target,
        /// New clone URL, which needs a new deploy key or access token
        #[arg(long)]
        url: Option<String>,
        /// Replace the pinned SSH host key with the one that the server has now
        #[arg(long)]
        accept_host_key: bool,
        #[command(flatten)]
        settings: Settings,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// Name of the repository
    #[arg(value_name = "repository")]
    name: String,
}

#[derive(Debug, clap::Args)]
pub(super) struct Settings {
    /// Branch to follow [default: the repository's default]
    #[arg(long)]
    branch: Option<String>,
    /// Compose file or Dockerfile, or directory with one or with job files [default: the top]
    #[arg(long)]
    path: Option<String>,
    /// Time between checks; 0 leaves only the webhook [default: 60]
    #[arg(long, value_name = "SECONDS")]
    poll: Option<u64>,
    /// File with `TOKEN` or `USER:TOKEN` for an HTTPS URL
    #[arg(long, value_name = "FILE")]
    access_token_file: Option<PathBuf>,
    /// File with the secret or signing token of the webhook [default: a generated secret]
    #[arg(long, value_name = "FILE")]
    webhook_secret_file: Option<PathBuf>,
    /// File with the values of a new app, or with the HCL variables of job files
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Domain of a new app; repeatable
    #[arg(long, value_name = "[SERVICE[:PORT]=]HOST")]
    domain: Vec<String>,
    /// HTTP port of an app that has only a Dockerfile [default: its `EXPOSE`]
    #[arg(long)]
    port: Option<u16>,
    /// Directory that such an app keeps, besides its `VOLUME`s; repeatable, replaces the list
    #[arg(long, value_name = "PATH")]
    volume: Vec<String>,
    /// Return without waiting for the deployment
    #[arg(long)]
    detach: bool,
}

impl Target {
    fn at<T>(&self, route: Route<T>) -> Call<T> {
        route(&self.name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c), "~"))
    }
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    match command {
        Command::Add { url, name, settings } => {
            let target = Target { name: name.unwrap_or_else(|| default_name(&url)) };
            if target.name.is_empty() {
                return Err(Failure::new("The URL contains no name").hint("pass -name"));
            }
            let change = Change { is_new: true, url: Some(url), ..Change::default() };
            save(client, &target, change, settings).await
        }
        Command::Update { target, url, accept_host_key, settings } => {
            let change = Change { url, accepts_host_key: accept_host_key, ..Change::default() };
            save(client, &target, change, settings).await
        }
        Command::Deploy { target, commit, build_on, yes, detach } => {
            let query = [
                ("commit", commit.as_deref().unwrap_or_default()),
                ("build_on", build_on.as_deref().unwrap_or_default()),
                ("accept", if yes { "true" } else { "" }),
            ];
            let before = client.call(target.at(v1::deploy_repository).query(&query), WRITE).await?;
            output::line(format!("Requested a deployment of {}", before.name));
            if detach { Ok(0) } else { follow(client, &target, &before).await }
        }
        Command::List(format) => {
            let all =
                client.call(v1::repositories().json(), "Error listing the repositories").await?;
            format.print(all, |all: Vec<Repository>| list(&all))
        }
        Command::Status { target, format } => format
            .print(client.call(target.at(v1::repository).json(), READ).await?, |it: Repository| {
                describe(&it)
            }),
        Command::Logs { target, number } => {
            let number = number.map(|it| it.to_string()).unwrap_or_default();
            print_log(
                &client
                    .call(target.at(v1::repository_log).with("number", number.as_str()), READ)
                    .await?,
                0,
            );
            Ok(0)
        }
        Command::Pause(target) => act(client, target.at(v1::pause_repository), "Paused").await,
        Command::Resume(target) => act(client, target.at(v1::resume_repository), "Resumed").await,
        Command::Remove(target) => {
            act(client, target.at(v1::remove_repository), "Removed. Its apps and their data stay.")
                .await
        }
    }
}

async fn act<T>(client: &Client, call: Call<T>, done: &str) -> Outcome {
    client.call(call.json(), WRITE).await?;
    output::line(done);
    Ok(0)
}

async fn save(client: &Client, target: &Target, change: Change, settings: Settings) -> Outcome {
    let read = |path: PathBuf| {
        let text = stead_sys::text_file::read(&path).map(Secret::from);
        text.map_err(|error| Failure::new(format!("failed to read {}: {error}", path.display())))
    };
    let mut body = ExtendedChange::default();
    body.webhook_secret = settings.webhook_secret_file.map(read).transpose()?;
    body.port = settings.port;
    body.volumes = Some(settings.volume).filter(|all| !all.is_empty());
    body.change = Change {
        branch: settings.branch,
        path: settings.path,
        poll_seconds: settings.poll,
        token: settings.access_token_file.map(read).transpose()?,
        values: settings.env_file.map(read).transpose()?,
        domains: Some(settings.domain).filter(|all| !all.is_empty()),
        ..change
    };
    let change = &body.change;
    let context = if change.is_new { "Error adding the repository" } else { WRITE };
    let saved = client.call(target.at(v1::put_repository).body(&body), context).await?;
    if body.webhook_secret.as_ref().is_some_and(|it| !saved.webhook_secret.is(it.reveal().trim())) {
        let text = "The server saved the repository without the webhook secret";
        return Err(Failure::new(text).hint("upgrade the servers"));
    }
    if body.volumes.iter().flatten().any(|it| !it.trim().is_empty()) || body.port > Some(0) {
        let kept: v1::DockerfileSettings =
            client.call(target.at(v1::repository).read_as(), READ).await?;
        if kept.port == 0 && kept.volumes.is_empty() {
            let text = "The server saved the repository without the port and the volumes";
            return Err(Failure::new(text).hint("upgrade the servers"));
        }
    }
    output::line(format!("{} {}", if change.is_new { "Added" } else { "Saved" }, saved.name));
    for warning in &saved.warnings {
        output::note(format!("warning: {warning}"));
    }
    if change.url.is_some() && !saved.deploy_key.is_empty() {
        let Repository { name, deploy_key, .. } = &saved;
        output::line(format!(
            "Add this deploy key to the repository, then run `stead git deploy {name}`:\n\n{deploy_key}"
        ));
        return Ok(0);
    }
    if settings.detach || saved.is_paused { Ok(0) } else { follow(client, target, &saved).await }
}

/// Prints the lines after the first `printed`, and returns the new number.
fn print_log(log: &Log, printed: usize) -> usize {
    if log.omitted > printed {
        output::line(format!("({} lines omitted)", log.omitted - printed));
    }
    log.lines.iter().skip(printed.saturating_sub(log.omitted)).for_each(output::line);
    log.omitted + log.lines.len()
}

/// Prints the log of the first deployment after those of `before`, and returns its result.
async fn follow(client: &Client, target: &Target, before: &Repository) -> Outcome {
    let (number, mut printed) = (before.deployments.first().map_or(1, |it| it.number + 1), 0);
    let text = number.to_string();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = client.call(target.at(v1::repository), READ).await?;
        let Some(own) = now.deployments.iter().find(|it| it.number == number) else {
            if [Repository::CHECKING, Deployment::DEPLOYING].contains(&now.status.as_str()) {
                continue;
            }
            return Err(Failure::new(format!("Nothing was deployed: {}", now.problem)));
        };
        if let Some(log) =
            client.find(target.at(v1::repository_log).with("number", text.as_str())).await
        {
            printed = print_log(&log, printed);
        }
        match own.status.as_str() {
            Deployment::DEPLOYING => {}
            Deployment::DEPLOYED => return Ok(0),
            Deployment::HELD => {
                own.message.lines().for_each(|line| output::note(format!("risk: {line}")));
                let hint = format!("confirm it with `stead git deploy -yes {}`", now.name);
                return Err(Failure::new(format!("Commit {} is held", short_commit(&own.commit)))
                    .hint(hint));
            }
            _ => return Err(Failure::new(format!("Commit {} failed", short_commit(&own.commit)))),
        }
    }
}

fn list(all: &[Repository]) -> String {
    if all.is_empty() {
        return "No repositories. Add one with `stead git add URL`.".to_owned();
    }
    let mut rows = vec![row(["Name", "Namespace", "Status", "Commit", "Branch", "URL"])];
    for it in all {
        rows.push(row([
            &it.name,
            &it.namespace,
            &it.status,
            short_commit(&it.current_commit),
            &it.branch,
            &it.url,
        ]));
    }
    table(&rows)
}

fn describe(it: &Repository) -> String {
    let mut facts = vec![
        ("Name", it.name.clone()),
        ("Status", it.status.clone()),
        ("Problem", it.problem.clone()),
        (
            "Last result",
            it.deployments.first().map(|last| last.message.clone()).unwrap_or_default(),
        ),
        ("Warnings", it.warnings.join("\n")),
        ("URL", it.url.clone()),
        ("Branch", it.branch.clone()),
        ("Path", it.path.clone()),
        ("Current commit", it.current_commit.clone()),
        ("Jobs", it.jobs.join(", ")),
        (
            "Polling",
            if it.poll_seconds == 0 { "off".to_owned() } else { format!("{}s", it.poll_seconds) },
        ),
        ("Permissions of", it.grantor.clone()),
        ("Deploy key", it.deploy_key.clone()),
        ("Webhook", format!("{} at the web UI's address", it.webhook_path())),
        ("Webhook secret", it.webhook_secret.reveal().to_owned()),
    ];
    facts.retain(|(_, value)| !value.is_empty());
    let mut rows = vec![row(["Number", "Commit", "Status", "Started", "By", "Subject"])];
    for one in &it.deployments {
        let (number, time) =
            (one.number.to_string(), format::time(one.start_time.saturating_mul(1_000_000_000)));
        rows.push(row([
            &number,
            short_commit(&one.commit),
            &one.status,
            &time,
            &one.trigger,
            &one.subject,
        ]));
    }
    format!("{}\n\nDeployments\n{}", pairs(&facts), table(&rows))
}
