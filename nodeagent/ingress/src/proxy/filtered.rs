//! Runs the filters of a rule around the request to the pod.

use super::Proxy;
use super::upstream::{Upstream, broken_off, timed_out, too_large};
use crate::filters::{Exchange, Filters, Reply, cors, split};
use crate::path::normalize;
use crate::record::Record;
use crate::retryable_body::RetryableBody;
use crate::table::{Route, Rule};
use crate::traffic::Outcome;
use http::{HeaderValue, Response, StatusCode, header};
use http_body::Body;
use hyper::body::Incoming;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

impl Proxy {
    pub(super) async fn filtered(
        &self,
        record: &mut Record,
        exchange: &mut Exchange<'_>,
        mut body: RetryableBody<Incoming>,
        rule: &Rule,
        filters: &Filters,
    ) -> Result<Response<kubus_http::Body>, Reply> {
        let mut cookies = self.admit(record, exchange, &rule.route, filters).await?;
        if let Some(limit) = filters.body_limit {
            if body.size_hint().lower() > limit {
                return Err(too_large());
            }
            body.set_limit(limit);
        }
        let affinity = filters.affinity.as_ref();
        let chosen =
            filters.split.as_ref().and_then(|split| split.choose(&rule.route, affinity, exchange, rand::random()));
        let (route, own) = chosen.map_or((&rule.route, None), |chosen| (&chosen.route, chosen.filters.as_deref()));
        record.set_route(route, &exchange.head.headers);
        if let Some(own) = own {
            cookies.extend(self.admit(record, exchange, route, own).await?);
        }
        for filters in [filters].into_iter().chain(own) {
            self.edit(exchange, route, filters)?;
        }
        let tls = own.unwrap_or(filters).backend_tls.as_deref();
        let pinned = affinity.and_then(|affinity| split::pinned(affinity, route, exchange));
        let mut upstream = Upstream { tls, pinned, ..Upstream::of(route.clone()) };
        if let Some(host) = &own.unwrap_or(filters).external_host {
            let backends = self.inner.names.resolve(host).await?;
            (upstream.route, upstream.is_external) = (Arc::new(Route { backends, ..Route::clone(route) }), true);
        }
        exchange.deadline = filters.timeout.and_then(|timeout| tokio::time::Instant::now().checked_add(timeout));
        let mirrors = || [filters].into_iter().chain(own).flat_map(|filters| &filters.mirrors);
        let sent = async {
            if filters.retry.is_some() || mirrors().next().is_some() {
                body.buffer(&self.inner.buffer_bytes).await.map_err(|_| broken_off())?;
            }
            mirrors().for_each(|mirror| self.mirror(mirror, &exchange.head, &body));
            match &filters.retry {
                Some(retry) => Box::pin(self.send_by_policy(record, exchange, body, upstream, retry)).await,
                None => self.send_with_retries(record, exchange, body, upstream).await,
            }
        };
        let (response, pod) = match exchange.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, sent).await.map_err(|_| timed_out())??,
            None => sent.await?,
        };
        // As in ingress-nginx, an error does not carry the authentication server's cookies.
        if response.status().as_u16() >= 400 {
            cookies.clear();
        }
        let is_tls = exchange.visitor.is_tls;
        cookies.extend(
            affinity.filter(|_| pinned != Some(pod)).and_then(|affinity| split::cookie(affinity, route, pod, is_tls)),
        );
        exchange.response_headers.extend(cookies.into_iter().map(|cookie| (header::SET_COOKIE, cookie)));
        Ok(response)
    }

    /// Runs the filters that may respond themselves. Returns the authentication server's cookies.
    async fn admit(
        &self,
        record: &mut Record,
        exchange: &mut Exchange<'_>,
        route: &Route,
        filters: &Filters,
    ) -> Result<Vec<HeaderValue>, Reply> {
        if let Some(refusal) = &filters.refusal {
            return Err(refusal.reply());
        }
        exchange.response_edits.extend(filters.response_edits.clone());
        let address = exchange.visitor.address;
        let must_authenticate = filters.access.as_ref().map_or(Ok(false), |access| access.check_address(address))?;
        if let Some(limits) = &filters.limits {
            let mut limiter = self.inner.limiter.lock().unwrap_or_else(PoisonError::into_inner);
            let permit = limiter.admit(&route.ingress, limits, address, Instant::now());
            if permit.is_none() {
                // One greedy client must not make the route look broken.
                record.count(Outcome::ClientError);
            }
            record.hold(permit.ok_or_else(|| Reply::new(StatusCode::SERVICE_UNAVAILABLE, "503 too many requests\n"))?);
        }
        // Before authentication, because a preflight request has no credentials.
        if let Some(settings) = &filters.cors {
            cors::apply(settings, exchange)?;
        }
        if let Some(policy) = &filters.cors_policy {
            crate::filters::cors_policy::apply(policy, exchange)?;
        }
        let cookies = match &filters.access {
            Some(access) => self.authenticate(access, must_authenticate, exchange).await?,
            None => Vec::new(),
        };
        filters.redirect.as_ref().map_or(Ok(cookies), |redirect| Err(redirect.reply(exchange)))
    }

    /// Runs the filters that change the request.
    fn edit(&self, exchange: &mut Exchange<'_>, route: &Route, filters: &Filters) -> Result<(), Reply> {
        let basic = filters.access.as_ref().and_then(|access| access.settings.basic.as_ref());
        if basic.is_some_and(|basic| !basic.is_passed) {
            exchange.head.headers.remove(header::AUTHORIZATION);
        }
        if let Some(host) = &filters.host {
            exchange.head.headers.insert(header::HOST, host.clone());
        }
        if let Some(edits) = &filters.request_edits {
            edits.apply(&mut exchange.head.headers);
        }
        let Some(rewrite) = &filters.rewrite else { return Ok(()) };
        rewrite.apply(exchange)?;
        // A rewrite must not lead into a blocked path of the same Service.
        let (table, path) = (self.table(), exchange.head.uri.path());
        let Ok(found) = table.find(&exchange.query(), path, &normalize(path)) else { return Ok(()) };
        let same_namespace = found.rule.refusal().filter(|_| found.rule.route.ingress.0 == route.ingress.0);
        let refusal = same_namespace.filter(|refusal| route.service.split(':').next() == Some(&refusal.service));
        refusal.map_or(Ok(()), |refusal| Err(refusal.reply()))
    }
}
