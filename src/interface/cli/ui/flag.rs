//! The `-ui` flag, with which a command also opens or prints its page of the web UI.
//!
//! The link goes to stderr, so that the command's output is unchanged. It does not log in.

use clap::{Arg, ArgAction, ArgMatches, Command};
use stead_api_client::v1;
use stead_model::job_alias;
use stead_view::PrefixMatch;

use super::{find_page, find_route};
use crate::client::{Client, escape};
use crate::connection::Connection;
use crate::desktop::Browser;
use crate::exit::Failure;
use crate::request::decode;
use crate::{output, resolve};

/// Commands whose page follows from their command line. `job run` and `job dispatch` define the flag
/// themselves, and call [`show_job`] before they monitor the job.
const COMMANDS: [&[&str]; 11] = [
    &["alloc", "status"],
    &["deployment", "status"],
    &["eval", "list"],
    &["eval", "status"],
    &["job", "status"],
    &["node", "status"],
    &["server", "members"],
    &["status"],
    &["var", "get"],
    &["var", "list"],
    &["var", "put"],
];

/// Adds the flag to the commands of `program`.
pub(crate) fn add_to(program: Command) -> Command {
    fn add(command: Command, path: &[&str]) -> Command {
        let Some((name, rest)) = path.split_first() else {
            let flag = Arg::new("ui").long("ui").action(ArgAction::SetTrue);
            return command.arg(flag.help("Also open or print the page in the web UI"));
        };
        command.mut_subcommand(name, |command| add(command, rest))
    }
    COMMANDS.into_iter().fold(program, add)
}

/// A command line with the flag.
#[derive(Debug)]
pub(crate) struct Request {
    /// The first word of the command.
    noun: String,
    /// The first argument.
    argument: Option<String>,
    /// Whether `-self` is given.
    is_own_node: bool,
    /// Whether the command lists objects, so that its argument is only a prefix.
    is_list: bool,
}

impl Request {
    /// Returns the request of a command line that `program` has parsed, if it has the flag.
    pub(crate) fn of(program: &Command, matches: &ArgMatches) -> Option<Self> {
        let (mut path, mut command, mut matches) = (Vec::new(), program, matches);
        while let Some((name, inner)) = matches.subcommand() {
            path.push(name);
            (command, matches) = (command.find_subcommand(name)?, inner);
        }
        let is_set = |id: &str| matches!(matches.try_get_one::<bool>(id), Ok(Some(true)));
        if !COMMANDS.contains(&path.as_slice()) || !is_set("ui") {
            return None;
        }
        let argument = command.get_positionals().next().and_then(|arg| {
            matches.get_raw(arg.get_id().as_str())?.next()?.to_str().map(str::to_owned)
        });
        let noun = (*path.first()?).to_owned();
        Some(Self {
            noun,
            argument,
            is_own_node: is_set("own"),
            is_list: path.last() == Some(&"list"),
        })
    }

    /// Opens or prints the page. A failure is only a warning.
    pub(crate) async fn show(&self, connection: &Connection) {
        let client = connection.client();
        show(&client, self.page(&client).await).await;
    }

    async fn page(&self, client: &Client) -> Result<String, Failure> {
        let id_of = |json| decode::<PrefixMatch>(json).map(|found| escape(&found.id));
        Ok(match (self.noun.as_str(), self.argument.as_deref()) {
            ("alloc", Some(id)) => {
                format!("/ui/allocations/{}", id_of(resolve::alloc_json(client, id).await?)?)
            }
            ("deployment", Some(id)) => {
                format!("/ui/deployments/{}", id_of(resolve::deployment_json(client, id).await?)?)
            }
            ("eval", Some(id)) => {
                format!("/ui/evaluations/{}", id_of(resolve::eval_json(client, id).await?)?)
            }
            ("eval", None) => "/ui/evaluations".to_owned(),
            ("job", Some(id)) => {
                let job = resolve::job(client, id).await?;
                job_page(&job.namespace, &job.id)
            }
            ("node", Some(id)) => {
                format!("/ui/nodes/{}", id_of(resolve::node_json(client, id).await?)?)
            }
            ("node", None) if self.is_own_node => {
                let agent = client.call(v1::agent(), "Error querying the agent").await?;
                format!("/ui/nodes/{}", escape(agent.node_id().unwrap_or_default()))
            }
            ("node", None) => "/ui/nodes".to_owned(),
            ("server", _) => "/ui/servers".to_owned(),
            ("status", Some(id)) => find_page(client, id).await?,
            ("var", Some(prefix)) if self.is_list => format!("/ui/variables?q={}", escape(prefix)),
            // `var put` also takes a specification file, which has the path.
            ("var", Some(path)) if path != "-" && !path.starts_with('@') => {
                let namespace =
                    Some(client.config().namespace.as_str()).filter(|it| !it.is_empty());
                format!(
                    "/ui/variables/var/{}@{}",
                    escape(path),
                    escape(namespace.unwrap_or("default"))
                )
            }
            ("var", _) => "/ui/variables".to_owned(),
            _ => "/ui/jobs".to_owned(),
        })
    }
}

/// Returns the path of a job's page.
pub(super) fn job_page(namespace: &str, id: &str) -> String {
    let alias = job_alias::alias(id.as_bytes());
    format!("/ui/jobs/{}@{}", escape(alias.as_deref().unwrap_or(id)), escape(namespace))
}

/// Opens or prints the page of a job. A failure is only a warning.
pub(crate) async fn show_job(client: &Client, namespace: &str, id: &str) {
    show(client, Ok(job_page(namespace, id))).await;
}

async fn show(client: &Client, page: Result<String, Failure>) {
    let browser = Browser::detect();
    match (page, find_route(client, &browser).await) {
        (Ok(page), Ok(route)) => {
            let url = format!("{}{page}", route.origin);
            if let Some(tunnel) = &route.tunnel {
                output::note(format!("==> On your computer, open a tunnel first: {tunnel}"));
            }
            let verb =
                if route.tunnel.is_none() && browser.open(&url) { "Opening" } else { "View" };
            output::note(format!("==> {verb} in the web UI: {url}"));
        }
        (Err(failure), _) | (_, Err(failure)) => {
            output::note(format!("warning: -ui has no page to show: {}", failure.text));
        }
    }
}
