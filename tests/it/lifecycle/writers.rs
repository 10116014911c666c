//! Finds the apps' processes, sends them requests and collects their acknowledgements. It bypasses
//! the agent, so it also finds a container that the agent has lost track of.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::apps::{SERVICES, store, stores_of};
use super::containers::{Mode, Modes};
use super::records::{Records, entries};
use super::world::World;

/// The first pause between two requests to a process in a step. Each further one is half longer.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// The code of a process. A greater value is newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Code {
    build: u32,
    /// A broken commit has the image of its predecessor.
    is_bad: bool,
}

struct Writer {
    service: &'static str,
    code: Code,
    requests: File,
    acks: File,
    /// The response so far, while a request is open.
    response: Option<String>,
    sent: Option<Instant>,
    pause: Duration,
}

#[derive(Default)]
pub(super) struct Writers {
    /// By directory in `/proc`.
    all: BTreeMap<PathBuf, Writer>,
    last_number: u32,
    acknowledged: Records,
    /// The code that received each number.
    pub(super) authors: BTreeMap<u32, Code>,
}

impl Writer {
    /// Connects to `process` if it is the main process of an app.
    fn connect(process: &Path) -> Option<Self> {
        let line = fs::read_to_string(process.join("cmdline")).ok()?;
        let name = line.strip_prefix("/bin/sh\0/app.sh\0")?.split('\0').next()?;
        let status = fs::read_to_string(process.join("status")).ok()?;
        status.lines().find(|it| it.starts_with("NSpid") && it.ends_with("\t1"))?;
        let environment = fs::read_to_string(process.join("environ")).ok()?;
        let build =
            environment.split('\0').find_map(|it| it.strip_prefix("BUILD=")?.parse().ok())?;
        Some(Self {
            code: Code { build, is_bad: line.contains("\0bad\0") },
            service: SERVICES.iter().find(|it| it.0 == name)?.0,
            requests: File::options()
                .read(true)
                .write(true)
                .open(process.join("root/dev/requests"))
                .ok()?,
            acks: File::open(process.join("root/dev/acks")).ok()?,
            response: None,
            sent: None,
            pause: FIRST_PAUSE,
        })
    }

    fn collect(&mut self, acknowledged: &mut Records) {
        let Some(response) = &mut self.response else { return };
        self.acks.read_to_string(response).unwrap();
        for (name, number) in response.lines().filter_map(|line| line.split_once(' ')) {
            acknowledged.insert((store(name).name(), number.parse().unwrap()));
        }
        self.response.take_if(|it| it.lines().any(str::is_empty));
    }
}

impl Writers {
    /// Updates the processes and their acknowledgements, and asserts that no store has two writers.
    pub(super) fn poll(&mut self, world: &World) {
        let tables = [0, 1].map(|host| world.host(host).inside("/proc"));
        for process in tables.iter().flat_map(|table| entries(table)) {
            let is_process = process.to_string_lossy().ends_with(|it: char| it.is_ascii_digit());
            if is_process && !self.all.contains_key(&process) {
                self.all.extend(Writer::connect(&process).map(|it| (process, it)));
            }
        }
        // The processes that remain were all alive at the end of the scan.
        self.all.retain(|process, writer| {
            let is_alive = process.join("root/dev/acks").exists();
            writer.collect(&mut self.acknowledged);
            is_alive
        });
        for (service, _) in SERVICES {
            assert!(
                self.count(service) < 2 || stores_of(service).count() == 0,
                "two writers: {service}"
            );
        }
    }

    /// Sends a request to each idle process whose pause has ended.
    pub(super) fn write(&mut self) {
        for writer in self.all.values_mut().filter(|it| it.response.is_none()) {
            if writer.sent.is_none_or(|sent| sent.elapsed() > writer.pause) {
                self.last_number += 1;
                self.authors.insert(self.last_number, writer.code);
                writer.requests.write_all(format!("{}\n", self.last_number).as_bytes()).unwrap();
                (writer.response, writer.sent) = (Some(String::new()), Some(Instant::now()));
                writer.pause += writer.pause / 2;
            }
        }
    }

    pub(super) fn count(&self, service: &str) -> usize {
        self.all.values().filter(|it| it.service == service).count()
    }

    /// Returns the build of the image of each running service.
    pub(super) fn builds(&self) -> BTreeMap<&'static str, u32> {
        self.all.values().map(|it| (it.service, it.code.build)).collect()
    }

    /// Returns each service that has a process, with its directory in `/proc`.
    pub(super) fn processes(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        self.all.iter().map(|(process, it)| (it.service, process.as_path()))
    }

    pub(super) fn are_idle(&self, modes: &Modes) -> bool {
        self.all
            .values()
            .all(|it| it.response.is_none() || modes.get(it.service) == Some(&Mode::Paused))
    }

    /// Returns the records that were acknowledged since the last call, and ends the pauses.
    pub(super) fn take(&mut self) -> Records {
        for writer in self.all.values_mut() {
            (writer.sent, writer.pause) = (None, FIRST_PAUSE);
        }
        std::mem::take(&mut self.acknowledged)
    }
}
