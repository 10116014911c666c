//! `stead app install`.

use std::io::{self, IsTerminal as _};

use stead_compose::calls;
use stead_compose::catalog::{Details, Install, MEDIA_VALUE, Review};
use stead_compose::record::Problem;
use stead_model::Items;

use crate::compose::job_of;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::project::{Record, wait};
use crate::request::decode;
use crate::{output, resolve};

const CONTEXT: &str = "Error installing the app";

/// Install an app from the catalog, and wait until it is healthy
///
/// An app from an added index, or one that asks for a host path, a privilege or a port, is shown for
/// review first. Without a terminal, repeat the command with the digest of that review.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// ID of the app, as `stead app search` prints it
    app: String,
    /// Name of the new app [default: its ID]
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Host name of the app
    #[arg(long, value_name = "host")]
    domain: Option<String>,
    /// Value of an input; can be repeated
    #[arg(long, value_name = "name=value", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Whether visitors need a stead login [default: on, unless the app has a preset login]
    #[arg(long, value_name = "state", value_parser = ["on", "off"])]
    login: Option<String>,
    /// Node that runs the app
    #[arg(long, value_name = "id")]
    node: Option<String>,
    /// Digest of the review to accept
    #[arg(long, value_name = "digest")]
    accept: Option<String>,
    /// Show the review, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the app
    #[arg(long)]
    detach: bool,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=value")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = &connection.client();
    let app: Details = decode(super::read(client, &args.app).await?)?;
    let mut request = Install {
        app: args.app,
        name: args.name.unwrap_or_else(|| app.listing.project_name()),
        domain: args.domain.unwrap_or_default(),
        values: Items(args.set.into_iter().collect()),
        login: args.login.map(|state| state == "on"),
        node: None,
        accept: args.accept.unwrap_or_default(),
    };
    check_complete(&app, &request)?;
    choose_media(&app, &mut request)?;
    if let Some(node) = &args.node {
        request.node = Some(resolve::node(client, node).await?.id);
    }
    let review = client.call(calls::plan_app().body(&request), CONTEXT).await?;
    if !review.preview.errors.is_empty() {
        let errors: Vec<String> = review.preview.errors.iter().map(describe).collect();
        return Err(Failure::new(format!("{CONTEXT}: {}", errors.join("\n"))));
    }
    show(&review);
    if args.dry_run {
        return Ok(0);
    }
    if !review.digest.is_empty() && request.accept.is_empty() {
        if !io::stdin().is_terminal()
            || !output::is_terminal()
            || !output::confirm("Accept this, and install the app? [y/N]")?
        {
            let hint = format!("to accept this review, add -accept {}", review.digest);
            return Err(Failure::new("Nothing was installed").hint(hint));
        }
        request.accept = review.digest;
    }
    let applied = client.call(calls::install_app().body(&request), CONTEXT).await?;
    let name = &request.name;
    output::line(format!("Created the app {name}. `stead app notes {name}` shows how to log in."));
    if args.detach {
        return Ok(0);
    }
    let job = job_of(name, connection);
    let record = Record { client, job: &job };
    Box::pin(wait::up(record, &applied)).await?;
    crate::change::steady::wait(record, &record.view(&[]).await?.services.into_keys().collect())
        .await?;
    output::line(format!("App \"{name}\" is up"));
    Ok(0)
}

/// Asks whether backups include the app's media. Without a terminal, prints the default.
fn choose_media(app: &Details, request: &mut Install) -> Result<(), Failure> {
    let open = app
        .inputs
        .iter()
        .find(|it| it.name == MEDIA_VALUE && !request.values.0.contains_key(MEDIA_VALUE));
    let Some(input) = open else { return Ok(()) };
    let (label, default) = (&input.label, input.default.as_deref().unwrap_or_default());
    if request.accept.is_empty() && io::stdin().is_terminal() && output::is_terminal() {
        // The empty reply keeps the default.
        let (question, other) = if default == "yes" {
            ("Leave the media out of backups", "no")
        } else {
            (label.as_str(), "yes")
        };
        let answer = if output::confirm(&format!("{question}? [y/N]"))? { other } else { default };
        request.values.0.insert(MEDIA_VALUE.to_owned(), answer.to_owned());
    } else {
        output::line(format!("{label}: {default} (-set {MEDIA_VALUE}=yes or no decides this)"));
    }
    Ok(())
}

/// Names all missing flags at once.
fn check_complete(app: &Details, request: &Install) -> Result<(), Failure> {
    let inputs = app
        .inputs
        .iter()
        .filter(|it| it.default.is_none() && !request.values.0.contains_key(&it.name));
    let mut missing: Vec<String> = inputs.map(|it| format!("-set {}=VALUE", it.name)).collect();
    if app.needs_domain && request.domain.is_empty() {
        missing.insert(0, format!("-domain {}.example.com", request.name));
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("{} needs more settings", app.listing.name))
        .hint(format!("add {}", missing.join(" "))))
}

fn describe(problem: &Problem) -> String {
    let at = if problem.line > 0 {
        format!("{}:{}: ", problem.file, problem.line)
    } else {
        String::new()
    };
    let hint = problem.hint.as_ref().map(|hint| format!("\n  hint: {hint}")).unwrap_or_default();
    format!("{at}{}{hint}", problem.message)
}

/// Prints the risks last, so that other text cannot push them off the screen.
fn show(review: &Review) {
    for warning in &review.preview.warnings {
        output::note(format!("warning: {}", describe(warning)));
    }
    output::line(format!("Images: {}", review.images.join(", ")));
    if review.risks.is_empty() {
        output::line("The app asks for no host path, privilege or public port.");
    }
    for risk in &review.risks {
        let of = if risk.service.is_empty() { "" } else { " for " };
        output::line(format!("{}{of}{}: {}", risk.kind.label(), risk.service, risk.detail));
    }
    if !review.digest.is_empty() {
        output::line(format!("Digest: {}", review.digest));
    }
}
