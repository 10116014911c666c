//! The `app` commands. Nomad has no equivalent.

mod index;
mod install;
mod installed;
mod job_file;
mod status;

use serde_json::{Value, json};
use stead_compose::calls;
use stead_compose::catalog::{Details, Found, Header, LOGIN_VALUE, Listing};
use stead_compose::record::View;
use stead_sys::text::excerpt;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Installed(Box<installed::Command>),
    /// Manage the indexes that add apps to the catalog
    #[command(subcommand)]
    Index(index::Command),
    Install(install::Args),
    /// Show the notes and the first password of an installed app
    Notes {
        /// Name of the app
        #[arg(value_name = "app")]
        project: String,
    },
    /// List the apps of the catalog
    #[command(visible_alias = "list")]
    Search {
        /// Words in the name, description or tags
        #[arg(value_name = "word")]
        words: Vec<String>,
        /// List the installed apps instead, as `stead app status` does
        #[arg(long, conflicts_with = "words")]
        installed: bool,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Show the inputs and the Compose file of an app in the catalog
    Show {
        /// ID of the app, as `stead app search` prints it
        app: String,
        #[command(flatten)]
        format: OutputFormat,
    },
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = &connection.client();
    match command {
        Command::Index(command) => index::run(command, client).await,
        Command::Install(args) => Box::pin(install::run(args, connection)).await,
        Command::Notes { project } => notes(client, &project).await,
        Command::Installed(command) => Box::pin(installed::run(*command, connection)).await,
        Command::Search { installed: true, format, .. } => status::list(client, &format).await,
        Command::Search { words, format, .. } => {
            let found = search(client, &words.join(" ")).await?;
            for error in &found.errors {
                output::note(format!("warning: {error}"));
            }
            format.print(json!(found.apps), |apps: Vec<Listing>| describe_all(&apps))?;
            if words.is_empty() && !format.is_given() {
                output::note("\nThis is the catalog. `stead app status` lists the installed apps.");
            }
            Ok(0)
        }
        Command::Show { app, format } => {
            format.print(read(client, &app).await?, |app: Details| describe(&app))
        }
    }
}

async fn search(client: &Client, words: &str) -> Result<Found, Failure> {
    client.call(calls::apps().with("q", words), "Error searching the catalog").await
}

/// Reads an entry. The error for an unknown one names similar entries.
async fn read(client: &Client, app: &str) -> Result<Value, Failure> {
    let failure =
        match client.call(calls::app().json().with("id", app), "Error reading the app").await {
            Ok(details) => return Ok(details),
            Err(failure) => failure,
        };
    let Ok(found) = search(client, app).await else { return Err(failure) };
    let similar: Vec<String> = found.apps.iter().take(5).map(Listing::reference).collect();
    Err(match similar.as_slice() {
        [] => failure.hint("run `stead app search`"),
        all if all.iter().any(|it| it == app) => failure,
        all => failure.hint(format!("similar apps: {}", all.join(", "))),
    })
}

fn describe_all(apps: &[Listing]) -> String {
    if apps.is_empty() {
        return "No apps match. `stead app index add` adds more.".to_owned();
    }
    let mut rows = vec![row(["ID", "Description"])];
    rows.extend(apps.iter().map(|app| vec![app.reference(), excerpt(&app.description)]));
    table(&rows)
}

fn describe(app: &Details) -> String {
    let login = if app.login_reason.is_empty() {
        "off".to_owned()
    } else {
        format!("on. {}", app.login_reason)
    };
    let mut parts = vec![output::pairs(&[
        ("Name", app.listing.name.clone()),
        ("Description", app.listing.description.clone()),
        ("Documentation", app.listing.documentation.clone()),
        ("Login", login),
    ])];
    if !app.inputs.is_empty() {
        let mut rows = vec![row(["Input", "Default", "Meaning"])];
        rows.extend(app.inputs.iter().map(|it| {
            row([
                it.name.as_str(),
                it.default.as_deref().unwrap_or("(required)"),
                it.label.as_str(),
            ])
        }));
        parts.push(table(&rows));
    }
    parts.push(app.compose.trim_end().to_owned());
    parts.join("\n\n")
}

async fn notes(client: &Client, project: &str) -> Outcome {
    let call = calls::project(project).with("reveal", "true");
    let View { definition, .. } = client.call(call, "Error reading the app").await?;
    let missing = || Failure::new(format!("The app `{project}` has no notes from the catalog"));
    let header = Header::of_project(&definition).ok_or_else(missing)?;
    let hosts = definition.domains.iter().filter_map(|domain| domain.split_once('='));
    let mut rows: Vec<(&str, String)> =
        hosts.map(|(_, host)| ("Address", format!("https://{host}"))).collect();
    rows.push(("Documentation", header.documentation.clone()));
    rows.extend(definition.values.0.get(LOGIN_VALUE).map(|value| (LOGIN_VALUE, value.clone())));
    rows.extend(
        header.shown(&definition).into_iter().map(|(name, value)| (name, value.to_owned())),
    );
    output::line(format!("{}\n\n{}", output::pairs(&rows), header.notes.trim()));
    Ok(0)
}
