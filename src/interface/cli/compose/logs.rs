//! The `compose logs` command, and the output of an attached `up`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use stead_model::Timestamp;
use stead_model::container::{Container, State};

use super::project::ProjectArgs;
use super::{deployed, stack};
use crate::alloc::lines::{Lines, Piece, Times, stamp};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::resolve::JobRef;

/// Length at which a line without a line break is printed anyway.
const MAX_LINE_BYTES: usize = 1 << 20;
/// Output of a failed container that is shown with its error.
const EXCERPT_BYTES: usize = 8 << 10;
const COLORS: [u8; 5] = [36, 33, 32, 35, 34];

/// Print the output of the project's containers
///
/// Each line starts with the name of its container. Stdout and stderr are in the order in which
/// they were written.
#[derive(Debug, clap::Args)]
#[command(mut_arg("file", |file| file.short(None)))]
pub(crate) struct Args {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Keep streaming, also from containers that start later, until all have exited
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print from the end of each container's log, or `all`
    #[arg(long, short = 'n', value_name = "LINES", default_value = "all", value_parser = parse_tail, allow_negative_numbers = true)]
    tail: Count,
    /// Number of the replica, from 1; needs exactly one service
    #[arg(long, value_name = "N")]
    index: Option<u64>,
    /// Leave out the container names
    #[arg(long)]
    no_log_prefix: bool,
    #[command(flatten)]
    times: Times,
    #[command(flatten)]
    project: ProjectArgs,
}

/// A number of lines. `None` is all of them.
#[derive(Debug, Clone, Copy)]
struct Count(Option<usize>);

fn parse_tail(text: &str) -> Result<Count, &'static str> {
    let count = if text == "all" { Ok(-1) } else { text.parse::<i64>() };
    count.map(|count| Count(count.try_into().ok())).or(Err("expected a number or `all`"))
}

/// The lines to print, and their form. Times are in Unix nanoseconds.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct View {
    /// Empty selects all.
    pub services: Vec<String>,
    pub index: Option<u64>,
    pub tail: Option<usize>,
    pub since: Option<i64>,
    pub until: Option<i64>,
    pub has_timestamps: bool,
    pub has_no_prefix: bool,
    pub has_colors: bool,
    /// Whether a container's stderr goes to stderr.
    pub keeps_streams: bool,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let (client, files) = (connection.client(), args.project.after(outer));
    let files = files.with_stored_values(connection).await;
    let job = files.job(connection)?;
    let view = View {
        services: args.services,
        index: args.index.filter(|index| *index > 0),
        tail: args.tail.0,
        since: args.times.since,
        until: args.times.until.filter(|time| *time != 0),
        has_timestamps: args.times.timestamps,
        has_no_prefix: args.no_log_prefix,
        has_colors: files.colors(connection),
        keeps_streams: false,
    };
    if view.index.is_some() && view.services.len() != 1 {
        return Err(Failure::new("-index needs exactly one service"));
    }
    // A service of the files has no output before it is created.
    let declared = files.clone().with_all_profiles().load_quietly();
    let mut unknown = view.services.clone();
    unknown.retain(|name| declared.as_ref().is_none_or(|it| it.project.service(name).is_none()));
    if !unknown.is_empty() || files.is_named_only() {
        deployed::require(&client, &job, &unknown).await?;
    } else if stack::read_job(&client, &job).await?.is_none() {
        output::note(format!("Project \"{}\" is not running", job.id));
    }
    print(&client, &job, &view, args.follow).await
}

/// Prints the output of a project's containers.
pub(crate) async fn print(client: &Client, job: &JobRef, view: &View, follow: bool) -> Outcome {
    let mut printer = Printer::new(client, job, view);
    let containers = printer.list(0).await?.1;
    if let Some(index) = view.index.filter(|_| containers.is_empty()) {
        return Err(Failure::new(format!(
            "Service \"{}\" has no container {index}",
            view.services[0]
        )));
    }
    if follow {
        printer.follow(false).await?;
    } else {
        printer.print_rest(&containers).await?;
    }
    Ok(0)
}

/// Follows the containers until `until` completes, and then prints their remaining output.
pub(super) async fn attach(
    client: &Client,
    job: &JobRef,
    view: &View,
    until: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut printer = Printer::new(client, job, view);
    tokio::select! {
        Err(failure) = printer.follow(true) => return Err(failure),
        () = until => {}
    }
    let containers = printer.list(0).await?.1;
    printer.print_rest(&containers).await?;
    printer.report_exits(&containers);
    Ok(())
}

/// Prints the output and the exit codes of `containers`.
pub(super) async fn print_runs(
    client: &Client,
    job: &JobRef,
    view: &View,
    containers: &[Container],
) -> Result<(), Failure> {
    let mut printer = Printer::new(client, job, view);
    printer.print_rest(containers).await?;
    printer.report_exits(containers);
    Ok(())
}

