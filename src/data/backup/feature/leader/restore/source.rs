//! The data that a restore puts in place.

use std::sync::Arc;

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Node, project};
use stead_operation::LeasedVolume;
use stead_view::TrashEntry;

use super::jobs::{self, AffectedJob};
use super::plan::{Downloaded, Plan, is_copied};
use crate::feature::leader::project_files;
use crate::feature::leader::queue::Operation;
use crate::feature::leader::repository::on_node;
use crate::feature::leader::trash::is_used_elsewhere;
use crate::feature::{Backups, node};
use crate::local::uses;
use crate::manifest::Item;

#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// With `no_trash`, the replaced data is deleted at once.
    Backup {
        plan: Arc<Plan>,
        no_trash: bool,
    },
    Trash(Arc<Node>, Vec<TrashEntry>),
}

impl Source {
    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        match self {
            Self::Backup { plan, .. } => plan.parts.iter().map(|it| Arc::clone(&it.node)).collect(),
            Self::Trash(node, _) => vec![Arc::clone(node)],
        }
    }

    fn replaced(&self) -> Vec<Item> {
        let of_entry = |TrashEntry { name, namespace, host_path, node_name, .. }| Item {
            name,
            namespace,
            node_name,
            host_path,
            ..Item::default()
        };
        match self {
            Self::Backup { plan, .. } => {
                let items = plan.parts.iter().flat_map(|part| &part.items);
                items.filter(|item| !is_copied(item, plan.beside)).cloned().collect()
            }
            Self::Trash(_, entries) => entries.iter().cloned().map(of_entry).collect(),
        }
    }

    /// Returns whether only a path within a volume is replaced.
    pub(super) fn has_pieces(&self) -> bool {
        let Self::Backup { plan, .. } = self else { return false };
        plan.parts
            .iter()
            .flat_map(|it| &it.sources)
            .any(|it| it.0.piece.is_some() || it.0.only_missing)
    }

    pub(super) fn volumes(&self) -> Vec<LeasedVolume> {
        let volume = |Item { namespace, name, .. }| LeasedVolume { namespace, name };
        self.replaced().into_iter().map(volume).collect()
    }

    /// Returns the running jobs that use the data to replace, and the job to redefine.
    pub(super) async fn affected_jobs(
        &self,
        cx: &Backups,
        store: &Store,
    ) -> NodeApiResult<Vec<AffectedJob>> {
        match self {
            Self::Backup { plan, .. } => {
                Ok(plan.affected_jobs(store, &self.users(cx, store).await?))
            }
            Self::Trash(..) => {
                self.users(cx, store).await.map(|it| jobs::running(&store.0.state(), &it))
            }
        }
    }

    pub(super) async fn users(
        &self,
        cx: &Backups,
        store: &Store,
    ) -> NodeApiResult<Vec<jobs::Users>> {
        match self {
            Self::Backup { plan, .. } => plan.users(cx, store).await,
            Self::Trash(node, _) => jobs::users(cx, store, &[(node, self.replaced())]).await,
        }
    }

    /// Returns a warning about each replaced item that several jobs use.
    pub(crate) async fn shared(&self, cx: &Backups, store: &Store) -> NodeApiResult<Vec<String>> {
        Ok(super::risks::shared(&self.users(cx, store).await?, None))
    }

    /// Returns a warning for each job whose definition may not match the data from the trash.
    pub(super) fn definition_warnings(&self, store: &Store, jobs: &[AffectedJob]) -> Vec<String> {
        let Self::Trash(_, entries) = self else { return Vec::new() };
        let undoes_restore = entries.iter().any(|it| it.cause.starts_with("restore "));
        let is_put_back = |used: &uses::Use| {
            let uses::Source::Path(path) = &used.source else { return false };
            entries.iter().any(|it| !it.host_path.is_empty() && path.starts_with(&it.host_path))
        };
        let warning = |AffectedJob { key, .. }: &AffectedJob| {
            let job = store.0.state().job(key).cloned()?;
            let has_files = project_files::uses(store, &job).iter().any(is_put_back);
            let hint = match project::directory(&job).filter(|_| has_files) {
                Some(dir) => format!("run `stead compose up` in {dir} to apply the files"),
                None if undoes_restore => {
                    "`stead undo` also returns those; see `stead history`".to_owned()
                }
                None => return None,
            };
            Some(format!("job {} keeps its definition and values; hint: {hint}", job.id))
        };
        jobs.iter().filter_map(warning).collect()
    }

    /// Stages the data on its nodes, under the ID of the operation.
    pub(super) async fn download(
        &self,
        cx: &Backups,
        store: &Store,
        operation: &Operation,
    ) -> NodeApiResult<Downloaded> {
        let (node, entries) = match self {
            Self::Backup { plan, .. } => return plan.download(cx, store, operation).await,
            Self::Trash(node, entries) => (node, entries),
        };
        let ids: Vec<String> = entries.iter().map(|entry| entry.id.clone()).collect();
        let places = on_node(store, node, node::stage_trash(cx, node, &operation.id, &ids)).await?;
        let describe = |(entry, place): (&TrashEntry, String)| {
            if !place.starts_with('/') {
                format!("{} as the new volume {place}", entry.name)
            } else if is_used_elsewhere(&store.0.state(), entry) {
                format!(
                    "{} (to {place}; its jobs are on another node, and do not see it)",
                    entry.name
                )
            } else {
                entry.name.clone()
            }
        };
        let names: Vec<String> = entries.iter().zip(places).map(describe).collect();
        let summary = format!("Restored from the trash on {}: {}", node.name, names.join(", "));
        Ok(Downloaded { summary, damage: None, images: Vec::new(), base: None })
    }
}
