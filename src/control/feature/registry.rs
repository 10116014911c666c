//! The features of one agent, and the calls that reach all of them in the order of their addition.

use std::any::Any;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all, ready};
use stead_http::Router;
use stead_http::audit::AuditLog;
use stead_http::feature_api::{
    FeatureApi, FeatureRequest, FeatureResponse, FeatureRoute, IngressApi, JobOrigin, RevertGuard,
};
use stead_http::node_api::NodeApiResult;
use stead_model::gauge::Gauge;
use stead_model::{Job, JobKey, NodeId, TaskGroup};
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_view::access::Planned;

use crate::{Context, Feature, Handler, NodeMethod, StopPhase, Store, fail};

type Response<'a> = BoxFuture<'a, NodeApiResult<FeatureResponse>>;

/// A handler with its feature, whose type it hides.
trait BoundHandler: Send + Sync {
    fn call<'a>(&'a self, request: FeatureRequest<'a>) -> Response<'a>;
}

impl<F: Feature> BoundHandler for (Arc<F>, Handler<F>) {
    fn call<'a>(&'a self, request: FeatureRequest<'a>) -> Response<'a> {
        (self.1)(&self.0, request)
    }
}

/// The features of one agent.
#[derive(Default)]
pub struct Features {
    all: Vec<Arc<dyn Feature>>,
    typed: Vec<Arc<dyn Any + Send + Sync>>,
    routes: Vec<FeatureRoute>,
    /// In the order of `routes`.
    handlers: Vec<Box<dyn BoundHandler>>,
}

stead_sys::redacted_debug!(Features);

impl Features {
    /// Adds a feature, and returns it for the features that use it.
    pub fn add<F: Feature>(&mut self, feature: F) -> Arc<F> {
        let feature = Arc::new(feature);
        for route in F::routes() {
            self.routes.push(route.row);
            self.handlers.push(Box::new((Arc::clone(&feature), route.handler)));
        }
        self.all.push(Arc::<F>::clone(&feature));
        self.typed.push(Arc::<F>::clone(&feature));
        feature
    }

    /// Returns a feature, for another one whose released constructor cannot receive it.
    pub fn find<F: Feature>(&self) -> NodeApiResult<Arc<F>> {
        let found = self.typed.iter().find_map(|it| Arc::clone(it).downcast().ok());
        found.ok_or_else(|| fail(ErrorKind::Internal, "the agent lacks a feature"))
    }

    /// Starts the features' work, which calls the agent's API through `routes`.
    pub fn start(self: &Arc<Self>, cx: &Arc<Context>, routes: Router) {
        cx.connect(routes, self);
        self.all.iter().cloned().for_each(Feature::start);
    }

    /// Performs one step of a shutdown that stops the tasks.
    pub async fn stop(&self, phase: StopPhase) {
        for feature in &self.all {
            feature.stop(phase).await;
        }
    }

    /// Returns the RPCs of all features.
    pub fn node_methods(&self) -> Vec<NodeMethod> {
        self.all.iter().cloned().flat_map(Feature::node_methods).collect()
    }

    /// See [`Feature::warnings`].
    pub fn warnings(&self, job: &Job, state: Option<&State>) -> Vec<String> {
        self.all.iter().flat_map(|it| it.warnings(job, state)).collect()
    }

    /// Returns the addresses of a job after it has replaced the stored one, with the changes.
    #[doc(hidden)]
    pub fn plan_access(&self, stored: Option<&Job>, job: &Job) -> Vec<Planned> {
        let of = |job: &Job| self.all.iter().flat_map(|it| it.addresses(job)).collect::<Vec<_>>();
        Planned::compare(&stored.map(of).unwrap_or_default(), &of(job))
    }

    /// See [`Feature::activity`].
    pub fn activity(&self, store: &Store, job: &JobKey) -> NodeApiResult<Option<&'static str>> {
        self.all.iter().find_map(|it| it.activity(store, job).transpose()).transpose()
    }

    /// See [`Feature::data_on`].
    pub fn data_on(&self, store: &Store, node: &NodeId) -> NodeApiResult<Vec<String>> {
        let names: NodeApiResult<Vec<_>> =
            self.all.iter().map(|it| it.data_on(store, node)).collect();
        Ok(names?.concat())
    }
}

impl FeatureApi for Features {
    fn routes(&self) -> &[FeatureRoute] {
        &self.routes
    }

    fn audit_log(&self) -> Option<&dyn AuditLog> {
        self.all.iter().find_map(|it| it.audit_log())
    }

    fn prepare_revert<'a>(
        &'a self,
        job: &'a Job,
        author: &'a str,
    ) -> BoxFuture<'a, NodeApiResult<RevertGuard>> {
        Box::pin(async move {
            let mut guards = Vec::new();
            for feature in &self.all {
                guards.push(feature.prepare_revert(job, author).await?);
            }
            let all: RevertGuard = Box::new(guards);
            Ok(all)
        })
    }

    fn pin_images(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        let warnings: Result<Vec<_>, _> = self.all.iter().map(|it| it.admit(job, origin)).collect();
        Ok(warnings?.concat())
    }

    fn call<'a>(&'a self, request: FeatureRequest<'a>) -> Response<'a> {
        match self.handlers.get(request.route()) {
            Some(handler) => handler.call(request),
            None => Box::pin(ready(Err(fail(ErrorKind::Internal, "the route has no handler")))),
        }
    }
}

impl IngressApi for Features {
    fn refusal(&self, job: &Job) -> Option<String> {
        self.all.iter().find_map(|it| it.refusal(job))
    }

    fn drains(&self, group: &TaskGroup) -> bool {
        self.all.iter().any(|it| it.drains(group))
    }

    fn gauges(&self) -> BoxFuture<'_, Vec<Gauge>> {
        let all = join_all(self.all.iter().map(|it| it.gauges()));
        Box::pin(async { all.await.into_iter().flatten().collect() })
    }
}
