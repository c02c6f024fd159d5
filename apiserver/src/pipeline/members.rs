//! Raft membership changes, and the ConfigMap with the control planes' addresses.

use super::{Api, response, store_error};
use crate::bootstrap::records;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::join::{CONTROL_PLANES, MEMBERS_PATH, NEXT_ID};
use kubus_proto::request::Method;
use kubus_proto::server_status::{Health, Member};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use kubus_storage::state::{Key, State};
use kubus_storage::store::MemberChange;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// How often a ConfigMap update is attempted if it conflicts.
pub(super) const ATTEMPTS: u32 = 8;
/// How long a member list waits for the leader.
const LIST_BARRIER: std::time::Duration = std::time::Duration::from_millis(300);
/// The identity of the API server's own requests.
const IDENTITY: &str = "admin";
/// The ConfigMap's key for the id of the request that took the last control plane id.
const LAST_JOIN: &str = "last-join";

impl Api {
    /// `GET` lists the members. `PUT` adds one and `DELETE` removes it. `POST` takes one out of Raft for a repair, and keeps its
    /// address and credentials.
    pub(super) async fn change_member(&self, method: Method, path: &str) -> Result<ApiResponse, ApiError> {
        if method == Method::Get && path == MEMBERS_PATH {
            // So that a follower shows the latest membership. Without a quorum it shows what it knows.
            _ = tokio::time::timeout(LIST_BARRIER, self.store.barrier()).await;
            return response::value(200, &self.store.members().await);
        }
        let id = path.strip_prefix(MEMBERS_PATH).and_then(|id| id.strip_prefix('/')?.parse::<u64>().ok());
        let id = id.ok_or_else(|| {
            ApiError::new(Reason::BadRequest, format!("{path}: expected a numeric member ID, as in {MEMBERS_PATH}/4"))
        })?;
        let change = match method {
            Method::Put => MemberChange::Add(id),
            Method::Delete | Method::Post => {
                let members = self.store.members().await;
                // A join that failed halfway leaves only an address.
                let is_known = members.iter().any(|member| member.id == id)
                    || self.control_planes().await.is_ok_and(|all| all.contains_key(&id));
                if !is_known {
                    return Err(ApiError::new(
                        Reason::NotFound,
                        format!("there is no member {id}; see: kubus member list"),
                    ));
                }
                check_quorum_without(id, &members)?;
                MemberChange::Remove(id)
            }
            Method::Get | Method::Patch => return Err(ApiError::not_allowed()),
        };
        self.store.change_members(change).await.map_err(store_error)?;
        if method == Method::Delete {
            self.change_control_planes(|data| _ = data.remove(&id.to_string())).await?;
        }
        response::value(200, &self.store.status())
    }

    /// Records the address of a control plane that joins with this request, and returns its id.
    pub(super) async fn add_control_plane(&self, address: IpAddr, request: uuid::Uuid) -> Result<u64, ApiError> {
        let mut id = 0;
        let members: Vec<u64> = self.store.members().await.iter().map(|member| member.id).collect();
        self.change_control_planes(|data| {
            id = assign_id(data, address, request);
            remove_failed_joins(data, address, id, &members);
        })
        .await?;
        Ok(id)
    }

    /// Addresses of all control planes by their ids.
    pub(super) async fn control_planes(&self) -> Result<BTreeMap<u64, IpAddr>, ApiError> {
        let (_, data) = self.control_plane_list().await?;
        Ok(data.iter().filter_map(|(id, address)| Some((id.parse().ok()?, address.parse().ok()?))).collect())
    }

    /// Sends a request through this pipeline as the administrator.
    pub(super) fn self_request(&self, request: ApiRequest) -> BoxFuture<'_, ApiResponse> {
        self.handle(IDENTITY, request).boxed()
    }

    async fn control_plane_list(&self) -> Result<(Value, BTreeMap<String, String>), ApiError> {
        let response = self.self_request(ApiRequest::new(Method::Get, list_path())).await;
        if response.code == 404 {
            let text =
                "no other host can join a single-host cluster; create a multi-host cluster with: kubus up --address IP";
            return Err(ApiError::new(Reason::BadRequest, text));
        }
        let list: Value = read(&response)?;
        let data = serde_json::from_value(list["data"].clone()).unwrap_or_default();
        Ok((list, data))
    }

    async fn change_control_planes(
        &self,
        mut change: impl FnMut(&mut BTreeMap<String, String>),
    ) -> Result<(), ApiError> {
        for _ in 0..ATTEMPTS {
            let (mut list, mut data) = match self.control_plane_list().await {
                // A single-host cluster has no such list.
                Err(error) if error.reason == Reason::BadRequest => return Ok(()),
                found => found?,
            };
            change(&mut data);
            list["data"] = json!(data);
            let body = codec::encode(&list).map_err(|error| super::internal("a list cannot be encoded", &error))?;
            let request = ApiRequest { body: body.into(), ..ApiRequest::new(Method::Put, list_path()) };
            let response = self.self_request(request).await;
            if response.code != 409 {
                return read(&response).map(drop);
            }
        }
        Err(ApiError::new(
            Reason::Conflict,
            "too many conflicting writes to the list of control planes; please try again",
        ))
    }
}

