//! `authorizer`: what the sender of a request may do, or a service account.
//! <https://kubernetes.io/docs/reference/using-api/cel/#kubernetes-authorizer-library>

use super::{failed, opaque};
use crate::authorization::{Attributes, Decision, Permissions};
use crate::cel::budget;
use crate::strategy::names::{dns_label, dns_subdomain};
use cel::common::types::{CelBool, CelString};
use cel::{DeclarationError, Env, ExecutionError};
use std::fmt;
use std::sync::Arc;

/// What a check costs: as in Kubernetes an expression can afford two.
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

/// A resource that somebody may do something with.
#[derive(Clone, Debug, PartialEq)]
pub struct Asked {
    subject: Subject,
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

opaque!(
    /// Answers for one user.
    Authorizer(Subject), "kubernetes.authorization.Authorizer"
);
opaque!(
    /// A path that is no resource.
    PathCheck((Subject, String)), "kubernetes.authorization.PathCheck"
);
opaque!(
    /// A group, of which a resource is yet to be named.
    GroupCheck((Subject, String)), "kubernetes.authorization.GroupCheck"
);
opaque!(
    /// A resource.
    ResourceCheck(Asked), "kubernetes.authorization.ResourceCheck"
);
opaque!(
    /// An answer.
    Answer(Decision), "kubernetes.authorization.Decision"
);

pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    for kind in [Authorizer::TYPE, PathCheck::TYPE, GroupCheck::TYPE, ResourceCheck::TYPE, Answer::TYPE] {
        env.add_type(kind)?;
    }
    cel::add_member_overload!(env, fn path: (Authorizer, CelString) -> Result<PathCheck>)?;
    cel::add_member_overload!(env, fn group: (Authorizer, CelString) -> GroupCheck)?;
    cel::add_member_overload!(env, fn service_account: (Authorizer, CelString, CelString) -> Result<Authorizer>)?;
    cel::add_member_overload!(env, fn resource: (GroupCheck, CelString) -> Result<ResourceCheck>)?;
    cel::add_member_overload!(env, fn subresource: (ResourceCheck, CelString) -> ResourceCheck)?;
    cel::add_member_overload!(env, fn namespace: (ResourceCheck, CelString) -> ResourceCheck)?;
    cel::add_member_overload!(env, fn name: (ResourceCheck, CelString) -> ResourceCheck)?;
    cel::add_member_overload!(env, fn check: (ResourceCheck, CelString) -> Result<Answer>)?;
    cel::add_member_overload!(env, fn check_path: (PathCheck, CelString) -> Result<Answer>, name = "check")?;
    cel::add_member_overload!(env, fn allowed: (Answer) -> CelBool)?;
    cel::add_member_overload!(env, fn reason: (Answer) -> CelString)?;
    cel::add_member_overload!(env, fn errored: (Answer) -> CelBool)?;
    cel::add_member_overload!(env, fn error: (Answer) -> CelString)
}

impl Authorizer {
    /// An authorizer that decides by these permissions.
    pub fn of(permissions: Arc<dyn Permissions>) -> Self {
        Self(Subject(permissions))
    }

    /// A resource that is yet to be asked about. The verb does not count.
    pub fn about(&self, wanted: &Attributes<'_>) -> ResourceCheck {
        ResourceCheck(Asked {
            subject: self.0.clone(),
            group: wanted.group.to_owned(),
            resource: wanted.resource.to_owned(),
            subresource: wanted.subresource.to_owned(),
            namespace: wanted.namespace.to_owned(),
            name: wanted.name.to_owned(),
        })
    }
}

/// Text that must not be empty.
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
    ResourceCheck(Asked { subresource: subresource.inner().to_owned(), ..check.0.clone() })
}

fn namespace(check: &ResourceCheck, namespace: &CelString<'_>) -> ResourceCheck {
    ResourceCheck(Asked { namespace: namespace.inner().to_owned(), ..check.0.clone() })
}

fn name(check: &ResourceCheck, name: &CelString<'_>) -> ResourceCheck {
    ResourceCheck(Asked { name: name.inner().to_owned(), ..check.0.clone() })
}

fn check(check: &ResourceCheck, verb: &CelString<'_>) -> Result<Answer, ExecutionError> {
    budget::charge(CHECK_UNITS)?;
    let Asked { subject, group, resource, subresource, namespace, name } = &check.0;
    let verb = verb.inner();
    let wanted = Attributes { verb, group, resource, subresource, namespace, name, ..Attributes::default() };
    Ok(Answer(subject.0.check(&wanted)))
}

fn check_path(check: &PathCheck, verb: &CelString<'_>) -> Result<Answer, ExecutionError> {
    budget::charge(CHECK_UNITS)?;
    let (subject, path) = &check.0;
    Ok(Answer(subject.0.check_path(verb.inner(), path)))
}

fn allowed(answer: &Answer) -> CelBool {
    CelBool::from(answer.0.allowed)
}

fn reason(answer: &Answer) -> CelString<'static> {
    CelString::from(answer.0.reason.clone())
}

/// Decisions are made on what is at hand, which cannot fail.
fn errored(_: &Answer) -> CelBool {
    CelBool::from(false)
}

fn error(_: &Answer) -> CelString<'static> {
    CelString::from("")
}
