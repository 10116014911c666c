//! The calls with which a node claims and releases the volumes of its allocations.

use serde_json::Value;
use stead_model::csi::{
    CLAIM_WAIT, Capability, Claim, ClaimResponse, Publication, ServerCall, Volume, volume_id,
    volume_key,
};
use stead_model::volume::MountOptions;
use stead_model::volume_call::encode;
use stead_model::{AllocId, NodeId};
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};

use crate::leader::volume_watcher::{self, Decision};
use crate::{Server, ServerError, now};

/// Maximum length of a boot ID. The kernel's has 36 characters.
const MAX_BOOT_ID_BYTES: usize = 64;

impl Server {
    /// Handles a CSI call from `node`, which the caller has authenticated.
    pub(crate) async fn csi_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> Result<Value, ServerError> {
        if !self.is_leading() {
            return Err(ServerError::NoLeader);
        }
        match call {
            ServerCall::Claim { alloc_id, request, boot_id } => {
                if boot_id.len() > MAX_BOOT_ID_BYTES {
                    let text =
                        format!("invalid boot ID: expected at most {MAX_BOOT_ID_BYTES} bytes");
                    return Err(ServerError::Invalid(text));
                }
                let claim = Claim { node_id: node.clone(), request, boot_id, ..Claim::default() };
                Ok(encode(&self.wait_for_claim(&alloc_id, &claim).await?)?)
            }
            ServerCall::Release { alloc_id, namespace, volume_id } => {
                let release = |state: &State, volume: &mut Volume| {
                    volume_watcher::release(volume, &alloc_id, node, state);
                };
                self.update_csi_volume(&volume_key(&namespace, &volume_id), release).await?;
                Ok(Value::Null)
            }
        }
    }

    /// Repeats a claim after each change, until it is decided or `CLAIM_WAIT` has passed.
    async fn wait_for_claim(
        &self,
        alloc: &AllocId,
        claim: &Claim,
    ) -> Result<ClaimResponse, ServerError> {
        let changes = self.watch().wait_for(&[RECORD_TOPIC, Topic::Table(Table::Nodes)]);
        let deadline = tokio::time::sleep(CLAIM_WAIT.to_std());
        tokio::pin!(deadline);
        loop {
            let response = self.try_claim(alloc, claim).await?;
            if !matches!(response, ClaimResponse::Waiting { .. }) {
                return Ok(response);
            }
            tokio::select! {
                biased;
                () = &mut deadline => return Ok(response),
                () = changes.changed() => {}
            }
        }
    }

    /// Makes one attempt. `from` has the fields that the node sent.
    async fn try_claim(&self, id: &AllocId, from: &Claim) -> Result<ClaimResponse, ServerError> {
        let alloc = self.state().alloc(id).cloned();
        let alloc =
            alloc.ok_or_else(|| ServerError::NotFound("allocation not found".to_owned()))?;
        if alloc.node_id != from.node_id {
            let text = format!("allocation {} belongs to another node", id.short());
            return Err(ServerError::Denied(text));
        }
        let refused = |reason: String| Ok(ClaimResponse::Refused { reason });
        if alloc.is_client_terminal() {
            return refused(format!("the allocation is {}", alloc.client_status.as_str()));
        }
        let request = alloc.group().and_then(|group| group.volumes.get(&from.request));
        let Some(request) = request.filter(|request| request.kind == "csi") else {
            return refused("the group has no such CSI volume".to_owned());
        };
        let volume_id = volume_id(request, alloc.index().unwrap_or_default());
        let claim = Claim {
            capability: Capability::of(request),
            read_only: request.read_only,
            claim_time: now(),
            ..from.clone()
        };
        let change = |state: &State, volume: &mut Volume| {
            if volume.claims.get(id).is_some_and(|known| known.request != claim.request) {
                let reason = format!("two `volume` blocks of the group use volume {}", volume.id);
                return Decision::Refused(reason);
            }
            // The controller may be newer than the volume.
            volume.controller_required = volume.controller_required
                || state.csi_plugin(&volume.plugin_id).is_some_and(|one| one.controller_required);
            volume_watcher::claim(volume, id, &claim, state)
        };
        let key = volume_key(&alloc.namespace, &volume_id);
        match self.update_csi_volume(&key, change).await? {
            None => refused(format!("volume not found: {volume_id}")),
            Some((Decision::Refused(reason), _)) => refused(reason),
            Some((Decision::Waiting(reason), _)) => Ok(ClaimResponse::Waiting { reason }),
            Some((Decision::Granted, volume)) => {
                let options = request.mount_options.as_ref();
                Ok(ClaimResponse::Granted(Box::new(self.publication(volume, &claim, options)?)))
            }
        }
    }

    fn publication(
        &self,
        mut volume: Volume,
        claim: &Claim,
        options: Option<&MountOptions>,
    ) -> Result<Publication, ServerError> {
        let credentials = self.csi_credentials(&volume)?;
        let attachment = volume.attachments.remove(&claim.node_id).unwrap_or_default();
        Ok(Publication {
            external_id: volume.remote_id().to_owned(),
            capability: credentials.capability(&volume, claim.capability, options),
            read_only: !claim.usage().writes(),
            publish_context: attachment.publish_context,
            secrets: credentials.secrets,
            plugin_id: volume.plugin_id,
            namespace: volume.namespace,
            volume_id: volume.id,
            context: volume.context,
        })
    }

    /// Returns the mount options in the `volume` block of a claim.
    pub(crate) fn requested_mount_options(
        &self,
        alloc: &AllocId,
        claim: &Claim,
    ) -> Option<MountOptions> {
        self.state().alloc(alloc)?.group()?.volumes.get(&claim.request)?.mount_options.clone()
    }
}
