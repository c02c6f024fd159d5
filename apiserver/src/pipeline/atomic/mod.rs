//! Atomic apply: many writes in one Raft commit, or none.
//!
//! Each write runs through its ordinary handler against a staging store, so it is authorized, admitted and charged to
//! quota as if the earlier ones had committed. The staged changes are then proposed as one transaction, which fails if
//! any of the objects has changed meanwhile; staging then starts over.

mod item;
mod plan;
mod results;
mod staging;

pub(super) use item::Item;
pub(super) use plan::rank;
pub(crate) use staging::FIRST_STAGED_REVISION;

use super::call::{PathCall, decode, duplicate_warnings};
use super::options::Query;
use super::{Api, RETRY_AFTER_SECONDS, response, store_error};
use crate::authenticate::UNAUTHENTICATED;
use item::Target;
use kubus_proto::atomic::{Committed, Effect, WriteResult};
use kubus_proto::kinds::resource_quota;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, Reason};
use kubus_storage::state::{Action, Key, Op, Outcome, RequestId, State, Transaction};
use kubus_validation::strategy::FieldValidation;
use results::Span;
use staging::Staging;
use std::sync::Arc;

/// How often a set is staged if it conflicts. From the second attempt on it holds the write locks of its objects.
pub(super) const ATTEMPTS: usize = 8;

/// A set that has passed every check on the staging store.
struct Staged {
    /// The pipeline in front of the staging store.
    api: Api,
    /// The revision of the staging store before the first write.
    start: u64,
    targets: Vec<Target>,
    ops: Vec<Op>,
    warnings: Vec<String>,
}

/// The result of each write, and the warnings.
type Applied = (Vec<WriteResult>, Vec<String>);

impl Api {
    /// Serves an atomic apply. An authenticated user needs no permission beyond those of its writes.
    pub(super) async fn atomic_apply(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        if call.method != Method::Post {
            return Err(ApiError::not_allowed());
        }
        // The writes are authorized only after the whole body is decoded, and each is audited.
        if call.caller.in_group(UNAUTHENTICATED) {
            self.authorize(|state| call.authorize(state)).await?;
        }
        plan::check_size(call.body.len())?;
        let query = Query::parse(&call.query);
        let dry_run = query.dry_run("PatchOptions")?;
        let mut warnings = duplicate_warnings(&call.duplicates);
        match query.field_validation()? {
            FieldValidation::Strict if !warnings.is_empty() => {
                return Err(plan::bad_request(format!("strict decoding error: {}", warnings.join(", "))));
            }
            FieldValidation::Ignore => warnings.clear(),
            _ => {}
        }

        // The staging store cannot confirm an error or a no-op on a newer state, so it starts from the latest.
        self.store.barrier().await.map_err(store_error)?;
        let writes = plan::writes(decode(&call.body)?, &query, &self.current())?;
        let order = plan::order(&writes);
        let items = order.iter().map(|index| Item::new(self, call, *index, &writes[*index]));
        let mut items = items.collect::<Result<Vec<_>, _>>()?;

        let id = RequestId { request: call.id, part: 0 };
        let applied = if dry_run { self.dry_run_set(&mut items).await } else { self.commit_set(id, &mut items).await };
        for (item, index) in items.into_iter().zip(order) {
            item.audit(&match &applied {
                Ok((results, _)) if results[index].effect == Effect::Created => {
                    response::value(201, &results[index].object)?
                }
                Ok((results, _)) => response::value(200, &results[index].object)?,
                Err(error) => response::error(error),
            });
        }
        let (results, write_warnings) = applied?;
        warnings.extend(write_warnings.into_iter().chain(self.quota_warning()));
        Ok(ApiResponse { warnings, ..response::value(200, &Committed { results })? })
    }

