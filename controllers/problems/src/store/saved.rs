//! The problems and the receivers' status as the store has them. Only differences are written, so an idle cluster writes
//! nothing.

use super::{Store, Transition};
use kubus_api::problems::*;
use kubus_client::BusError;
use std::collections::{BTreeMap, BTreeSet};

/// The most unchanged problems that one step writes, so that a long history delays no notification.
const REWRITES_LIMIT: usize = 50;

pub type Statuses = BTreeMap<String, ReceiverStatus>;

pub struct Saved {
    /// What readers and the next leader get.
    pub problems: Vec<Problem>,
    pub statuses: Statuses,
    /// What has been written since the caller last took these, to record them as Events.
    pub transitions: Vec<Transition>,
    /// The IDs whose objects may differ from `problems`: deleted by a user, or after a failed write.
    stale_problems: BTreeSet<String>,
    /// Likewise for `statuses`.
    stale_statuses: BTreeSet<String>,
}

impl Saved {
    pub async fn load(store: &impl Store) -> Result<Self, BusError> {
        let problems = store.list::<ProblemSpec>().await?;
        let receivers = store.list::<ProblemReceiverSpec>().await?;
        Ok(Self {
            problems: problems.into_iter().filter_map(Problem::from_object).collect(),
            statuses: receivers.into_iter().map(|receiver| (receiver.name().to_owned(), receiver.status)).collect(),
            transitions: Vec::new(),
            stale_problems: BTreeSet::new(),
            stale_statuses: BTreeSet::new(),
        })
    }

    /// Has a deleted object written again, if it is still wanted. Deleting a problem must not hide it.
    pub fn note_deleted(&mut self, name: &str) {
        if self.problems.iter().any(|problem| problem.id == name) {
            self.stale_problems.insert(name.to_owned());
        }
        if self.statuses.contains_key(name) {
            self.stale_statuses.insert(name.to_owned());
        }
    }

    /// Whether [`Self::save`] has nothing to do.
    pub fn has(&self, problems: &[Problem], statuses: &Statuses) -> bool {
        let is_settled = self.stale_problems.is_empty() && self.stale_statuses.is_empty();
        is_settled && self.problems == problems && self.statuses == *statuses
    }

    /// After a success, a reader of the store gets `problems` and `statuses`.
    pub async fn save(
        &mut self,
        store: &impl Store,
        problems: Vec<Problem>,
        statuses: &Statuses,
    ) -> Result<(), BusError> {
        let result = self.save_problems(store, &problems).await;
        result.and(self.save_statuses(store, statuses).await)?;
        self.problems = problems;
        self.statuses.clone_from(statuses);
        Ok(())
    }

    async fn save_problems(&mut self, store: &impl Store, problems: &[Problem]) -> Result<(), BusError> {
        let mut result = Ok(());
        let mut refused_roots = BTreeSet::new();
        for (id, problem) in plan(&self.problems, &self.stale_problems, problems) {
            // The store must never have two open problems of one object.
            if problem.is_some_and(|problem| refused_roots.contains(&problem.object)) {
                continue;
            }
            // A write that fails may still have been committed.
            self.stale_problems.insert(id.clone());
            let written = match problem {
                Some(problem) => store.put(problem.to_object()).await,
                None => store.delete::<ProblemSpec>(id.clone()).await.map(|()| String::new()),
            };
            match written {
                // The refusal of one problem must not hold up the others.
                Err(error @ BusError::Api(_)) => {
                    refused_roots.extend(problem.map(|problem| &problem.object));
                    result = Err(error);
                }
                Err(error) => return Err(error),
                Ok(uid) => {
                    let before = self.problems.iter().find(|other| other.id == id);
                    self.transitions.extend(problem.and_then(|after| Transition::between(before, after, uid)));
                    self.stale_problems.remove(&id);
                    self.problems.retain(|other| other.id != id);
                    self.problems.extend(problem.cloned());
                }
            }
        }
        result
    }

    async fn save_statuses(&mut self, store: &impl Store, statuses: &Statuses) -> Result<(), BusError> {
        let names = self.statuses.keys().chain(statuses.keys());
        self.stale_statuses.extend(names.filter(|name| self.statuses.get(*name) != statuses.get(*name)).cloned());
        self.statuses.clone_from(statuses);
        while let Some(name) = self.stale_statuses.first() {
            let receiver = ProblemReceiver::new("", name, ProblemReceiverSpec {});
            match statuses.get(name).cloned() {
                Some(status) => _ = store.put(ProblemReceiver { status, ..receiver }).await?,
                None => store.delete::<ProblemReceiverSpec>(name.clone()).await?,
            }
            self.stale_statuses.pop_first();
        }
        Ok(())
    }
}

/// The objects to write by ID, with `None` for a deletion. Open problems come last.
fn plan<'a>(saved: &[Problem], stale: &BTreeSet<String>, wanted: &'a [Problem]) -> Vec<(String, Option<&'a Problem>)> {
    let saved: BTreeMap<&String, &Problem> = saved.iter().map(|problem| (&problem.id, problem)).collect();
    let wanted: BTreeMap<&String, &Problem> = wanted.iter().map(|problem| (&problem.id, problem)).collect();
    let changed = saved.keys().chain(wanted.keys()).copied().filter(|id| saved.get(id) != wanted.get(id));
    let ids: BTreeSet<&String> = changed.chain(stale.iter().take(REWRITES_LIMIT)).collect();
    let mut writes: Vec<_> = ids.into_iter().map(|id| (id.clone(), wanted.get(id).copied())).collect();
    writes.sort_by_key(|(_, problem)| problem.map(Problem::is_open));
    writes
}
