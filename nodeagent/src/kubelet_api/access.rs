//! Authenticates a request with a TokenReview and authorizes it with a SubjectAccessReview. Without the API server's
//! consent, or a recent one in the cache, it is refused.

use super::cache::{Cache, Key, is_grant};
use super::tls::CertifiedUser;
use crate::api::{ApiFailure, NodeApi};
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use kubus_proto::CERTIFICATE_KEY;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
/// The longest token that is sent for review.
const TOKEN_BYTES: usize = 16 * 1024;
/// Reviews that are sent at the same time, and those that may wait for their turn too.
const REVIEWS_IN_FLIGHT: usize = 4;
const REVIEWS_LIMIT: usize = 256;
/// How long a review may take, with its wait.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refusal keeps its turn, which limits the load that strangers can cause on the API server.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// What a client presents.
pub enum Credential {
    Certificate(CertifiedUser),
    Token(String),
}

/// Why a request is not served. The first two have the kubelet's words.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("Unauthorized")]
    Unauthorized,
    #[error("Forbidden (user={user}, verb={verb}, resource=nodes, subresource(s)=[{}])\n", subresources.join(" "))]
    Forbidden { user: String, verb: &'static str, subresources: &'static [&'static str] },
    #[error("the API server did not review the request; see the node agent's log\n")]
    Unreviewed,
}

impl Refusal {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden { .. } => StatusCode::FORBIDDEN,
            Self::Unreviewed => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Creates a review at a path.
type Reviewer = Box<dyn Fn(&'static str, Value) -> BoxFuture<'static, Result<Value, ApiFailure>> + Send + Sync>;

/// Decides on the requests to one node.
pub struct Access {
    reviewer: Reviewer,
    node: String,
    cache: Mutex<Cache>,
    places: Semaphore,
    turns: Semaphore,
}

impl Access {
    pub fn new(api: Arc<dyn NodeApi>, node: &str) -> Self {
        let reviewer: Reviewer = Box::new(move |path, review| {
            let api = api.clone();
            Box::pin(async move { api.request(kubus_proto::request::Method::Post, path.to_owned(), review).await })
        });
        Self::with_reviewer(reviewer, node)
    }

    fn with_reviewer(reviewer: Reviewer, node: &str) -> Self {
        let (places, turns) = (Semaphore::new(REVIEWS_LIMIT), Semaphore::new(REVIEWS_IN_FLIGHT));
        Self { reviewer, node: node.to_owned(), cache: Mutex::default(), places, turns }
    }

    /// Succeeds if the client may use `method` on one of the Node's `subresources`.
    pub async fn check(
        &self,
        credential: &Credential,
        method: &Method,
        subresources: &'static [&'static str],
    ) -> Result<(), Refusal> {
        let verb = match *method {
            Method::GET | Method::HEAD => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            Method::DELETE => "delete",
            _ => "",
        };
        let mut spec = self.subject(credential).await?;
        for subresource in subresources {
            spec["resourceAttributes"] = json!({"verb": verb, "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node});
            let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
            let status = self.review(ACCESS_REVIEWS, review).await?;
            if status["allowed"] == true {
                return Ok(());
            }
            // The certificate is revoked.
            if status["denied"] == true {
                return Err(Refusal::Unauthorized);
            }
        }
        Err(Refusal::Forbidden { user: spec["user"].as_str().unwrap_or_default().to_owned(), verb, subresources })
    }

    /// The client's user, as the spec of a SubjectAccessReview.
    async fn subject(&self, credential: &Credential) -> Result<Value, Refusal> {
        let token = match credential {
            Credential::Certificate(CertifiedUser { name, groups, key_id, .. }) => {
                let groups: Vec<&str> = groups.iter().map(String::as_str).chain(["system:authenticated"]).collect();
                return Ok(json!({"user": name, "groups": groups, "extra": {CERTIFICATE_KEY: [key_id]}}));
            }
            Credential::Token(token) if (1..=TOKEN_BYTES).contains(&token.len()) => token,
            Credential::Token(_) => return Err(Refusal::Unauthorized),
        };
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}});
        let status = self.review(TOKEN_REVIEWS, review).await?;
        if status["authenticated"] != true {
            return Err(Refusal::Unauthorized);
        }
        let fields = status["user"].as_object().into_iter().flatten();
        Ok(fields.map(|(key, value)| (if key == "username" { "user" } else { key }, value.clone())).collect())
    }

    /// The status of a review.
    async fn review(&self, path: &'static str, review: Value) -> Result<Value, Refusal> {
        let key = Key::of(&review);
        let cached = || self.cache().get(key, Instant::now());
        if let Some(status) = cached() {
            return Ok(status);
        }
        let _place = self.places.try_acquire().map_err(|_| Refusal::Unreviewed)?;
        let reviewed = async {
            let _turn = self.turns.acquire().await;
            // A request ahead of this one may have been from the same client.
            if let Some(status) = cached() {
                return Ok(status);
            }
            let status = (self.reviewer)(path, review).await.map(|mut response| response["status"].take());
            if let Ok(status) = &status {
                self.cache().put(key, status, Instant::now());
            }
            if !status.as_ref().is_ok_and(is_grant) {
                tokio::time::sleep(REFUSAL_DELAY).await;
            }
            status
        };
        let late = |_| ApiFailure::Unavailable(format!("no response within {} s", REVIEW_TIMEOUT.as_secs()));
        tokio::time::timeout(REVIEW_TIMEOUT, reviewed).await.map_err(late).flatten().map_err(|error| {
            tracing::warn!(%error, path, "cannot review a request to the kubelet API");
            Refusal::Unreviewed
        })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    /// An API server that knows the token of `ann`, who may get `nodes/proxy`, and that hangs after `reviews`.
    fn access(reviews: usize) -> Access {
        let count = AtomicUsize::new(0);
        let reviewer: Reviewer = Box::new(move |path, review| {
            if count.fetch_add(1, Relaxed) >= reviews {
                return Box::pin(std::future::pending());
            }
            let (spec, wanted) = (&review["spec"], &review["spec"]["resourceAttributes"]);
            let status = match path {
                TOKEN_REVIEWS if spec["token"] == "valid" => {
                    json!({"authenticated": true, "user": {"username": "ann"}})
                }
                TOKEN_REVIEWS => json!({"user": {}}),
                _ if spec["extra"][CERTIFICATE_KEY][0] == "revoked" => json!({"allowed": false, "denied": true}),
                _ => {
                    let asked = [&spec["user"], &wanted["verb"], &wanted["subresource"], &wanted["name"]];
                    json!({"allowed": asked == ["ann", "get", "proxy", "n1"]})
                }
            };
            Box::pin(std::future::ready(Ok(json!({"status": status}))))
        });
        Access::with_reviewer(reviewer, "n1")
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_needs_a_valid_credential_and_one_of_its_subresources() {
        let (access, token) = (access(usize::MAX), |text: &str| Credential::Token(text.to_owned()));
        let certificate = |key: &str| {
            let (name, key_id) = ("ann".to_owned(), key.to_owned());
            Credential::Certificate(CertifiedUser { name, groups: Vec::new(), key_id, not_after_s: 0 })
        };
        let forbidden =
            |verb, all| format!("Forbidden (user=ann, verb={verb}, resource=nodes, subresource(s)=[{all}])\n");
        for (credential, method, subresources, expected) in [
            (token("valid"), Method::GET, &["pods", "proxy"][..], Ok(())),
            (token("valid"), Method::GET, &["metrics"], Err(forbidden("get", "metrics"))),
            (token("valid"), Method::POST, &["pods", "proxy"], Err(forbidden("create", "pods proxy"))),
            (token("other"), Method::GET, &["proxy"], Err("Unauthorized".to_owned())),
            (certificate("valid"), Method::GET, &["proxy"], Ok(())),
            (certificate("revoked"), Method::GET, &["proxy"], Err("Unauthorized".to_owned())),
        ] {
            let result = access.check(&credential, &method, subresources).await;
            assert_eq!(result.map_err(|refusal| refusal.to_string()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_the_api_server_only_recent_grants_count() {
        let (access, token) = (access(2), Credential::Token("valid".to_owned()));
        for _ in 0..2 {
            assert_eq!(access.check(&token, &Method::GET, &["proxy"]).await, Ok(()));
        }
        assert_eq!(access.check(&token, &Method::GET, &["stats"]).await, Err(Refusal::Unreviewed));
        tokio::time::advance(Duration::from_secs(120)).await;
        assert_eq!(access.check(&token, &Method::GET, &["proxy"]).await, Err(Refusal::Unreviewed));
    }
}