/// The output of one container.
#[derive(Default)]
struct Log {
    name: String,
    prefixer: RefCell<Prefixer>,
    /// The time of the last piece, and the number of bytes with that time.
    position: Cell<Option<(i64, usize)>>,
    /// The start of the latest run for which a reader was opened.
    run: Cell<Option<Timestamp>>,
    is_open: Cell<bool>,
    /// The end of the latest run that was reported, or that ended before the command.
    exit: Cell<Timestamp>,
}

struct Printer<'a> {
    client: &'a Client,
    job: &'a JobRef,
    view: &'a View,
    /// Applies only to the containers that have run before the command.
    tail: Option<usize>,
    /// By container ID.
    logs: BTreeMap<String, Rc<Log>>,
}

fn has_log(container: &Container) -> bool {
    !matches!(container.state, State::Created | State::Removed)
}

fn may_write(container: &Container) -> bool {
    matches!(
        container.state,
        State::Running | State::Paused | State::Restarting | State::Sleeping | State::Waking
    ) || (container.state == State::Created && container.hold.is_none())
}

impl<'a> Printer<'a> {
    fn new(client: &'a Client, job: &'a JobRef, view: &'a View) -> Self {
        Self { client, job, view, tail: view.tail, logs: BTreeMap::new() }
    }

    /// Returns the selected containers once they are newer than `after`, with their index.
    async fn list(&self, mut after: u64) -> Result<(u64, Vec<Container>), Failure> {
        let found = stack::find_containers(self.client, self.job, &mut after).await?;
        let Some(mut containers) = found else { return Ok((0, Vec::new())) };
        let View { services, index, .. } = self.view;
        containers.retain(|it| {
            (services.is_empty() || services.contains(&it.service))
                && index.is_none_or(|index| index == it.replica)
        });
        Ok((after, containers))
    }

    /// Gives each container a log, and aligns the prefixes.
    fn register(&mut self, containers: &[Container]) {
        for container in containers {
            let Container { name, service, replica, .. } = container;
            let short = ['-', '_'].into_iter().find_map(|separator| {
                let rest = name.strip_prefix(&self.job.id)?.strip_prefix(separator)?;
                (rest == format!("{service}{separator}{replica}")).then_some(rest)
            });
            let name = short.unwrap_or(name);
            let name = stead_sys::text::escape_controls(name, &[]).into_owned();
            let exit = Some(container.finished_at)
                .filter(|at| self.view.since.is_none_or(|since| at.0 < since));
            let log = Log { name, exit: exit.unwrap_or_default().into(), ..Log::default() };
            self.logs.entry(container.id.clone()).or_insert_with(|| Rc::new(log));
        }
        let width = self.logs.values().map(|log| log.name.len()).max().unwrap_or(0).min(64);
        for (container, color) in containers.iter().zip(COLORS.iter().cycle()) {
            let log = &self.logs[&container.id];
            let mut prefixer = log.prefixer.borrow_mut();
            prefixer.has_timestamps = self.view.has_timestamps;
            prefixer.prefix = match (self.view.has_no_prefix, self.view.has_colors) {
                (true, _) => String::new(),
                (false, true) => format!("\x1b[{color}m{:width$}  | \x1b[0m", log.name),
                (false, false) => format!("{:width$}  | ", log.name),
            };
        }
    }

