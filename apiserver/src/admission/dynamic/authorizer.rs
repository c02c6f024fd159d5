//! The CEL variables `authorizer` and `authorizer.requestResource`.

use super::Write;
use super::matching::Version;
use crate::authenticate::{Caller, service_accounts};
use crate::authorize::components::Role;
use crate::authorize::{Access, decide, decide_path};
use kubus_proto::user::UserInfo;
use kubus_storage::state::State;
use kubus_validation::authorization::{Attributes, Decision, Permissions};
use kubus_validation::cel::{Authorizer, ResourceCheck, Scope};
use std::sync::Arc;

/// Both variables, for the user who sent a request.
pub(super) struct AuthorizerVariables {
    authorizer: Authorizer,
    request_resource: ResourceCheck,
}

impl AuthorizerVariables {
    /// Decides by the roles and bindings in `state`.
    pub(super) fn of(write: &Write<'_>, version: &Version<'_>, state: &State) -> Self {
        let path = write.path;
        let authorizer = Authorizer::of(permissions(write.caller, write.access, state));
        let request_resource = authorizer.about(&Attributes {
            group: version.group,
            resource: path.row.plural,
            subresource: &path.subresource,
            namespace: &path.namespace,
            name: write.name,
            ..Attributes::default()
        });
        Self { authorizer, request_resource }
    }

    /// Makes the variables visible to expressions.
    pub(super) fn add_to(&self, scope: &mut Scope<'_>) {
        scope.set("authorizer", Box::new(self.authorizer.clone()));
        scope.set("authorizer.requestResource", Box::new(self.request_resource.clone()));
    }
}

/// The permissions that `caller` has in `state`.
pub(crate) fn permissions(caller: &Caller, access: &Arc<Access>, state: &State) -> Arc<dyn Permissions> {
    Arc::new(Subject {
        component: caller.part,
        user: caller.user.clone(),
        access: access.clone(),
        state: state.clone(),
    })
}

struct Subject {
    component: Option<Role>,
    user: UserInfo,
    access: Arc<Access>,
    state: State,
}

impl Permissions for Subject {
    fn user(&self) -> &UserInfo {
        &self.user
    }

    fn check(&self, attributes: &Attributes<'_>) -> Decision {
        self.access.with_context(&self.state, |context| decide(self.component, &self.user, attributes, context))
    }

    fn check_path(&self, verb: &str, path: &str) -> Decision {
        self.access.with_context(&self.state, |context| decide_path(self.component, &self.user, verb, path, context))
    }

    fn of_service_account(&self, namespace: &str, name: &str) -> Arc<dyn Permissions> {
        let (name, groups) = (service_accounts::subject(namespace, name), service_accounts::groups(namespace));
        let user = UserInfo { name, groups, ..UserInfo::default() };
        Arc::new(Self { component: None, user, access: self.access.clone(), state: self.state.clone() })
    }
}
