//! Serves logs and usage that the nodes have stored, and pods' sockets and denials. A request is authorized, limited and
//! audited as one for pods, `pods/log` or the metrics API, not as one for its URL.

use super::blocking::run_blocking;
use super::call::{Call, PathCall};
use super::history::Reach;
use super::options::Freshness;
use super::{Api, response};
use crate::audit::Trail;
use crate::authorize::{self, Attributes};
use crate::denials::Denials;
use crate::flow_control::{self, Seat};
use futures::stream::{self, StreamExt};
use kubus_proto::kinds::{ingress, node, node_metrics, persistent_volume_claim, pod, pod_metrics};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, INGRESS_ROLE, KindRow, Reason, Verb, clock};
use kubus_storage::state::Key;
use kubus_telemetry::{
    AccessStart, DENIALS_PATH, EXITS_PATH, ExitQuery, Grouping, LOGS_PATH, LogQuery, MergedRoutes, MergedUsage,
    MissingNode, NamespaceStart, NodeError, NodeLogs, NodeQuery, Nodes, Observation, PodContainers, PodTraffic,
    ROUTES_PATH, RouteHistory, RouteQuery, RouteSeries, SOCKETS_PATH, SPACE_PATH, Scope, SocketQuery, Space, SpaceList,
    SpaceQuery, THROTTLING_PATH, ThrottlingQuery, USAGE_PATH, UsageQuery, namespace_in_url, pod_in_url, query_node,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Nodes that one request queries at the same time. Each may respond with a few megabytes.
const NODES_IN_FLIGHT: usize = 32;
/// The time for all nodes together, which is below that of a request.
const FAN_OUT_TIMEOUT: Duration = Duration::from_secs(25);
/// The same for the requests of at most [`SHORT_RANGE_MS`]. `kubus why` reads those, and must not wait for a frozen host.
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
const SHORT_RANGE_MS: i64 = 600_000;
/// The labels of the nodes whose hosts run Ingress controllers.
const INGRESS_HOSTS: [&str; 2] = ["node-role.kubernetes.io/control-plane", INGRESS_ROLE];

/// Whether `path` is one of these routes.
pub(super) fn serves(path: &str) -> bool {
    [
        LOGS_PATH,
        USAGE_PATH,
        ROUTES_PATH,
        SOCKETS_PATH,
        THROTTLING_PATH,
        DENIALS_PATH,
        SPACE_PATH,
        EXITS_PATH,
        PodTraffic::PATH,
        PodContainers::PATH,
    ]
    .contains(&path.trim_end_matches('/'))
}

impl Api {
    /// Lets it query the nodes.
    pub(crate) fn with_nodes(self, nodes: Arc<dyn Nodes>) -> Self {
        Self { nodes: Some(nodes), ..self }
    }

    pub(super) async fn serve_telemetry(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        match path.path.trim_end_matches('/') {
            _ if path.method != Method::Get => Err(ApiError::not_allowed()),
            LOGS_PATH => self.search_logs(path, trail).await,
            SOCKETS_PATH => self.pod_sockets(path, trail).await,
            THROTTLING_PATH => self.pod_throttling(path, trail).await,
            DENIALS_PATH => self.pod_denials(path, trail).await,
            SPACE_PATH => self.space(path, trail).await,
            EXITS_PATH => self.pod_exits(path, trail).await,
            PodTraffic::PATH => self.observations::<PodTraffic>(path, trail).await,
            PodContainers::PATH => self.observations::<PodContainers>(path, trail).await,
            ROUTES_PATH => self.route_history(path, trail).await,
            _ => self.usage_history(path, trail).await,
        }
    }

    async fn pod_sockets(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let [namespace, name] = pod_in_url(&path.query).map_err(bad)?;
        // The controller manager checks the ports of Services, and has no right to `pods/log`.
        let part = if path.caller.part == Some(authorize::components::Role::Controllers) { "" } else { "log" };
        let _seat = self.admit_as(path, Verb::Get, &resource_path(&pod::ROW, &namespace, &name, part), trail).await?;
        let state = self.store.state();
        let stored = state.get(&Key::new(pod::ROW.resource_key(), &namespace, &name));
        let stored = stored.ok_or_else(|| ApiError::not_found("", pod::ROW.plural, &name))?;
        let pod = crate::objects::decode_stored(stored)?;
        if pod["spec"]["hostNetwork"] == true {
            // These are the host's sockets, which otherwise only a port-forward reveals.
            let forward = resource_path(&pod::ROW, &namespace, &name, "portforward");
            let forward = attributes(Verb::Create, &forward);
            path.access.with_context(&state, |context| authorize::authorize(&path.caller, &forward, context))?;
        }
        drop(state);
        let text = kubus_proto::json::text;
        let (node, uid) = (text(&pod["spec"]["nodeName"]), text(&pod["metadata"]["uid"]).to_owned());
        if node.is_empty() {
            return Err(bad(format!("pod {name} is not scheduled")));
        }
        let unavailable = |error| ApiError::new(Reason::BadRequest, format!("node {node}: {error}"));
        response::value(200, &query_node(self.nodes()?, node, &SocketQuery { uid }).await.map_err(unavailable)?)
    }

    async fn pod_throttling(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let [namespace, name] = pod_in_url(&path.query).map_err(bad)?;
        let _seat =
            self.admit_as(path, Verb::Get, &resource_path(&pod_metrics::ROW, &namespace, &name, ""), trail).await?;
        let (node, uid) = self.node_and_uid(&namespace, &name)?;
        let counts = query_node(self.nodes()?, &node, &ThrottlingQuery { uid }).await;
        response::value(200, &counts.map_err(|error| bad(format!("node {node}: {error}")))?)
    }

    pub(super) fn node_and_uid(&self, namespace: &str, name: &str) -> Result<(String, String), ApiError> {
        let key = Key::new(pod::ROW.resource_key(), namespace, name);
        let placed = self.store.state().get(&key).map(|pod| (pod.scope.clone(), pod.uid.clone()));
        let (node, uid) = placed.ok_or_else(|| ApiError::not_found("", pod::ROW.plural, name))?;
        if node.is_empty() {
            return Err(bad(format!("pod {name} is not scheduled")));
        }
        Ok((node, uid))
    }

    async fn pod_exits(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let [namespace, name] = pod_in_url(&path.query).map_err(bad)?;
        let _seat = self.admit_as(path, Verb::Get, &resource_path(&pod::ROW, &namespace, &name, ""), trail).await?;
        let (node, uid) = self.node_and_uid(&namespace, &name)?;
        let exits = tokio::time::timeout(SHORT_TIMEOUT, query_node(self.nodes()?, &node, &ExitQuery { uid })).await;
        let exits = exits.unwrap_or_else(|_| Err(NodeError::failed("its agent does not respond")));
        response::value(200, &exits.map_err(|error| bad(format!("node {node}: {error}")))?)
    }

    async fn space(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let query = SpaceQuery::from_url(&path.query).map_err(bad)?;
        let row = if query.is_of_nodes { &node::ROW } else { &persistent_volume_claim::ROW };
        let resource = resource_path(row, &query.namespace, "", "");
        let _seat = self.admit_as(path, Verb::List, &resource, trail).await?;
        let visible_from_ms = self.namespace_start(path, Verb::List, &resource)?.map_or(0, |start| start.at_ms);
        let mut items = Vec::new();
        let merge = |part: Vec<Space>| {
            items.extend(part.into_iter().filter(|space| space.at_ms >= visible_from_ms));
            Ok(())
        };
        let missing_nodes = self.query_nodes(self.nodes_with_space(&query), SHORT_TIMEOUT, &query, merge).await?;
        response::value(200, &SpaceList { items, missing_nodes })
    }

    /// Only the nodes of a namespace's pods can mount its claims.
    fn nodes_with_space(&self, query: &SpaceQuery) -> BTreeSet<String> {
        if query.node.is_empty() {
            return self.nodes_of_namespace(&query.namespace);
        }
        self.nodes_of_namespace("").take(&query.node).into_iter().collect()
    }

    /// The nodes that have a pod of `namespace`, or every node if it is empty.
    pub(super) fn nodes_of_namespace(&self, namespace: &str) -> BTreeSet<String> {
        let state = self.store.state();
        let names = state.scan(&node::ROW.resource_key(), None, None).map(|(name, _)| name.name.to_string());
        let mut nodes: BTreeSet<String> = names.collect();
        if namespace.is_empty() {
            return nodes;
        }
        let pods = state.scan(&pod::ROW.resource_key(), Some(namespace), None);
        pods.filter_map(|(_, pod)| nodes.take(&pod.load().scope)).collect()
    }

    /// Lets it remember the forbidden requests of pods.
    pub(crate) fn with_denials(self, denials: Arc<Denials>) -> Self {
        Self { denials: Some(denials), ..self }
    }

    pub(super) fn note_denial(&self, call: &Call, error: &ApiError) {
        if let (Some(denials), Reason::Forbidden) = (&self.denials, error.reason) {
            denials.note(&call.caller, &call.attributes());
        }
    }

    async fn pod_denials(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let namespace = namespace_in_url(&path.query).map_err(bad)?;
        let _seat = self.admit_as(path, Verb::List, &resource_path(&pod::ROW, &namespace, "", ""), trail).await?;
        // Admission forbids requests too, and a role may have been bound since.
        let current = path.access.with_context(&self.store.state(), |context| {
            let is_denied =
                |user: &_, request: &Attributes<'_>| !authorize::decide(None, user, request, context).allowed;
            self.denials.as_ref().map(|denials| denials.current(&namespace, clock::now(), is_denied))
        });
        response::value(200, &current.unwrap_or_default())
    }

    async fn search_logs(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let mut query = LogQuery::from_url(&path.query).map_err(bad)?;
        // The controller manager finds the cause of a crash in the log of that pod or workload. It may search no wider.
        let Scope { namespace, pod: name, workload, .. } = &query.scope;
        let has_subject = !name.is_empty() || !workload.is_empty();
        let is_controller = path.caller.part == Some(authorize::components::Role::Controllers);
        let part = if is_controller && has_subject && !namespace.is_empty() { "" } else { "log" };
        let resource = resource_path(&pod::ROW, namespace, name, part);
        let _seat = self.admit_as(path, Verb::Get, &resource, trail).await?;
        // Compiling a pattern can take seconds.
        let checked = query.clone();
        run_blocking("the pattern cannot be compiled", move || checked.filter().map(drop)).await?.map_err(bad)?;
        query.scope.namespace_start = self.namespace_start(path, Verb::Get, &resource)?;
        let start = self.access_start(path, Verb::Get, &resource).await?;
        query.access_start = start.map(|start| AccessStart::new(start.revision, start.at_ms));
        let mut merged = NodeLogs::default();
        let merge = |part: NodeLogs| {
            part.check_version(&query)?;
            merged.merge(part, &query);
            Ok(())
        };
        let missing = self.fan_out(&query.scope, &query, merge).await?;
        response::value(200, &merged.into_page(&query, missing))
    }

    async fn usage_history(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let mut query = UsageQuery::from_url(&path.query, clock::now()).map_err(bad)?;
        let resource = match query.of {
            Grouping::Nodes => resource_path(&node_metrics::ROW, "", &query.scope.node, ""),
            _ => resource_path(&pod_metrics::ROW, &query.scope.namespace, &query.scope.pod, ""),
        };
        let verb = if resource.name.is_empty() { Verb::List } else { Verb::Get };
        let _seat = self.admit_as(path, verb, &resource, trail).await?;
        query.scope.namespace_start = self.namespace_start(path, verb, &resource)?;
        let mut merged = MergedUsage::default();
        let missing = self.fan_out(&query.scope, &query, |part| merged.merge(part, query.of)).await?;
        response::value(200, &merged.into_history(&query, missing))
    }

    async fn route_history(&self, path: &PathCall, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        let mut query = RouteQuery::from_url(&path.query, clock::now()).map_err(bad)?;
        let resource = resource_path(&ingress::ROW, &query.filter.namespace, "", "");
        let _seat = self.admit_as(path, Verb::List, &resource, trail).await?;
        query.visible_from_ms = self.namespace_start(path, Verb::List, &resource)?.map_or(0, |start| start.at_ms);
        let mut hosts = BTreeSet::new();
        for (name, stored) in self.store.state().scan(&node::ROW.resource_key(), None, None) {
            let labels = stored.load().selectable().labels;
            if INGRESS_HOSTS.iter().any(|role| labels.contains_key(*role)) {
                hosts.insert(name.name.to_string());
            }
        }
        let RouteQuery { since_ms, until_ms, step_ms, .. } = query;
        let timeout = if until_ms - since_ms <= SHORT_RANGE_MS { SHORT_TIMEOUT } else { FAN_OUT_TIMEOUT };
        let mut merged = MergedRoutes::default();
        let merge = |part: Vec<RouteSeries>| part.into_iter().try_for_each(|series| merged.merge(series));
        let missing_nodes = self.query_nodes(hosts, timeout, &query, merge).await?;
        response::value(200, &RouteHistory { since_ms, until_ms, step_ms, series: merged.into_series(), missing_nodes })
    }

    /// Audits, queues and authorizes a request as one for `resource`, which need not exist.
    pub(super) async fn admit_as(
        &self,
        path: &PathCall,
        verb: Verb,
        resource: &ResourcePath,
        trail: &mut Trail,
    ) -> Result<Option<Seat<'_>>, ApiError> {
        let attributes = attributes(verb, resource);
        trail.set_resource(resource, verb, &attributes);
        let flow = flow_control::Request { user: &path.caller.user, attributes, path: None };
        let flow = self.flow_control.classify(&flow, &self.store.state());
        let seat = self.flow_control.admit(flow.as_ref(), 0).await?;
        let state = self.state(Freshness::Newest).await?;
        path.access.with_context(&state, |context| authorize::authorize(&path.caller, &attributes, context))?;
        Ok(seat)
    }

    /// Hides an earlier namespace of the same name, unless the caller's permission is for the whole cluster.
    pub(super) fn namespace_start(
        &self,
        path: &PathCall,
        verb: Verb,
        resource: &ResourcePath,
    ) -> Result<Option<NamespaceStart>, ApiError> {
        match Reach::of(&path.caller, &path.access, attributes(verb, resource), &self.store.history())? {
            Reach::Everything => Ok(None),
            Reach::Since(_, since, certain_revision) => {
                Ok(Some(NamespaceStart { at_ms: since.at_ms, revision: since.revision, certain_revision }))
            }
            Reach::Nothing => Err(ApiError::new(Reason::Forbidden, "the namespace or the permission is gone")),
        }
    }

    pub(super) fn nodes(&self) -> Result<&dyn Nodes, ApiError> {
        self.nodes.as_deref().ok_or_else(|| ApiError::new(Reason::ServiceUnavailable, "nodes cannot be queried"))
    }

    /// Passes each node's response to `merge`, and returns the nodes without one.
    async fn fan_out<Q: NodeQuery + Sync>(
        &self,
        scope: &Scope,
        query: &Q,
        merge: impl FnMut(Q::Response) -> Result<(), NodeError>,
    ) -> Result<Vec<MissingNode>, ApiError> {
        let state = self.store.state();
        let names = state.scan(&node::ROW.resource_key(), None, None).map(|(name, _)| name.name.to_string());
        let pending: BTreeSet<String> = names.filter(|name| scope.node.is_empty() || *name == scope.node).collect();
        drop(state);
        if pending.is_empty() && !scope.node.is_empty() {
            return Err(ApiError::new(Reason::NotFound, format!("nodes {:?} not found", scope.node)));
        }
        self.query_nodes(pending, FAN_OUT_TIMEOUT, query, merge).await
    }

    pub(super) async fn query_nodes<Q: NodeQuery + Sync>(
        &self,
        mut pending: BTreeSet<String>,
        timeout: Duration,
        query: &Q,
        mut merge: impl FnMut(Q::Response) -> Result<(), NodeError>,
    ) -> Result<Vec<MissingNode>, ApiError> {
        let nodes = self.nodes()?;
        let send = |node: String| async move { (query_node(nodes, &node, query).await, node) };
        let responses = stream::iter(pending.clone()).map(send).buffer_unordered(NODES_IN_FLIGHT);
        let mut responses = std::pin::pin!(responses.take_until(tokio::time::sleep(timeout)));
        let mut missing = Vec::new();
        while let Some((response, node)) = responses.next().await {
            pending.remove(&node);
            match response.and_then(&mut merge) {
                Ok(()) => {}
                Err(NodeError::Limit(message)) => return Err(bad(message)),
                Err(NodeError::Failed(reason)) => missing.push(MissingNode { node, reason }),
            }
        }
        let reason = format!("the query of all nodes exceeded {} s", timeout.as_secs());
        missing.extend(pending.into_iter().map(|node| MissingNode { node, reason: reason.clone() }));
        missing.sort_by(|a, b| a.node.cmp(&b.node));
        Ok(missing)
    }
}

pub(super) fn resource_path(row: &'static KindRow, namespace: &str, name: &str, subresource: &str) -> ResourcePath {
    let [version, namespace, name, subresource] = [row.version, namespace, name, subresource].map(str::to_owned);
    ResourcePath { row, version, served: None, namespace, name, subresource }
}

pub(super) fn attributes(verb: Verb, resource: &ResourcePath) -> Attributes<'_> {
    Attributes {
        verb: verb.as_str(),
        group: resource.group(),
        resource: resource.row.plural,
        subresource: &resource.subresource,
        namespace: &resource.namespace,
        name: &resource.name,
        ..Attributes::default()
    }
}

pub(super) fn bad(message: impl ToString) -> ApiError {
    ApiError::new(Reason::BadRequest, message.to_string())
}