    /// Prints the output of a container that has not been printed yet.
    fn read(
        &self,
        container: &Container,
        follow: bool,
    ) -> impl Future<Output = Result<(), Failure>> + use<'a> {
        let (log, client, view) = (Rc::clone(&self.logs[&container.id]), self.client, self.view);
        let (alloc, task, tail) =
            (container.alloc_id.clone(), container.service.clone(), self.tail);
        let is_reopened = log.run.replace(Some(container.started_at)).is_some();
        // A reader that has printed nothing may have skipped the earlier runs.
        let floor = Some(log.exit.get().0).filter(|_| is_reopened && view.tail == Some(0));
        log.is_open.set(true);
        async move {
            // A reader may be cancelled, so the position never moves back.
            let (resumed, cursor) = (log.position.get(), Cell::new(None));
            let since = resumed
                .map(|(time, _)| time)
                .max(view.since)
                .max(floor.filter(|_| resumed.is_none()));
            let times = Times { timestamps: view.has_timestamps, since, until: view.until };
            let print = |mut piece: Piece<'_>| {
                let at_time = |it: Option<(i64, usize)>| {
                    it.filter(|it| it.0 == piece.time).map_or(0, |it| it.1)
                };
                let (read, printed) = (at_time(cursor.get()), at_time(resumed));
                cursor.set(Some((piece.time, read + piece.data.len())));
                log.position.set(cursor.get().max(resumed));
                piece.data = piece.data.get(printed.saturating_sub(read)..).unwrap_or_default();
                let write = if view.keeps_streams && piece.is_stderr {
                    output::raw_error
                } else {
                    output::raw
                };
                write(&log.prefixer.borrow_mut().push(piece));
            };
            let lines =
                Lines { alloc: &alloc, task: &task, tail, times, follow, ..Lines::default() };
            let result = lines.read(client, print).await;
            output::raw(&log.prefixer.borrow_mut().finish());
            log.is_open.set(false);
            result
        }
    }

    /// An unreadable log does not hide the others.
    async fn print_rest(&mut self, containers: &[Container]) -> Result<(), Failure> {
        self.register(containers);
        let mut result = Ok(());
        for container in containers.iter().filter(|it| has_log(it)) {
            result = result.and(self.read(container, false).await);
        }
        result
    }

    fn report_exits(&self, containers: &[Container]) {
        for container in containers.iter().filter(|it| it.state == State::Exited) {
            let log = &self.logs[&container.id];
            if !log.is_open.get()
                && log.exit.replace(container.finished_at) != container.finished_at
            {
                output::line(format!("{} exited with code {}", log.name, container.exit_code));
            }
        }
    }

    /// Returns when the project is removed, or, unless `is_endless`, when no more output can follow.
    async fn follow(&mut self, is_endless: bool) -> Result<(), Failure> {
        let (mut index, mut containers) = self.list(0).await?;
        let (mut readers, mut result) = (FuturesUnordered::new(), Ok(()));
        loop {
            self.register(&containers);
            for container in containers.iter().filter(|it| has_log(it)) {
                let log = &self.logs[&container.id];
                if !log.is_open.get() && log.run.get() != Some(container.started_at) {
                    readers.push(self.read(container, true));
                }
            }
            self.tail = None;
            self.report_exits(&containers);
            let is_past =
                self.view.until.is_some_and(|until| until <= stead_sys::clock::unix_nanos());
            let is_over = is_past || !(is_endless || containers.iter().any(may_write));
            if readers.is_empty() && (index == 0 || is_over) {
                return result;
            }
            tokio::select! {
                listed = self.list(index), if index > 0 => (index, containers) = listed?,
                Some(read) = readers.next() => if let Err(failure) = read {
                    output::note(&failure.text);
                    result = Err(Failure::new("The output of a container is incomplete"));
                },
            }
        }
    }
}

/// Returns up to `count` lines from the end of a task's output. A failed request gives none.
pub(crate) async fn last_lines(
    client: &Client,
    alloc: &str,
    task: &str,
    count: usize,
) -> Vec<String> {
    let mut text = Vec::new();
    let keep = |piece: Piece<'_>| {
        text.extend_from_slice(piece.data);
        text.drain(..text.len().saturating_sub(EXCERPT_BYTES));
    };
    let lines =
        Lines { alloc, task, tail: Some(count), is_tail_per_stream: true, ..Lines::default() };
    lines.read(client, keep).await.unwrap_or_default();
    String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
}

/// Puts a prefix before each line. It returns only whole lines, so that logs do not mix in a line.
#[derive(Default)]
struct Prefixer {
    prefix: String,
    has_timestamps: bool,
    /// The unfinished lines of stdout and stderr, with their prefixes.
    partial: [Vec<u8>; 2],
}

impl Prefixer {
    fn push(&mut self, piece: Piece<'_>) -> Vec<u8> {
        let (mut out, line) = (Vec::new(), &mut self.partial[usize::from(piece.is_stderr)]);
        for part in piece.data.split_inclusive(|byte| *byte == b'\n') {
            if line.is_empty() {
                line.extend_from_slice(self.prefix.as_bytes());
                if self.has_timestamps {
                    line.extend_from_slice(stamp(piece.time).as_bytes());
                }
            }
            line.extend_from_slice(part);
            let is_whole = part.ends_with(b"\n");
            if is_whole || line.len() >= MAX_LINE_BYTES {
                out.append(line);
                out.extend((!is_whole).then_some(b'\n'));
            }
        }
        out
    }

    fn finish(&mut self) -> Vec<u8> {
        let lines = std::mem::take(&mut self.partial).into_iter().filter(|line| !line.is_empty());
        lines.flat_map(|line| line.into_iter().chain(*b"\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_whole_and_bounded() {
        let mut prefixer = Prefixer { prefix: "a | ".to_owned(), ..Prefixer::default() };
        let mut push = |is_stderr, data: &[u8]| prefixer.push(Piece { is_stderr, time: 0, data });
        assert_eq!(push(false, b"a\n\nb"), b"a | a\na | \n");
        assert_eq!(push(true, b"error\nlast"), b"a | error\n");
        assert_eq!(push(false, b"c\n"), b"a | bc\n");
        assert!(push(false, &vec![b'x'; MAX_LINE_BYTES]).ends_with(b"x\n"));
        assert_eq!(prefixer.finish(), b"a | last\n");
    }
}