    /// Commits the set exactly once across all retries of the request `id`.
    async fn commit_set(&self, id: RequestId, items: &mut [Item]) -> Result<Applied, ApiError> {
        let mut guards = Vec::new();
        for _ in 0..ATTEMPTS {
            let base = self.current();
            if let Some(changes) = base.committed_changes(&id) {
                return self.replay(items, &Span::of(&base, &changes)).await;
            }
            let Staged { targets, ops, warnings, .. } = self.stage(items, base.clone(), false).await?;
            if ops.iter().all(|op| op.action == Action::Check) {
                return Ok((self.results(&targets, &Span::of(&base, &[])).await?, warnings));
            }
            let keys = lock_order(&ops);
            let outcomes = self.propose(vec![Transaction { id, ops }]).await?;
            if !matches!(outcomes.first(), Some(Outcome::Failed { .. }) | None) {
                let state = self.current();
                let changes = state.committed_changes(&id).unwrap_or_default();
                return Ok((self.results(&targets, &Span::of(&state, &changes)).await?, warnings));
            }
            // Otherwise frequent status updates of its objects could starve a large set. The first attempt takes no
            // locks, because a webhook may write the object itself.
            guards.clear();
            for key in &keys {
                guards.push(self.write_locks.lock(key).await?);
            }
        }
        let message = "nothing was applied because of too many conflicting writes to the objects; please try again";
        Err(ApiError {
            retry_after_seconds: Some(RETRY_AFTER_SECONDS),
            ..ApiError::new(Reason::TooManyRequests, message)
        })
    }

    async fn dry_run_set(&self, items: &mut [Item]) -> Result<Applied, ApiError> {
        let base = self.current();
        let Staged { api, start, mut targets, warnings, .. } = self.stage(items, base.clone(), true).await?;
        let state = api.current();
        let mut results = api.results(&targets, &Span { state: &state, revisions: start..state.revision() }).await?;
        // Staged revisions do not exist in the cluster.
        targets.sort_by_key(|target| target.index);
        for (result, target) in results.iter_mut().zip(&targets) {
            let Some(metadata) = result.object.get_mut("metadata").and_then(|m| m.as_object_mut()) else { continue };
            match base.get(&target.key) {
                Some(stored) => metadata.insert("resourceVersion".to_owned(), stored.revision.to_string().into()),
                None => metadata.remove("resourceVersion"),
            };
        }
        Ok((results, warnings))
    }

    /// A pipeline in front of a staging store that forks `base`.
    pub(super) fn fork(&self, base: Arc<State>) -> (Self, Arc<Staging>) {
        let staging = Arc::new(Staging::new(base, self.store.clone()));
        let api = Self {
            store: staging.clone(),
            access: Arc::new(self.access.fork()),
            write_locks: Arc::default(),
            fencing_token: None,
            ..self.clone()
        };
        (api, staging)
    }

    /// Runs every write against a fork of `base`. The first failure fails the set.
    async fn stage(&self, items: &mut [Item], base: Arc<State>, dry_run: bool) -> Result<Staged, ApiError> {
        let (api, staging) = self.fork(base);
        let start = api.current().revision();
        let (mut targets, mut warnings, mut bytes) = (Vec::new(), Vec::new(), 0);
        for item in items {
            let mut target = item.parse(&api).map_err(|error| item.blame(error))?;
            target.call.is_staged_dry_run = dry_run;
            let response = api.serve_call(&target.call).await.map_err(|error| item.blame(error))?;
            warnings.extend(response.warnings);
            bytes += api.current().get(&target.key).map_or(0, |object| object.bytes.len());
            plan::check_size(bytes)?;
            targets.push(target);
            // Staging never waits unless it calls a webhook, and a large set must not hold up other requests.
            tokio::task::yield_now().await;
        }
        let ops = staging.transaction(targets.iter().map(|target| target.key.clone()));
        Ok(Staged { api, start, targets, ops, warnings })
    }

    /// Responds to the retry of a set that has committed. The request id proves nothing, so each write is authorized.
    async fn replay(&self, items: &mut [Item], span: &Span<'_>) -> Result<Applied, ApiError> {
        let mut targets = Vec::new();
        for item in items {
            let target = item.parse(self)?;
            target.call.authorize(span.state)?;
            targets.push(target);
        }
        Ok((self.results(&targets, span).await?, Vec::new()))
    }

    /// The results in the order of the request.
    async fn results(&self, targets: &[Target], span: &Span<'_>) -> Result<Vec<WriteResult>, ApiError> {
        let mut results = Vec::new();
        for target in targets {
            results.push((target.index, self.write_result(target, span).await?));
        }
        results.sort_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }
}

/// The keys of `ops` in the order in which every writer takes its locks: a quota's last.
pub(super) fn lock_order(ops: &[Op]) -> Vec<Key> {
    let quotas = resource_quota::ROW.resource_key();
    let mut keys: Vec<Key> = ops.iter().map(|op| op.key.clone()).collect();
    keys.sort_by_cached_key(|key| (key.resource == quotas, key.clone()));
    // An object that is replaced has two operations, and its lock is not reentrant.
    keys.dedup();
    keys
}
