//! The `var` commands, and the check-and-set error handling that they share.

mod get;
mod init;
mod list;
mod lock;
mod purge;
mod put;
mod show;

pub(super) use put::value_of;
use stead_api::decode;
use stead_api::variable::Variable;

use super::client::ClientError;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::format::time;
use super::request::failed;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Get(get::Args),
    Init(init::Args),
    List(list::Args),
    Lock(lock::Args),
    Purge(purge::Args),
    Put(put::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Get(args) => get::run(args, connection).await,
        Command::Init(args) => init::run(&args),
        Command::List(args) => list::run(args, connection).await,
        Command::Lock(args) => lock::run(args, connection).await,
        Command::Purge(args) => purge::run(args, connection).await,
        Command::Put(args) => put::run(args, connection).await,
    }
}

/// Like `failed`, but explains a check-and-set or lock conflict.
fn write_failed(context: &str, check_index: Option<u64>) -> impl Fn(ClientError) -> Failure + '_ {
    move |error| match &error {
        ClientError::Status { status: 409, body, .. } => {
            match decode::from_slice::<Variable>(body.as_bytes()) {
                Ok(current) => conflict(&current, check_index),
                Err(_) => failed(context)(error),
            }
        }
        _ => failed(context)(error),
    }
}

/// Explains a conflict. `check_index` is `None` if the user supplied no index.
fn conflict(current: &Variable, check_index: Option<u64>) -> Failure {
    let (index, path) = (current.modify_index, &current.path);
    if check_index
        .map_or_else(|| current.lock.is_some() || index == 0, |expected| expected == index)
    {
        return Failure::new(format!(
            "Variable \"{path}\" is locked and can only be written by the lock holder"
        ));
    }
    let Some(check_index) = check_index else {
        return Failure::new(format!("Variable \"{path}\" already exists and was not changed"))
            .hint("to replace all of its items, add -force before the path");
    };
    let updated = match index {
        0 => String::new(),
        _ => format!("The server-side item was last updated on {}. ", time(current.modify_time)),
    };
    let text = format!(
        "Your provided check-index ({check_index}) does not match the server-side index ({index}). {updated}If you are \
         sure you want to perform this operation, add the -force or -check-index={index} flag before the positional \
         arguments."
    );
    Failure::new(format!("\nCheck-and-Set conflict\n\n{}\n", wrapped(&text, 78)))
}

/// Wraps `text` at `width` characters and indents it by four spaces.
fn wrapped(text: &str, width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + 1 + word.len() <= width) {
            Some(line) => {
                line.push(' ');
                line.push_str(word);
            }
            None => lines.push(word.to_owned()),
        }
    }
    lines.iter().map(|line| format!("    {line}")).collect::<Vec<_>>().join("\n")
}
