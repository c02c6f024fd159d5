//! Compares a release with the state before it. Pure.

use crate::decision::Keep;
use crate::routes::leads_to;
use kubus_api::release_guard::{ObjectResult, ReleaseGuard, RouteResult};
use kubus_why::rollout::Standing;

/// Fewer failed requests than these are no evidence, whatever their share.
const ERRORS_MINIMUM: u64 = 5;
/// Two error rates differ if they are this many standard errors apart. It is high, because every poll tests it again.
const STANDARD_ERRORS: f64 = 3.0;
/// With many requests, any drift is significant. A smaller difference in percentage points is not the release's.
const DIFFERENCE_MINIMUM: f64 = 5.0;

pub fn percent(route: &RouteResult) -> f64 {
    100.0 * route.failed as f64 / route.requests.max(1) as f64
}

/// By how many percentage points the error rate has risen; 0 if chance explains the difference.
fn rise(before: &RouteResult, now: &RouteResult) -> f64 {
    let [earlier, later] = [before, now].map(|route| route.requests.max(1) as f64);
    let pooled = (before.failed + now.failed) as f64 / (earlier + later);
    let standard_error = 100.0 * (pooled * (1.0 - pooled) * (1.0 / earlier + 1.0 / later)).sqrt();
    let difference = percent(now) - percent(before);
    if difference.abs() > DIFFERENCE_MINIMUM.max(STANDARD_ERRORS * standard_error) { difference } else { 0.0 }
}

/// The state before a release, and the present one.
pub struct Comparison<'a> {
    pub guard: &'a ReleaseGuard,
    pub standings: &'a [Standing],
    /// All routes of the release's namespaces.
    pub routes: &'a [RouteResult],
}

impl Comparison<'_> {
    fn object_before(&self, index: usize) -> Option<&ObjectResult> {
        self.guard.status.objects_before.iter().find(|before| before.index == index)
    }

    pub fn route_before(&self, now: &RouteResult) -> Option<&RouteResult> {
        let is_same_route = |other: &&RouteResult| (&other.namespace, &other.route) == (&now.namespace, &now.route);
        let candidates = || self.guard.status.routes_before.iter().filter(is_same_route);
        // The release may have pointed the route to another Service.
        let is_replaced = |before: &&RouteResult| {
            self.routes.iter().filter(is_same_route).all(|other| other.service != before.service)
        };
        candidates().find(|before| before.service == now.service).or_else(|| candidates().find(is_replaced))
    }

    /// Whether the object failed at least as badly before, or only fails because of a workload that did.
    pub fn is_no_worse(&self, index: usize) -> bool {
        let standing = &self.standings[index];
        if let Some(before) = self.object_before(index) {
            return standing.damage.failing_percent <= before.failing_percent && self.lost_replicas_percent(index) == 0;
        }
        let path = &standing.report.path;
        let is_behind = |workload: &Standing| {
            let mut services = path
                .iter()
                .filter(|object| object.kind == "Service" && object.namespace == workload.report.object.namespace);
            workload.damage.failing_percent > 0 && services.any(|service| workload.services.contains(&service.name))
        };
        let mut failing_before = self.guard.status.objects_before.iter().map(|before| before.index);
        !standing.is_provider
            && failing_before.any(|other| self.standings.get(other).is_some_and(is_behind) && self.is_no_worse(other))
    }

    fn lost_replicas_percent(&self, index: usize) -> usize {
        let now = self.standings[index].damage.unready_percent;
        match self.object_before(index) {
            // A crash loop is ready at one moment and not at the next, and returning to it cures nothing.
            Some(before) => now.saturating_sub(before.unready_percent.max(before.failing_percent)),
            None => now,
        }
    }

    /// The release's routes, with the index of the object that each leads to.
    fn own_routes(&self) -> impl Iterator<Item = (usize, &RouteResult)> {
        self.routes
            .iter()
            .filter_map(|route| Some((self.standings.iter().position(|standing| leads_to(route, standing))?, route)))
    }

    /// Those over the limit.
    pub fn failing_routes(&self) -> impl Iterator<Item = (usize, &RouteResult)> {
        self.own_routes()
            .filter(|(_, route)| route.failed >= ERRORS_MINIMUM && percent(route) > self.guard.spec.max_error_percent)
    }

    /// The percentage points by which the route fails more than before.
    pub fn route_loss(&self, now: &RouteResult) -> f64 {
        if let Some(before) = self.route_before(now) {
            return rise(before, now);
        }
        // Without a ready pod, any request would have failed.
        let mut workloads = self
            .standings
            .iter()
            .enumerate()
            .filter(|(_, standing)| standing.is_provider && leads_to(now, standing))
            .peekable();
        let was_down = workloads.peek().is_some()
            && workloads
                .all(|(index, _)| self.object_before(index).is_some_and(|before| before.unready_percent == 100));
        if was_down { 0.0 } else { percent(now) }
    }

    /// The earlier failure that an undo would bring back, if that is larger than `least_loss` and than all that the release broke.
    pub fn worse_before(&self, least_loss: f64) -> Option<Keep> {
        let lost_replicas = (0..self.standings.len()).map(|index| self.lost_replicas_percent(index) as f64);
        let lost_requests = self.failing_routes().map(|(_, route)| self.route_loss(route));
        let loss = lost_replicas.chain(lost_requests).fold(least_loss, f64::max);
        let mended_object = self.guard.status.objects_before.iter().find_map(|before| {
            let standing = self.standings.get(before.index)?;
            let gain = before.failing_percent.saturating_sub(standing.damage.failing_percent);
            (gain as f64 >= loss.max(1.0)).then(|| Keep::MendsObject(standing.report.object.clone()))
        });
        mended_object.or_else(|| {
            let (_, mended) = self.own_routes().find(|(_, route)| -self.route_loss(route) > loss)?;
            self.route_before(mended).cloned().map(Keep::MendsRoute)
        })
    }
}
