//! The `compose cp` command.

use std::fs::File;
use std::io::{self, BufWriter};
use std::os::fd::AsFd as _;
use std::path::Path;

use stead_driver::Operation;
use stead_driver::copy::{self, Destination, Ownership};
use stead_model::container::Container;

use super::exec;
use super::project::ProjectArgs;
use super::stack::Stack;
use crate::alloc::session;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};

/// Copy files between a service's containers and this host
///
/// The containers need not run. A source that ends with `/.` stands for a directory's contents.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// `SERVICE:PATH`, a local path, or `-` for a tar archive on stdin
    source: String,
    /// `SERVICE:PATH`, a local path, or `-` for a tar archive on stdout
    destination: String,
    /// Include the containers of `run`
    #[arg(long)]
    all: bool,
    /// Give the files in the container to its user
    #[arg(long, short)]
    archive: bool,
    /// Copy the target if the source is a symlink
    #[arg(long, short = 'L')]
    follow_link: bool,
    /// Number of the replica [default: to all, and from the first]
    #[arg(long, value_name = "N")]
    index: Option<u64>,
    #[command(flatten)]
    project: ProjectArgs,
}

/// Returns the service and the path, unless `text` is a local path.
fn in_service(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|_| !text.starts_with(['/', '.']))
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let (is_upload, (service, path)) =
        match (in_service(&args.source), in_service(&args.destination)) {
            (None, Some(remote)) if !args.source.is_empty() => (true, remote),
            (Some(remote), None) if !args.destination.is_empty() => (false, remote),
            _ => {
                return Err(Failure::new(
                    "invalid arguments: expected one SERVICE:PATH and one local path",
                ));
            }
        };
    let files = args.project.clone().after(outer);
    let mut stack = Stack::open(files, &[service.to_owned()], connection).await?;
    if args.all {
        stack.add_one_offs().await?;
    }
    let is_chosen =
        |it: &&Container| args.index.is_none_or(|index| [0, it.replica].contains(&index));
    let chosen = stack.listed().filter(|it| !it.is_leaving).filter(is_chosen);
    let chosen: Vec<_> = chosen.take(if is_upload { usize::MAX } else { 1 }).collect();
    if chosen.is_empty() {
        return Err(Failure::new(format!("no container found for service \"{service}\"")));
    }
    if chosen.len() > 1 && args.source == "-" {
        return Err(Failure::new("stdin can be copied to only one container").hint("pass -index"));
    }
    for container in chosen {
        let remote = format!("{}:{path}", container.name);
        let what = if is_upload {
            format!("{} to {remote}", args.source)
        } else {
            format!("{remote} to {}", args.destination)
        };
        stack.files.status("", &container.name, &format!("Copying {what}"));
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        match (stack.files.is_dry_run(), is_upload) {
            (true, _) => {}
            (false, true) => upload(&args, &stack.client, container, path).await?,
            (false, false) => download(&args, &stack.client, container, path).await?,
        }
        stack.files.status("", &container.name, &format!("Copied {what}"));
    }
    Ok(0)
}

#[expect(clippy::needless_pass_by_value, reason = "used with `map_err`")]
fn local_error(error: io::Error) -> Failure {
    Failure::with_context("Error copying", &error)
}

/// Unlike `std::path::absolute`, keeps a final `/.`.
fn absolute(path: &str) -> Result<String, Failure> {
    let path = std::env::current_dir().map_err(local_error)?.join(path).into_os_string();
    path.into_string().map_err(|_| Failure::new("The current directory's name is not UTF-8"))
}

async fn upload(
    args: &Args,
    client: &Client,
    container: &Container,
    path: String,
) -> Result<(), Failure> {
    let (is_single, follows_link) = (args.source != "-", args.follow_link);
    let operation = Operation::Write { path, is_single, is_for_user: args.archive };
    let socket = exec::open(client, container, &operation).await?;
    if !is_single {
        return session::transfer(socket, io::stdin(), io::sink()).await;
    }
    let ((reader, writer), source) = (io::pipe().map_err(local_error)?, absolute(&args.source)?);
    let packed = stead_sys::tasks::spawn_blocking(move || {
        copy::pack(File::open("/")?.as_fd(), &source, follows_link, BufWriter::new(writer))
    });
    let sent = session::transfer(socket, reader, io::sink()).await;
    combine(sent, packed.await)
}

async fn download(
    args: &Args,
    client: &Client,
    container: &Container,
    path: String,
) -> Result<(), Failure> {
    let target = Path::new(&args.destination);
    // An earlier copy, or a container with a bind mount, may have planted a symlink.
    if target.symlink_metadata().is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        return Err(Failure::new(format!("{} is a symlink or a special file", target.display()))
            .hint("name a file or directory; append `/` to copy into a linked directory"));
    }
    let operation = Operation::Read { path, follows_link: args.follow_link };
    let socket = exec::open(client, container, &operation).await?;
    if args.destination == "-" {
        return session::transfer(socket, io::empty(), io::stdout()).await;
    }
    let (mut reader, writer) = io::pipe().map_err(local_error)?;
    let (path, ownership) = (absolute(&args.destination)?, Ownership::Caller);
    let unpacked = stead_sys::tasks::spawn_blocking(move || {
        let root = File::open("/")?;
        let destination =
            Destination { root: root.as_fd(), path: &path, is_single: true, ownership };
        copy::unpack(destination, &mut reader)?;
        io::copy(&mut reader, &mut io::sink()).map(drop)
    });
    let received = session::transfer(socket, io::empty(), writer).await;
    combine(received, unpacked.await)
}

/// Returns the error of the side that failed first. The other one then has a broken stream.
fn combine(
    remote: Result<(), Failure>,
    local: Result<io::Result<()>, tokio::task::JoinError>,
) -> Result<(), Failure> {
    let Err(error) = local.unwrap_or_else(|error| Err(error.into())) else { return remote };
    if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof) {
        remote?;
    }
    Err(local_error(error))
}
