//! The source's side of a pass.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use stead_backup::feature::node::{PauseLimit, is_being_replaced, pause_writers};
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::blocking;
use stead_transfer::standby::Command;

use super::worker::Worker;
use super::{Local, Session};
use crate::feature::conflict;
use crate::feature::journal::Item;
use crate::feature::node::inspect::Inspector;
use crate::feature::node::internal;
use crate::feature::protocol::{Data, Found};
use crate::feature::replica::protocol::{Roots, Standing};
use crate::feature::replica::roots::{self, Root};

const PAUSE_LIMIT: PauseLimit = PauseLimit {
    time: Duration::from_secs(10),
    hint: "the pause reads each file that is being written, and all files unless they are on \
           ext4, XFS, btrfs or ZFS; use a faster disk, or the app's own replication",
};

/// Replaces the worker, and returns the size of each item.
pub(super) async fn follow(session: &mut Session) -> NodeApiResult<Vec<u64>> {
    session.stop().await;
    let (worker, summary) = Worker::start(Command::Follow(session.paths.clone())).await?;
    session.worker = Some(worker);
    Ok(summary.sizes)
}

fn spelled(items: &[Item]) -> Vec<PathBuf> {
    items.iter().map(|item| item.path.clone()).collect()
}

fn root(data: &Data, is_written: bool) -> io::Result<Root> {
    let meta = data.real.symlink_metadata()?;
    let created = meta.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let identity = meta.is_dir().then(|| (meta.ino(), created));
    Ok(Root { identity, is_empty: data.is_empty, is_written })
}

impl Local<'_> {
    pub(super) async fn identify(self, items: &[Item]) -> NodeApiResult<Roots> {
        self.client.settle_volumes(&spelled(items)).await.map_err(internal)?;
        Ok(self.inspect(items, &Roots::new()).await?.1)
    }

    pub(super) async fn open(
        self,
        session: &mut Session,
        items: Vec<Item>,
        Standing { position, roots }: Standing,
    ) -> NodeApiResult<bool> {
        let (paths, _) = self.inspect(&items, &roots).await?;
        session.enter(self.ticket, false, items, paths).await;
        session.copied = roots;
        Ok(position.zip(session.worker.as_ref()).is_some_and(|(position, worker)| {
            session.stream.as_ref() == Some(&position.stream) && worker.has(position.batches)
        }))
    }

    pub(super) async fn scan(self, session: &mut Session) -> NodeApiResult<()> {
        session.stream.get_or_insert_with(|| self.ticket.to_owned());
        session.worker()?.begin(Command::Scan).await
    }

    /// After a timeout, the worker completes its pass over the running tasks. The next pass then
    /// treats the records like those of a scan.
    pub(super) async fn cut(self, session: &mut Session) -> NodeApiResult<Duration> {
        let (real, aliases) = (session.paths.clone(), spelled(&session.items));
        let work = async {
            self.confirm(session).await?;
            let worker = session.worker()?;
            worker.begin(Command::Cut(self.client.settings().state_dir.clone())).await?;
            worker.next().await.map(drop)
        };
        let paused = pause_writers(&self.cx.backups, &real, &aliases, PAUSE_LIMIT, work);
        Ok(Box::pin(paused).await?.1.unwrap_or_default())
    }

    pub(super) async fn confirm(self, session: &mut Session) -> NodeApiResult<Roots> {
        let (paths, roots) = self.inspect(&session.items, &session.copied).await?;
        if paths != session.paths {
            return Err(conflict("a symlink to the data changed during the pass"));
        }
        Ok(roots)
    }

    /// Fails unless the items may replace a copy of `copied`. Returns their paths without symlinks.
    async fn inspect(self, items: &[Item], copied: &Roots) -> NodeApiResult<(Vec<PathBuf>, Roots)> {
        let inspector = Inspector::new(self.cx, items).await?;
        let (volumes, _) = self.client.dynamic_volumes().await;
        let refuse =
            |name: &str, reason: &str| conflict(format!("failed to copy {name}: {reason}"));
        let (mut paths, mut found) = (Vec::new(), Roots::new());
        for item in items {
            let (name, is_written) = (&item.name, item.is_written);
            let data = match inspector.source(item, &volumes).await {
                Found::Data(data) if data.is_file == item.is_file => data,
                Found::Data(_) => return Err(refuse(name, "its file type has changed")),
                Found::Missing => return Err(refuse(name, "it is missing")),
                Found::NotLocal(reason) | Found::Refused(reason) => {
                    return Err(refuse(name, &reason));
                }
            };
            if is_being_replaced(self.client, &[item.path.clone(), data.real.clone()]) {
                return Err(refuse(name, "a restore or an update is replacing it"));
            }
            paths.push(data.real.clone());
            let root = blocking(move || root(&data, is_written)).await;
            found.insert(name.clone(), root.map_err(|error| refuse(name, &error.to_string()))?);
        }
        if let Some(name) = roots::lost(copied, &found) {
            let reason = "it is empty, and its copy is not; hint: mount its disk, or run `stead job \
                          failover`; to accept the loss, write any data to it";
            return Err(refuse(name, reason));
        }
        Ok((paths, found))
    }
}
