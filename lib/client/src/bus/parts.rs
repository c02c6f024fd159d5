//! Pulls a large response from its API server part by part, so that neither side holds all of it.

use super::{Bus, BusError, api_error, request};
use async_nats::Subject;
use bytes::Bytes;
use kubus_proto::parts::{self, Head, Whole};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, ApiResponse, codec, typed};

/// The parts of a response that have not been read. Dropping it releases them in the API server.
pub struct Parts {
    bus: Bus,
    subject: Subject,
    head: Head,
    index: u64,
}

impl Parts {
    /// See [`Head::field`].
    pub fn field(&self) -> Option<&str> {
        self.head.field.as_deref()
    }

    /// Pulls the next part; `None` after the last. Each pull has the timeout of a request.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BusError> {
        let pull = ApiRequest::new(Method::Get, self.head.path(self.index));
        let response = request::send(&self.bus.inner, pull, Some(&self.subject), self.bus.deadline).await?;
        if response.code == parts::END {
            return Ok(None);
        }
        let part = body(response)?;
        self.index += 1;
        Ok(Some(part))
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        // If this message is not sent or is lost, the API server releases the parts after a timeout.
        let release = codec::encode(&ApiRequest::new(Method::Delete, self.head.path(self.index)));
        if let (Ok(release), Ok(runtime)) = (release, tokio::runtime::Handle::try_current()) {
            let (bus, subject) = (self.bus.clone(), self.subject.to_string());
            runtime.spawn(async move { bus.publish(subject, release.into()).await });
        }
    }
}

fn body(response: ApiResponse) -> Result<Bytes, BusError> {
    if response.code < 400 { Ok(response.body) } else { Err(api_error(&response).into()) }
}

/// Like [`Bus::request`], but the body of a large response is only its first part, and [`Parts`] has the rest.
pub async fn request_in_parts(bus: &Bus, mut request: ApiRequest) -> Result<(ApiResponse, Option<Parts>), BusError> {
    if request.method.is_write() && request.holding.is_none() {
        request.holding = bus.holding.as_deref().cloned();
    }
    let response = request::send(&bus.inner, request, None, bus.deadline).await?;
    if response.content_type != parts::CONTENT_TYPE {
        return Ok((response, None));
    }
    let head: Head = typed::decode(&response.body)?;
    let (subject, content_type) = (parts::subject(bus.identity(), &head.server).into(), head.content_type.clone());
    let mut parts = Parts { bus: bus.clone(), subject, head, index: 0 };
    // Boxed, or every request would allocate the state of a second one.
    let body = Box::pin(parts.next()).await?.unwrap_or_default();
    Ok((ApiResponse { body, content_type, ..response }, Some(parts)))
}

/// Like [`request_in_parts`], but turns a status code of 400 or above into its error.
pub async fn request_ok_in_parts(bus: &Bus, request: ApiRequest) -> Result<(Bytes, Option<Parts>), BusError> {
    let (response, rest) = request_in_parts(bus, request).await?;
    Ok((body(response)?, rest))
}

/// Like [`Bus::request`], but fails if the parts of a large response exceed `limit_bytes`.
pub async fn request_within(bus: &Bus, request: ApiRequest, limit_bytes: usize) -> Result<ApiResponse, BusError> {
    let (response, rest) = request_in_parts(bus, request).await?;
    let Some(mut rest) = rest else { return Ok(response) };
    let mut whole = Whole::new(rest.head.field.clone(), limit_bytes);
    whole.push(&response.body)?;
    while let Some(part) = Box::pin(rest.next()).await? {
        whole.push(&part)?;
    }
    Ok(ApiResponse { body: whole.finish(), ..response })
}
