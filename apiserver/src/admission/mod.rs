//! Admission control: the ordered table of plugins in `plugins`, and the `chain` that runs it on every write.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/>

mod chain;
pub mod dynamic;
pub(crate) mod guard;
pub(crate) mod plugin;
pub(crate) mod plugins;
mod request;

pub(crate) use chain::{
    commit, has_commit_hook, has_delete_hook, has_dynamic_plugin, mutate, review_delete, review_subresource, validate,
};
pub(crate) use plugins::own_kinds::prepare_create;
pub(crate) use plugins::resource_quota::lock as quota_lock;
pub(crate) use request::Request;
