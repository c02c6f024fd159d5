//! The entry points for a simulated NATS, whose clients pull large responses in pieces.

use super::dispatcher::{Delivery, Dispatcher, Subscription};
use bytes::Bytes;
use futures::FutureExt;
use kubus_proto::subject::{self, Route};
use kubus_proto::{ApiResponse, parts};

/// The subject of the requests on `route`, or without one, that of this server's pulls.
pub fn request_subject(dispatcher: &Dispatcher, route: Option<Route>) -> String {
    route.map_or_else(|| parts::subject_all(dispatcher.parts_server()), |route| subject::api_all(route).to_owned())
}

/// Handles a message from that subject.
pub fn submit_request(
    dispatcher: &Dispatcher,
    route: Option<Route>,
    identity: String,
    payload: Bytes,
) -> impl Future<Output = ApiResponse> + Send + use<> {
    let subscription = route.map_or(Subscription::Pulls, Subscription::Requests);
    dispatcher.submit_for(identity, payload, subscription, Delivery::Pieces).map(|outcome| outcome.response)
}
