//! `/v1/plugins` and `/v1/plugin/csi/<id>`.

use serde_json::{Value, json};
use stead_model::acl::{Capability, Permission};
use stead_model::csi::{Plugin, PluginConfig};
use stead_model::{Allocation, Task};
use stead_state::State;
use stead_sys::error::ErrorKind;

use super::csi_volumes::{status_index, topics};
use super::view::{self, AllocStubOptions};
use crate::blocking_query;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::request::path_id;
use crate::response::{self, HandlerResult};

/// `GET /v1/plugins`. As in Nomad, the list is empty without a `type`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    match query.non_empty("type") {
        None => return response::plain(query, &json!([])),
        Some("csi") => {}
        Some(_) => return Err(HttpError::not_found("resource not found")),
    }
    let read = |state: &State| {
        let plugins = state.csi_plugins().into_iter();
        let found = plugins.filter(|(id, _)| id.starts_with(query.text("prefix")));
        (status_index(state), found.map(|(id, plugin)| (id, view::value(&plugin.stub()))).collect())
    };
    blocking_query::rows(cx, query, &topics(), read).await
}

/// Returns the plugin's allocations that the caller may read: those that should run it, and those
/// that still report it.
fn allocations(state: &State, query: &Query, plugin: &Plugin) -> Vec<Value> {
    let is_plugin =
        |task: &Task| PluginConfig::of(task).is_some_and(|config| config.id == plugin.id);
    let belongs = |alloc: &Allocation| {
        let mut reports = plugin.controllers.values().chain(plugin.nodes.values());
        alloc.group().is_some_and(|group| group.tasks.iter().any(is_plugin))
            && (!alloc.is_server_terminal() || reports.any(|report| report.alloc_id == alloc.id))
            && query.allows(Permission::In(&alloc.namespace, &[Capability::ReadJob]))
    };
    let options = AllocStubOptions { resources: false, task_states: true };
    let allocs = state.allocs().filter(|alloc| belongs(alloc));
    allocs.map(|alloc| view::alloc_stub(alloc, options)).collect()
}

/// `GET /v1/plugin/csi/<id>`.
pub(crate) async fn read(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let id = path_id(id);
    blocking_query::object(cx, query, &topics(), "plugin not found", |state| {
        let render = |plugin: Plugin| {
            view::value(&Plugin { allocations: allocations(state, query, &plugin), ..plugin })
        };
        (status_index(state), state.csi_plugin(&id).map(render))
    })
    .await
}

/// `DELETE /v1/plugin/csi/<id>`. A plugin disappears with its jobs, so nothing is left to delete.
pub(crate) fn delete(cx: &Context, id: &str) -> HandlerResult {
    let state = cx.state()?;
    match state.csi_plugin(&path_id(id)) {
        Some(_) => Err(HttpError::nomad(ErrorKind::Conflict, "plugin in use")),
        None => Ok(response::empty(state.index())),
    }
}