/// Refuses a removal after which the healthy voters would be no majority.
fn check_quorum_without(id: u64, members: &[Member]) -> Result<(), ApiError> {
    let remaining = members.iter().filter(|member| member.is_voter && member.id != id);
    let (healthy, failed): (Vec<_>, Vec<_>) = remaining.partition(|member| member.health == Health::Healthy);
    let reason = match failed.first() {
        _ if healthy.len() > failed.len() => return Ok(()),
        Some(Member { id: first, health: Health::Unreachable, lag: Some(_), .. }) => {
            format!("removing member {id} would lose quorum: member {first} is Lagging; fix or remove that one first")
        }
        Some(first) => format!(
            "removing member {id} would lose quorum: member {} is {:?}; fix or remove that one first",
            first.id, first.health
        ),
        None => "the last apiserver cannot be removed".to_owned(),
    };
    Err(ApiError::new(Reason::Conflict, reason))
}

/// The ids in the list of control planes.
pub(super) fn listed(state: &State) -> Vec<u64> {
    let key = Key::new(kubus_proto::kinds::config_map::ROW.resource_key(), "kube-system", CONTROL_PLANES);
    let list = records::last_version(state, &key);
    let list: Value = list.and_then(|list| codec::decode(&list.bytes).ok()).unwrap_or_default();
    list["data"].as_object().into_iter().flatten().filter_map(|(id, _)| id.parse().ok()).collect()
}

fn list_path() -> String {
    format!("/api/v1/namespaces/kube-system/configmaps/{CONTROL_PLANES}")
}

/// Records `address` under an id that was never used before. A retry of the last request gets the same id.
fn assign_id(data: &mut BTreeMap<String, String>, address: IpAddr, request: uuid::Uuid) -> u64 {
    let next: u64 = data.get(NEXT_ID).and_then(|next| next.parse().ok()).unwrap_or(0);
    let (last, address) = (next.saturating_sub(1), address.to_string());
    let is_retry = data.insert(LAST_JOIN.to_owned(), request.to_string()) == Some(request.to_string());
    if is_retry && data.get(&last.to_string()) == Some(&address) {
        return last;
    }
    data.insert(next.to_string(), address);
    data.insert(NEXT_ID.to_owned(), (next + 1).to_string());
    next
}

/// Removes the ids that a host took before `id` without becoming a member. Each would count as one more control plane.
fn remove_failed_joins(data: &mut BTreeMap<String, String>, address: IpAddr, id: u64, members: &[u64]) {
    let is_unused = |key: &str| key.parse().is_ok_and(|earlier: u64| earlier < id && !members.contains(&earlier));
    data.retain(|key, listed| listed.parse() != Ok(address) || !is_unused(key));
}

pub(super) fn read(response: &ApiResponse) -> Result<Value, ApiError> {
    let value =
        codec::decode(&response.body).map_err(|error| super::internal("a response cannot be decoded", &error))?;
    if response.code >= 300 { Err(ApiError::from_status(&value)) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_does_not_count_on_a_lagging_member() {
        let member = |id, health| Member { id, is_voter: true, is_leader: false, health, lag: Some(id) };
        let members = [member(1, Health::Healthy), member(2, Health::Healthy), member(3, Health::Unreachable)];
        assert!(check_quorum_without(2, &members).is_err_and(|error| error.to_string().contains("3 is Lagging")));
        assert!(check_quorum_without(3, &members).is_ok());
    }

    #[test]
    fn retried_join_takes_no_second_id() {
        let mut data = BTreeMap::from([(NEXT_ID.to_owned(), "2".to_owned())]);
        let ids = [(7, 1), (7, 1), (8, 1), (8, 2)]
            .map(|(host, request)| assign_id(&mut data, [192, 0, 2, host].into(), uuid::Uuid::from_u128(request)));
        assert_eq!(ids, [2, 2, 3, 4]);
    }

    #[test]
    fn join_replaces_only_the_failed_joins_of_its_host() {
        let mut data = BTreeMap::from([(NEXT_ID.to_owned(), "1".to_owned())]);
        for (request, host) in (1..).zip([7, 7, 8, 7, 7]) {
            assign_id(&mut data, [192, 0, 2, host].into(), uuid::Uuid::from_u128(request));
        }
        remove_failed_joins(&mut data, [192, 0, 2, 7].into(), 5, &[1]);
        let ids: Vec<u64> = data.keys().filter_map(|key| key.parse().ok()).collect();
        assert_eq!(ids, [1, 3, 5]);
    }
}
