//! ◇ Bringing the tasks' questions about names to this agent, once it is sure that they arrive: a firewall may drop what
//! the machine itself is asked, as ufw does. So the agent asks itself first, from within a task's namespace.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Weak;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::Duration;

use stead_sys::{clock, error};

use super::{Actor, Request, log};
use crate::error::NetworkError;
use crate::{dns, netns};

/// The header of a DNS packet that asks nothing. Whoever speaks DNS answers it, with an error.
const NOTHING: [u8; 12] = [0; 12];
/// How long an answer to each try may take. Mostly it takes less than the first.
const WAITS_MS: [u64; 4] = [20, 100, 400, 1500];
/// When to tell the owner again that has a full mailbox.
const BUSY: Duration = Duration::from_millis(50);

/// Whether tasks reach the agent's DNS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Dns {
    /// Nobody has tried.
    #[default]
    Untried,
    /// The agent answers them.
    Reached,
    /// Something is in the way; a resolver of the host's answers them.
    Blocked,
}

/// Whether somebody is finding out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Try {
    #[default]
    None,
    UnderWay,
    /// Something changed meanwhile, so what is found may be out of date.
    Outdated,
}

impl Actor {
    /// Begins to find out whether a question of a task is answered. What is found comes as [`Request::DnsTried`].
    pub(super) fn try_dns(&mut self) {
        if self.dns_try != Try::None {
            self.dns_try = Try::Outdated;
            return;
        }
        let mut names = self.allocs.values().filter(|alloc| alloc.plan.address().is_some());
        let name = names.next().and_then(|alloc| alloc.plan.netns()).map(str::to_owned);
        let (Some(port), Some(name)) = (self.config.dns_port, name) else { return };
        if self.dns == Dns::Untried
            && let Err(error) = self.lead_dns(&[port])
        {
            // Before Linux 5.12 no table ends with its owner; one that stays would lead to nobody.
            let error = error::chain(&error);
            tracing::warn!(%error, "tasks do not find services by their names");
            self.config.dns_port = None;
            return;
        }
        let gateway = self.config.settings.subnet_v4.gateway();
        let socket = netns::open(&self.netns_path(&name)).and_then(|namespace| {
            netns::inside(namespace, move || {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
                socket.connect((gateway, port))?;
                socket.set_nonblocking(true)?;
                Ok(socket)
            })
        });
        let socket = socket.and_then(tokio::net::UdpSocket::from_std);
        let (Ok(socket), Some(tasks)) = (socket, &self.watching) else { return };
        self.dns_try = Try::UnderWay;
        let (owner, stop) = (Weak::clone(&self.mailbox), tasks.stop_token());
        tasks.spawn("try dns", async move {
            let tried = async {
                let is_answered = is_answered(&socket).await;
                while is_full(&owner, Request::DnsTried(is_answered)) {
                    tokio::time::sleep(BUSY).await;
                }
            };
            // It may be given up: the next agent makes a try of its own.
            stop.run_until_cancelled(tried).await.unwrap_or_default();
        });
    }

    /// Leads the tasks' questions where they are answered.
    pub(super) fn dns_tried(&mut self, is_answered: bool) {
        if std::mem::take(&mut self.dns_try) == Try::Outdated && !is_answered {
            self.try_dns();
            return;
        }
        let found = if is_answered { Dns::Reached } else { Dns::Blocked };
        let Some(port) = self.config.dns_port.filter(|_| self.dns != found) else { return };
        self.dns = found;
        let led = match found {
            Dns::Reached => self.lead_dns(&[port, dns::PORT]),
            Dns::Blocked | Dns::Untried => {
                tracing::warn!("network: {}", dns::advice(&self.config.bridge, port));
                self.lead_dns(&[port])
            }
        };
        led.unwrap_or_else(|error| log(&error));
        // Who asks again and again from one port would go on asking whom it asked first.
        self.redirected.note(std::iter::once(dns::PORT), clock::monotonic());
    }

    /// Leads what tasks ask at these ports of their gateway to the agent, for as long as there is one.
    fn lead_dns(&mut self, ports: &[u16]) -> Result<(), NetworkError> {
        let Some(own) = self.config.dns_port else { return Ok(()) };
        let gateway = self.config.settings.subnet_v4.gateway();
        let lead = |port: &u16| dns::redirect((gateway, *port), (Ipv4Addr::LOCALHOST, own));
        let elements: Vec<_> = ports.iter().flat_map(lead).collect();
        let name = dns::own_table_name(&self.config.bridge);
        let table = dns::own_table(&self.config.bridge);
        let replaced = self.nat.replace_own(&name, &table, &elements);
        replaced.map_err(|source| NetworkError::Rules { table: name, action: "replace", source })
    }
}

/// Tells the owner, if there still is one. Returns whether it has no room for more.
fn is_full(owner: &Weak<SyncSender<Request>>, request: Request) -> bool {
    let told = owner.upgrade().map(|owner| owner.try_send(request));
    matches!(told, Some(Err(TrySendError::Full(_))))
}

async fn is_answered(socket: &tokio::net::UdpSocket) -> bool {
    for wait in WAITS_MS {
        let asked = async {
            socket.send(&NOTHING).await?;
            socket.recv(&mut [0; 64]).await
        };
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(wait), asked).await {
            return true;
        }
    }
    false
}
