//! The invariants of the services' addresses, checked with sockets in their network namespaces.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use nix::sched::{CloneFlags, setns};

use super::apps::{App, app_of, has_network};
use super::containers::Verb;
use super::departures::AUTOMATIC;
use super::model::Trace;
use super::projects::Change;
use super::sequence::Action;
use super::world::until;
use super::writers::Writers;

#[derive(Default)]
pub(super) struct Addresses(BTreeMap<&'static str, IpAddr>);

/// Binds a socket to the address from which `process` would reach the gateway.
fn socket_of(process: &Path) -> UdpSocket {
    let namespace = File::open(process.join("ns/net")).unwrap();
    let bind = move || {
        setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
        let probe = UdpSocket::bind("0.0.0.0:0").unwrap();
        probe.connect("10.0.0.1:9").unwrap();
        UdpSocket::bind((probe.local_addr().unwrap().ip(), 0)).unwrap()
    };
    let socket = std::thread::spawn(bind).join().expect("a container has no network");
    socket.set_nonblocking(true).unwrap();
    socket
}

impl Addresses {
    /// A service keeps its address until a reboot, and only its own project reaches that.
    pub(super) fn check(&mut self, trace: &Trace, writers: &Writers, homes: &BTreeMap<App, usize>) {
        for (action, _) in &trace.outcomes {
            self.0.retain(|service, _| match *action {
                Action::Down(app)
                | Action::DownWithVolumes(app)
                | Action::Stop(app)
                | Action::Project(Change::Stop | Change::Delete, app)
                | Action::Failover(app, _)
                | Action::Move(app) => app != app_of(service),
                Action::Compose(Verb::Down | Verb::DownWithVolumes, it) => it != *service,
                Action::Reboot(host) | Action::LateDisks(host) => homes[app_of(service)] != host,
                Action::Depart(host, _) => {
                    app_of(service) != AUTOMATIC && homes[app_of(service)] != host
                }
                Action::DiskFailure => app_of(service) != AUTOMATIC,
                Action::SlowShutdown => homes[app_of(service)] != 0,
                other => other != Action::Rebuild,
            });
        }
        let mut sockets = Vec::new();
        for (service, process) in writers.processes().filter(|it| has_network(it.0)) {
            // The successor in an update gets the address after its predecessor's exit.
            sockets.push(until(|| {
                let socket = socket_of(process);
                let now = socket.local_addr().unwrap().ip();
                let before = *self.0.entry(service).or_insert(now);
                let is_kept = (before == now).then_some((app_of(service), socket));
                is_kept.ok_or_else(|| format!("{service} has the address {now}, not {before}"))
            }));
        }
        for (app, receiver) in &sockets {
            let mut senders: Vec<_> =
                sockets.iter().filter(|it| homes[it.0] == homes[app]).collect();
            // The datagrams that must arrive follow those that must not.
            senders.sort_by_key(|it| it.0 == *app);
            for (from, sender) in senders {
                let send = || sender.send_to(from.as_bytes(), receiver.local_addr().unwrap());
                drop(send());
                if from == app {
                    until(|| receive(receiver, sender, app).inspect_err(|_| drop(send())));
                }
            }
        }
    }
}

/// Reads up to a datagram from `sender`. All must come from the project `app`.
fn receive(receiver: &UdpSocket, sender: &UdpSocket, app: App) -> Result<(), String> {
    let mut buffer = [0; 16];
    while let Ok((length, source)) = receiver.recv_from(&mut buffer) {
        assert!(&buffer[..length] == app.as_bytes(), "a project is not isolated: {app}");
        if source == sender.local_addr().unwrap() {
            return Ok(());
        }
    }
    Err(format!("the services of {app} do not reach each other"))
}
