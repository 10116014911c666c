//! `alert add …` and `alert heartbeat`.

use serde_json::Value;
use stead_alert::config::{Channel, Heartbeat, Kind, parse_interval};
use stead_api_client::v1;

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output_format::OutputFormat;
use crate::{format, input};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Send alerts by email
    Email {
        /// Mail server: `smtp://host[:587]` for STARTTLS, or `smtps://host[:465]` for TLS
        #[arg(value_name = "url")]
        url: String,
        /// Address of a recipient; can be repeated
        #[arg(long, value_name = "address", required = true)]
        to: Vec<String>,
        /// Address of the sender [default: -user if it is an address, or else the first recipient]
        #[arg(long, value_name = "address")]
        from: Option<String>,
        /// User name for the login
        #[arg(long, value_name = "name", requires = "password_file")]
        user: Option<String>,
        /// File with the password, or - for stdin
        #[arg(long, value_name = "path", requires = "user")]
        password_file: Option<String>,
        /// Send without encryption, by default to port 25; for a relay on the same host
        #[arg(long)]
        no_tls: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Send alerts to a topic of an ntfy server
    Ntfy {
        /// URL of the topic, @FILE, or - for stdin
        #[arg(value_name = "url")]
        url: String,
        /// File with an access token, or - for stdin
        #[arg(long, value_name = "path")]
        token_file: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Send alerts as HTTP POST requests
    Webhook {
        /// URL of the webhook, @FILE, or - for stdin
        #[arg(value_name = "url")]
        url: String,
        /// Go template of the body, @FILE, or - for stdin [default: the alerts as JSON]
        #[arg(long, value_name = "template")]
        body: Option<String>,
        /// Header as 'Name: value', @FILE, or - for stdin; can be repeated
        #[arg(long, value_name = "header")]
        header: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Common {
    /// Name of the channel [default: its type]
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Comma-separated events to send, such as backup-failed,node-lost [default: all]
    #[arg(long, value_name = "events", value_delimiter = ',')]
    events: Vec<String>,
    /// PEM file with a CA certificate to trust for the channel's server
    #[arg(long, value_name = "path")]
    ca_file: Option<String>,
    /// Replace the channel of the same name
    #[arg(long)]
    replace: bool,
    /// Add the channel without sending a test message
    #[arg(long)]
    no_test: bool,
    #[command(flatten)]
    format: OutputFormat,
}

/// Request a URL at an interval, so that an outside monitor notices when the requests stop
#[derive(Debug, clap::Args)]
pub(crate) struct HeartbeatArgs {
    /// URL of the monitor, @FILE, or - for stdin
    #[arg(value_name = "url", required_unless_present = "disable")]
    url: Option<String>,
    /// Time between requests
    #[arg(long, value_name = "duration", default_value = "1m")]
    interval: String,
    /// PEM file with a CA certificate to trust for the monitor
    #[arg(long, value_name = "path")]
    ca_file: Option<String>,
    /// Save the URL even if a first request would fail
    #[arg(long)]
    no_test: bool,
    /// Stop the requests
    #[arg(long, conflicts_with = "url")]
    disable: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn channel(command: Command, connection: &Connection) -> Outcome {
    let (mut channel, common) = read_channel(command)?;
    channel.name = common.name.unwrap_or_else(|| channel.kind.name().to_owned());
    channel.events = common.events;
    channel.ca = read_file(common.ca_file)?;
    let context = "Error adding the channel";
    channel.validate().map_err(|error| Failure::with_context(context, &error))?;
    connection.warn_if_unencrypted("the channel's credentials");
    let query = [("replace", boolean(common.replace)), ("test", boolean(!common.no_test))];
    let call = v1::add_channel().query(&query).body(&channel).json();
    let response = connection.client().call(call, context).await?;
    let tested = if common.no_test { "" } else { ", and sent a test message" };
    let text = format!("Added channel {} for {}{tested}", channel.name, channel.destination());
    common.format.print(response, |_: Value| text)
}

fn read_channel(command: Command) -> Result<(Channel, Common), Failure> {
    let mut channel = Channel::default();
    let (kind, url, common) = match command {
        Command::Email { url, to, from, user, password_file, no_tls, common } => {
            (channel.to, channel.no_tls) = (to, no_tls);
            (channel.from, channel.user) = (from.unwrap_or_default(), user.unwrap_or_default());
            channel.secret = read_secret(password_file)?;
            (Kind::Email, url, common)
        }
        Command::Ntfy { url, token_file, common } => {
            channel.secret = read_secret(token_file)?;
            (Kind::Ntfy, url, common)
        }
        Command::Webhook { url, body, header, common } => {
            channel.template = body.as_deref().map(read_value).transpose()?.unwrap_or_default();
            channel.headers = header.iter().map(|it| read_value(it)).collect::<Result<_, _>>()?;
            (Kind::Webhook, url, common)
        }
    };
    Ok((Channel { kind, url: read_value(&url)?, ..channel }, common))
}

pub(super) async fn heartbeat(args: HeartbeatArgs, connection: &Connection) -> Outcome {
    let (client, context) = (connection.client(), "Error changing the heartbeat");
    let Some(url) = args.url.filter(|_| !args.disable) else {
        let response = client.call(v1::remove_heartbeat().json(), context).await?;
        return args.format.print(response, |_: Value| "Disabled the heartbeat".to_owned());
    };
    let interval = parse_interval(&args.interval);
    let heartbeat = Heartbeat {
        url: read_value(&url)?,
        interval_seconds: interval.map_err(|error| Failure::with_context(context, &error))?,
        ca: read_file(args.ca_file)?,
    };
    connection.warn_if_unencrypted("the heartbeat's URL");
    let query = [("test", boolean(!args.no_test))];
    let response =
        client.call(v1::set_heartbeat().query(&query).body(&heartbeat).json(), context).await?;
    let interval = format::span(heartbeat.interval_seconds.cast_signed());
    let text = format!("The leader requests {} every {interval}", heartbeat.destination());
    args.format.print(response, |_: Value| text)
}

/// Reads an argument, `@FILE` or stdin, which must not be empty.
fn read_value(argument: &str) -> Result<String, Failure> {
    non_empty(argument, input::value(argument)?.trim())
}

/// Reads a file of one line. Spaces can be part of a password.
fn read_secret(path: Option<String>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    non_empty(&path, input::text(&path)?.trim_end_matches('\n'))
}

fn read_file(path: Option<String>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    non_empty(&path, &input::text(&path)?)
}

fn non_empty(source: &str, text: &str) -> Result<String, Failure> {
    match source {
        _ if !text.is_empty() => Ok(text.to_owned()),
        "-" => Err(Failure::new("Error reading stdin: it is empty")
            .hint("only one argument can be read from stdin")),
        _ => Err(Failure::new(format!("Error reading {source:?}: it is empty"))),
    }
}

fn boolean(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}
