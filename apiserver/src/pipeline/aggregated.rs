//! Requests for what another server of the API serves: authorized here, answered there.

use super::call::{PathCall, decode};
use super::{Api, internal, response};
use crate::aggregation::{Remote, Sent, Wanted};
use crate::authorize;
use kubus_client::watch::aggregated::{OPEN, POLL_PATH};
use kubus_proto::codec::JSON;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason};
use serde_json::Value;

/// Code of an answer that did not come from behind. On the bus 503 and 504 mean that this apiserver cannot answer, and
/// would be asked again and again.
const BAD_GATEWAY: u16 = 502;

impl Api {
    /// Responds to a poll of an aggregated watch, and turns a request that opens one into the `GET` that it stands for. Polls are
    /// neither audited nor throttled; the watch was.
    pub(super) async fn aggregated_watch(&self, request: &mut ApiRequest) -> Option<ApiResponse> {
        if request.content_type == OPEN {
            request.method = kubus_proto::request::Method::Get;
            return crate::aggregation::find(&self.store.state(), &request.path)
                .is_none()
                .then(|| response::error(&super::call::not_allowed()));
        }
        let position = request.path.strip_prefix(POLL_PATH).filter(|_| request.on_behalf.is_none())?;
        Some(match self.aggregation.watches.poll(position).await {
            Some(line) => response::bytes(200, line),
            None => response::error(&ApiError::new(Reason::Gone, "the watch has ended")),
        })
    }

    /// Passes a request on.
    pub(super) async fn pass_on(&self, call: &PathCall, remote: &Remote) -> Result<ApiResponse, ApiError> {
        match Wanted::of(call.method, &call.path, &call.query) {
            Some(wanted) => {
                let may =
                    |sight: &authorize::Sight<'_>| authorize::authorize(&call.caller, &wanted.attributes(), sight);
                self.authorized(|state| call.access.see(state, may)).await?;
            }
            None => self.authorized(|state| call.authorize(state)).await?,
        }
        let body = if call.body.is_empty() {
            Vec::new()
        } else {
            let body: Value = decode(&call.body)?;
            serde_json::to_vec(&body).map_err(|error| internal("a body cannot be passed on", &error))?
        };
        let sent = Sent {
            method: call.method,
            path: &call.path,
            query: &call.query,
            accept: &call.accept,
            content_type: &call.content_type,
            body,
            user: &call.caller.user,
        };
        let state = self.store.state();
        let forwarded = if call.content_type == OPEN {
            match self.aggregation.watch(remote, sent, &state).await {
                Ok(Ok(stream)) => return Ok(response::bytes(200, self.aggregation.watches.add(stream)?.into())),
                Ok(Err(refusal)) => Ok(refusal),
                Err(error) => Err(error),
            }
        } else {
            self.aggregation.pass(remote, sent, &state).await
        };
        let answer = match forwarded {
            Ok(answer) => answer,
            Err(error) => {
                tracing::warn!(%error, server = remote.name(), "a request cannot be passed on");
                let error =
                    ApiError::new(Reason::ServiceUnavailable, "the server is currently unable to handle the request");
                return Ok(response::failure(BAD_GATEWAY, &error.to_status()));
            }
        };
        let code = answer.status().as_u16();
        let code = if matches!(code, 503 | 504) { BAD_GATEWAY } else { code };
        let content_type = answer.headers().get(http::header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();
        if content_type.starts_with(JSON)
            && let Ok(value) = serde_json::from_slice::<Value>(answer.body())
        {
            return response::value(code, &value);
        }
        Ok(ApiResponse { content_type, ..response::bytes(code, answer.into_body()) })
    }
}
