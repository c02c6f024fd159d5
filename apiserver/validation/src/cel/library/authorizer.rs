//! The `authorizer` library: checks the permissions of the requesting user or a service account.
//! <https://kubernetes.io/docs/reference/using-api/cel/#kubernetes-authorizer-library>

use super::{failed, opaque};
use crate::authorization::{Attributes, Decision, Permissions};
use crate::cel::budget;
use crate::strategy::names::{dns_label, dns_subdomain};
use cel::common::types::{CelBool, CelString};
use cel::{DeclarationError, Env, ExecutionError};
use std::fmt;
use std::sync::Arc;

/// The cost of a check. As in Kubernetes, an expression can afford two.
const CHECK_UNITS: u64 = 350_000;

/// The user that a check is about.
#[derive(Clone)]
pub struct Subject(Arc<dyn Permissions>);

impl PartialEq for Subject {
    fn eq(&self, other: &Self) -> bool {
        self.0.user() == other.0.user()
    }
}

impl fmt::Debug for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Subject").field(&self.0.user().name).finish()
    }
}

/// The user and resource of an authorization check.
#[derive(Clone, Debug, PartialEq)]
pub struct ResourceRequest {
    subject: Subject,
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

opaque!(
    /// The authorizer of one user.
    Authorizer(Subject),
    "kubernetes.authorization.Authorizer"
);
opaque!(
    /// A check of a non-resource URL.
    PathCheck((Subject, String)),
    "kubernetes.authorization.PathCheck"
);
opaque!(
    /// A check with an API group but no resource yet.
    GroupCheck((Subject, String)),
    "kubernetes.authorization.GroupCheck"
);
opaque!(
    /// A check of a resource.
    ResourceCheck(ResourceRequest),
    "kubernetes.authorization.ResourceCheck"
);
opaque!(
    /// The result of a check.
    CheckDecision(Decision),
    "kubernetes.authorization.Decision"
);

pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    for kind in [Authorizer::TYPE, PathCheck::TYPE, GroupCheck::TYPE, ResourceCheck::TYPE, CheckDecision::TYPE] {
        env.add_type(kind)?;
    }
    cel::add_member_overload!(env, fn path: (Authorizer, CelString) -> Result<PathCheck>)?;
    cel::add_member_overload!(env, fn group: (Authorizer, CelString) -> GroupCheck)?;
    cel::add_member_overload!(env, fn service_account: (Authorizer, CelString, CelString) -> Result<Authorizer>)?;
    cel::add_member_overload!(env, fn resource: (GroupCheck, CelString) -> Result<ResourceCheck>)?;
    cel::add_member_overload!(env, fn subresource: (ResourceCheck, CelString) -> ResourceCheck)?;
    cel::add_member_overload!(env, fn namespace: (ResourceCheck, CelString) -> ResourceCheck)?;
    cel::add_member_overload!(env, fn name: (ResourceCheck, CelString) -> ResourceCheck)?;
    cel::add_member_overload!(env, fn check: (ResourceCheck, CelString) -> Result<CheckDecision>)?;
    cel::add_member_overload!(env, fn check_path: (PathCheck, CelString) -> Result<CheckDecision>, name = "check")?;
    cel::add_member_overload!(env, fn allowed: (CheckDecision) -> CelBool)?;
    cel::add_member_overload!(env, fn reason: (CheckDecision) -> CelString)?;
    cel::add_member_overload!(env, fn errored: (CheckDecision) -> CelBool)?;
    cel::add_member_overload!(env, fn error: (CheckDecision) -> CelString)
}

impl Authorizer {
    /// An authorizer that decides by these permissions.
    pub fn of(permissions: Arc<dyn Permissions>) -> Self {
        Self(Subject(permissions))
    }

    /// Starts a check of the resource in `wanted`. Its verb is ignored.
    pub fn about(&self, wanted: &Attributes<'_>) -> ResourceCheck {
        ResourceCheck(ResourceRequest {
            subject: self.0.clone(),
            group: wanted.group.to_owned(),
            resource: wanted.resource.to_owned(),
            subresource: wanted.subresource.to_owned(),
            namespace: wanted.namespace.to_owned(),
            name: wanted.name.to_owned(),
        })
    }
}

/// Requires a non-blank string argument.
fn filled(what: &str, text: &CelString<'_>) -> Result<String, ExecutionError> {
    if text.inner().trim().is_empty() {
        return Err(failed(what, format!("{what} must not be empty")));
    }
    Ok(text.inner().to_owned())
}

fn path(authorizer: &Authorizer, path: &CelString<'_>) -> Result<PathCheck, ExecutionError> {
    Ok(PathCheck((authorizer.0.clone(), filled("path", path)?)))
}

fn group(authorizer: &Authorizer, group: &CelString<'_>) -> GroupCheck {
    GroupCheck((authorizer.0.clone(), group.inner().to_owned()))
}

fn service_account(
    authorizer: &Authorizer,
    namespace: &CelString<'_>,
    name: &CelString<'_>,
) -> Result<Authorizer, ExecutionError> {
    let (namespace, name) = (namespace.inner(), name.inner());
    for (what, problems) in [("name", dns_subdomain(name)), ("namespace", dns_label(namespace))] {
        if !problems.is_empty() {
            return Err(failed("serviceAccount", format!("Invalid service account {what}")));
        }
    }
    Ok(Authorizer::of(authorizer.0.0.of_service_account(namespace, name)))
}

fn resource(check: &GroupCheck, resource: &CelString<'_>) -> Result<ResourceCheck, ExecutionError> {
    let (subject, group) = &check.0;
    let resource = filled("resource", resource)?;
    Ok(Authorizer(subject.clone()).about(&Attributes { group, resource: &resource, ..Attributes::default() }))
}

fn subresource(check: &ResourceCheck, subresource: &CelString<'_>) -> ResourceCheck {
    ResourceCheck(ResourceRequest { subresource: subresource.inner().to_owned(), ..check.0.clone() })
}

fn namespace(check: &ResourceCheck, namespace: &CelString<'_>) -> ResourceCheck {
    ResourceCheck(ResourceRequest { namespace: namespace.inner().to_owned(), ..check.0.clone() })
}

fn name(check: &ResourceCheck, name: &CelString<'_>) -> ResourceCheck {
    ResourceCheck(ResourceRequest { name: name.inner().to_owned(), ..check.0.clone() })
}

fn check(check: &ResourceCheck, verb: &CelString<'_>) -> Result<CheckDecision, ExecutionError> {
    budget::charge(CHECK_UNITS)?;
    let ResourceRequest { subject, group, resource, subresource, namespace, name } = &check.0;
    let verb = verb.inner();
    let wanted = Attributes { verb, group, resource, subresource, namespace, name, ..Attributes::default() };
    Ok(CheckDecision(subject.0.check(&wanted)))
}

fn check_path(check: &PathCheck, verb: &CelString<'_>) -> Result<CheckDecision, ExecutionError> {
    budget::charge(CHECK_UNITS)?;
    let (subject, path) = &check.0;
    Ok(CheckDecision(subject.0.check_path(verb.inner(), path)))
}

fn allowed(decision: &CheckDecision) -> CelBool {
    CelBool::from(decision.0.allowed)
}

fn reason(decision: &CheckDecision) -> CelString<'static> {
    CelString::from(decision.0.reason.clone())
}

/// Decisions are made from local state and cannot fail.
fn errored(_: &CheckDecision) -> CelBool {
    CelBool::from(false)
}

fn error(_: &CheckDecision) -> CelString<'static> {
    CelString::from("")
}
