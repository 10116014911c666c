//! The `user` commands. Nomad has no equivalent. A link goes to stdout, and its explanation to
//! stderr.

pub(super) mod first_login;

use serde_json::json;
use stead_api_client::{Call, v1};
use stead_view::IngressStatus;
use stead_view::account::{User, UserLink};

use super::backup::NANOS_PER_SEC;
use super::client::Client;
use super::exit::{Failure, Outcome};
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use super::{format, ui};

const ROLES: [&str; 3] = ["viewer", "operator", "admin"];

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Remove a user or an invitation
    ///
    /// The user's sessions end, and git repositories that the user added stop deploying.
    Delete {
        /// Name or ID
        #[arg(value_name = "user")]
        name: String,
        /// Accepted for scripts; this command asks for no confirmation
        #[arg(long, short = 'y', hide = true)]
        yes: bool,
    },
    /// Print a one-time link at which a new user sets a password
    Invite {
        /// Name of the user [default: the user chooses]
        #[arg(value_name = "name")]
        name: Option<String>,
        /// A viewer sees apps, an operator manages them, and an admin can do everything
        #[arg(long, value_name = "ROLE", default_value = "viewer", value_parser = ROLES, ignore_case = true)]
        role: String,
    },
    /// List the users and the open invitations
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Remove a user's password and second factor, and print a link that sets a new password
    ///
    /// The user's sessions end at once.
    Reset {
        /// Name or ID
        #[arg(value_name = "user")]
        name: String,
    },
    /// Change the role of a user
    Role {
        /// Name or ID
        #[arg(value_name = "user")]
        name: String,
        /// The new role
        #[arg(value_name = "role", value_parser = ROLES, ignore_case = true)]
        role: String,
    },
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    match command {
        Command::List { format } => {
            let users = client.call(v1::users().json(), "Error listing the users").await?;
            return format.print(users, |users: Vec<User>| describe(&users));
        }
        Command::Invite { name, role } => {
            let request = json!({ "Name": name.unwrap_or_default(), "Role": role });
            let effect = format!("creates a user with the role {role}");
            print_link(client, v1::invite_user().body(&request), &effect).await?;
        }
        Command::Reset { name } => {
            let effect = "sets a new password; the old one and the second factor are removed";
            print_link(client, v1::reset_user().body(&json!({ "Name": name })), effect).await?;
        }
        Command::Role { name, role } => {
            let request = json!({ "Name": name, "Role": role });
            client.call(v1::set_user_role().body(&request), "Error changing the role").await?;
            output::line(format!("{name} now has the role {role}"));
        }
        Command::Delete { name, .. } => {
            let call = v1::delete_user().body(&json!({ "Name": name }));
            client.call(call, "Error removing the user").await?;
            output::line(format!("Removed {name}"));
        }
    }
    Ok(0)
}

async fn print_link(client: &Client, call: Call<UserLink>, effect: &str) -> Result<(), Failure> {
    let ingress: IngressStatus = client.find(v1::ingress().read_as()).await.unwrap_or_default();
    let (origin, tunnel) = match ingress.ui_origin() {
        Some(origin) => (origin.to_owned(), None),
        None => ui::origin_and_tunnel(client).await?,
    };
    let link = client.call(call, "Error creating the link").await?;
    if let Some(tunnel) = tunnel {
        output::note(format!(
            "The web UI has no host name, so the link needs a tunnel: {tunnel}\n\
             hint: `sudo stead setup -ui-host NAME` serves it on HTTPS\n"
        ));
    }
    output::note(format!("This link {effect}. It works once, until {}:\n", time(link.expires)));
    output::line(format!("{origin}{}", link.path.reveal()));
    Ok(())
}

fn time(secs: i64) -> String {
    if secs == 0 { "never".to_owned() } else { format::time(secs.saturating_mul(NANOS_PER_SEC)) }
}

fn describe(users: &[User]) -> String {
    if users.is_empty() {
        return "No users. To add the first, run `stead user invite -role admin`.".to_owned();
    }
    let mut rows = vec![row(["ID", "Name", "Role", "Status", "Second Factor", "Last Login"])];
    for user in users {
        let (id, name) = (format::id(&user.id, false), format::or_none(&user.name));
        let factor = if user.second_factor { "on" } else { "off" };
        rows.push(row([&id, &name, &user.role, &user.status, factor, &time(user.last_login)]));
    }
    table(&rows)
}
