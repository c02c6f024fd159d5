//! A parsed request: its verb, resource and parameters, and its authorization.

use super::options::Query;
use super::patch::{PatchType, patch_type};
use super::response::{Accept, ItemTypes};
use crate::admission::Request;
use crate::admission::dynamic::Operation;
use crate::aggregation;
use crate::audit::policy::Target;
use crate::authenticate::Caller;
use crate::authorize::components::Role;
use crate::authorize::{self, Access, Attributes, verb_of};
use crate::crd::registry;
use crate::webhook::cache::ResponseCache;
use bytes::Bytes;
use kubus_proto::binding::BINDINGS_PATH;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::selector::FieldSelector;
use kubus_proto::{ApiError, ApiRequest, KindRow, Reason, Verb, codec};
use kubus_storage::state::{Key, RequestId, State};
use kubus_validation::ResourceStrategy;
use kubus_validation::custom::Custom;
use kubus_validation::strategy::{self, FieldValidation};
use serde_json::Value;
use std::sync::Arc;

/// A parsed request.
pub enum Parsed {
    /// A request for a built-in or custom resource.
    Resource(Box<Call>),
    /// A request for any other path.
    Path(Box<PathCall>),
}

/// A request for a non-resource URL or an aggregated API.
pub struct PathCall {
    /// The authenticated user.
    pub caller: Arc<Caller>,
    /// The index of roles and bindings.
    pub access: Arc<Access>,
    /// Identifies the request across its retries.
    pub id: uuid::Uuid,
    /// The URL path.
    pub path: String,
    /// The raw query string.
    pub query: String,
    /// GET, POST, …
    pub method: Method,
    /// The `Accept` header.
    pub accept: String,
    /// The content type that the client sent.
    pub content_type: String,
    /// MessagePack.
    pub body: Bytes,
    /// The client's user agent.
    pub user_agent: String,
    /// Paths of the duplicate fields in the body.
    pub duplicates: Vec<String>,
}

/// A request for a built-in or custom resource.
#[derive(Clone)]
pub struct Call {
    /// The authenticated user.
    pub caller: Arc<Caller>,
    /// The index of roles and bindings.
    pub access: Arc<Access>,
    /// Identifies the request across its retries.
    pub id: uuid::Uuid,
    /// The API verb.
    pub verb: Verb,
    /// The resource, subresource, namespace and name.
    pub path: ResourcePath,
    /// The CRD and version, for a custom resource.
    pub custom: Option<Custom>,
    /// The responses of the webhooks called so far.
    pub memo: ResponseCache,
    /// The query parameters.
    pub query: Query,
    /// The client's user agent.
    pub user_agent: String,
    /// The content type that the client sent.
    pub content_type: String,
    /// The requested response format.
    pub accept: Accept,
    /// MessagePack, empty for none.
    pub body: Bytes,
    /// Whether the request is part of an atomic dry run. It writes to the staging store, but admission sees a dry run.
    pub is_staged_dry_run: bool,
    /// Paths of the duplicate fields in the body.
    duplicates: Vec<String>,
    selected_node: Option<String>,
    selected_name: Option<String>,
}

/// The permission that a batch of bindings requires.
static BINDINGS: Attributes<'static> = Attributes {
    verb: "create",
    group: "",
    resource: "pods",
    subresource: "binding",
    namespace: "",
    name: "",
    new_name: None,
    selected_node: None,
    selected_name: None,
};

/// Fails with 405 if the custom resource's CRD is terminating.
pub fn refuse_terminating(custom: Option<&Custom>) -> Result<(), ApiError> {
    if custom.is_some_and(|custom| custom.kind.terminating) {
        let message = "create not allowed while custom resource definition is terminating";
        return Err(ApiError::new(Reason::MethodNotAllowed, message));
    }
    Ok(())
}

impl Call {
    /// What FlowSchemas match.
    pub(super) fn flow(&self) -> crate::flow_control::Request<'_> {
        crate::flow_control::Request { user: &self.caller.user, attributes: self.attributes(), path: None }
    }

    /// Parses a request, with the CRDs of `state`. Fails with 404 for an unknown subresource and 405 for an unsupported
    /// verb.
    pub fn parse(
        caller: Arc<Caller>,
        access: Arc<Access>,
        request: ApiRequest,
        state: &State,
    ) -> Result<Parsed, ApiError> {
        let mut custom = None;
        let path = ResourcePath::parse_with(&request.path, |group, version, plural| {
            custom = registry::find(state, group, version, plural);
            custom.as_ref().map(Custom::row)
        });
        let is_claimed = |path: &ResourcePath| {
            path.row.group == aggregation::METRICS_GROUP && aggregation::find(state, &request.path).is_some()
        };
        let Some(path) = path.filter(|path| !is_claimed(path)) else {
            let ApiRequest { id, path, query, method, accept, content_type, body, user_agent, .. } = request;
            let duplicates = request.duplicate_fields;
            let call = PathCall {
                caller,
                access,
                id,
                path,
                query,
                method,
                accept,
                content_type,
                body,
                user_agent,
                duplicates,
            };
            return Ok(Parsed::Path(Box::new(call)));
        };
        let query = Query::parse(&request.query).in_storage_version(&path);
        let verb = verb_of(request.method, &path, query.flag("watch"));
        let verbs = if path.subresource.is_empty() {
            path.row.verbs
        } else {
            path.row.subresource(&path.subresource).ok_or_else(ApiError::unknown_path)?.verbs
        };
        let needs_name = !matches!(verb, Verb::List | Verb::Watch | Verb::DeleteCollection | Verb::Create);
        // An object is created in its collection, a subresource below its object.
        let misplaced = match verb {
            Verb::Create => path.name.is_empty() != path.subresource.is_empty(),
            _ => needs_name == path.name.is_empty(),
        };
        let lacks_namespace =
            path.row.namespaced && path.namespace.is_empty() && !matches!(verb, Verb::List | Verb::Watch);
        if verb == Verb::Create {
            refuse_terminating(custom.as_ref())?;
        }
        if !verbs.contains(&verb) || misplaced || lacks_namespace {
            return Err(ApiError::not_allowed());
        }
        let fields = FieldSelector::parse(query.text("fieldSelector")).unwrap_or_default();
        // A selector restricts only reads. It must not authorize a write by name.
        let selects = matches!(verb, Verb::List | Verb::Watch);
        let required = |field: &str| fields.required(field).filter(|_| selects).map(str::to_owned);
        let (selected_node, selected_name) = (required("spec.nodeName"), required("metadata.name"));
        if kubus_proto::kinds::review::is_one(path.row)
            && request.accept.split(',').all(|form| form.contains("as=Table"))
        {
            let message = format!("the resource {} does not support being converted to a Table", path.row.plural);
            return Err(ApiError::new(Reason::NotAcceptable, message));
        }
        let accept = Accept::parse(&request.accept, query.text("includeObject"));
        let ApiRequest { id, content_type, user_agent, duplicate_fields: duplicates, body, .. } = request;
        Ok(Parsed::Resource(Box::new(Self {
            caller,
            access,
            id,
            verb,
            path,
            custom,
            memo: ResponseCache::default(),
            query,
            user_agent,
            content_type,
            accept,
            body,
            is_staged_dry_run: false,
            duplicates,
            selected_node,
            selected_name,
        })))
    }

    /// The same request for another object of its namespace.
    pub fn for_object(&self, row: &'static KindRow, name: &str, subresource: &str) -> Self {
        let path = ResourcePath {
            row,
            version: row.version.to_owned(),
            served: None,
            namespace: self.path.namespace.clone(),
            name: name.to_owned(),
            subresource: subresource.to_owned(),
        };
        Self { path, custom: None, ..self.clone() }
    }

    /// Row of the kind.
    pub fn row(&self) -> &'static KindRow {
        self.path.row
    }

    /// The defaulting and validation rules of the resource.
    pub fn strategy(&self) -> ResourceStrategy<'_> {
        match &self.custom {
            Some(custom) => ResourceStrategy::Custom(custom),
            None => ResourceStrategy::BuiltIn(strategy::of(self.path.row)),
        }
    }

    /// As in Kubernetes, the items of a built-in list have no type over HTTPS, so that a Go client's listed and fetched
    /// objects are equal. NATS clients keep the types, and so do the API versions that are converted afterwards.
    pub fn item_types(&self) -> ItemTypes {
        let is_plain = self.custom.is_none() && self.path.served.is_none();
        if is_plain && Role::of(&self.caller.identity).0 == Role::Gateway {
            ItemTypes::Omitted
        } else {
            ItemTypes::Kept
        }
    }

    /// The object's key in the store.
    pub fn key(&self) -> Key {
        Key::new(self.row().resource_key(), self.path.namespace.as_str(), self.path.name.as_str())
    }

    /// Identifies the request's only transaction.
    pub fn request_id(&self) -> RequestId {
        RequestId { request: self.id, part: 0 }
    }

    /// Decodes the body; 400 if it is missing or malformed.
    pub fn value(&self) -> Result<Value, ApiError> {
        decode(&self.body)
    }

    /// Decodes the body; null if it is missing.
    pub fn optional_value(&self) -> Result<Value, ApiError> {
        if self.body.is_empty() { Ok(Value::Null) } else { self.value() }
    }

    /// Decodes an object that was sent and returns the warnings. Strict validation names unknown and duplicate fields together.
    pub fn decode_object(
        &self,
        path: &ResourcePath,
        verb: Verb,
        object: &mut Value,
        validation: FieldValidation,
    ) -> Result<Vec<String>, ApiError> {
        // An apply has refused the fields that a CRD does not declare. The rest, in objects without properties, are pruned.
        let is_checked = self.custom.is_some() && matches!(patch_type(self), Ok(PatchType::Apply));
        let validation = if is_checked { FieldValidation::Ignore } else { validation };
        if self.duplicates.is_empty() || self.query.field_validation()? != FieldValidation::Strict {
            return self.strategy().decode(path, verb, object, validation);
        }
        let unknown = self.strategy().decode(path, verb, object, FieldValidation::Warn)?;
        let (kind, version) = (self.row().kind, &self.path.version);
        let found = [unknown, duplicate_warnings(&self.duplicates)].concat().join(", ");
        Err(ApiError::new(
            Reason::BadRequest,
            format!("{kind} in version {version:?} cannot be handled as a {kind}: strict decoding error: {found}"),
        ))
    }

    /// The warnings about duplicate fields, if `fieldValidation` is `Warn`.
    pub fn duplicate_warnings(&self) -> Vec<String> {
        match self.query.field_validation() {
            Ok(FieldValidation::Warn) => duplicate_warnings(&self.duplicates),
            _ => Vec::new(),
        }
    }

    /// 404 for the object.
    pub fn not_found(&self) -> ApiError {
        ApiError::not_found(self.row().group, self.row().plural, &self.path.name)
    }

    /// Authorizes the request on `state`.
    pub fn authorize(&self, state: &State) -> Result<(), ApiError> {
        self.access.with_context(state, |context| authorize::authorize(&self.caller, &self.attributes(), context))
    }

    /// Authorizes the creation of the object `name`.
    pub fn authorize_named(&self, state: &State, name: &str) -> Result<(), ApiError> {
        // An apply that creates its object needs the `create` permission.
        let attributes = Attributes { verb: Verb::Create.as_str(), new_name: Some(name), ..self.attributes() };
        self.access.with_context(state, |context| authorize::authorize(&self.caller, &attributes, context))
    }

    /// The request as admission sees it on `state`. `old` is the stored object, or null.
    pub fn admission<'a>(
        &'a self,
        operation: Operation,
        old: &'a Value,
        dry_run: bool,
        state: &'a State,
    ) -> Request<'a> {
        Request {
            id: self.id,
            operation,
            verb: self.verb,
            path: &self.path,
            strategy: self.strategy(),
            caller: &self.caller,
            attributes: self.attributes(),
            access: &self.access,
            memo: &self.memo,
            dry_run: dry_run || self.is_staged_dry_run,
            parameters: ["fieldManager", "fieldValidation"].map(|name| (name, self.query.text(name))),
            old,
            state,
            seed: 0,
        }
    }

    /// The attributes to authorize.
    pub fn attributes(&self) -> Attributes<'_> {
        let (row, path) = (self.row(), &self.path);
        // A Namespace counts as being in itself, so a RoleBinding in it can grant access to it.
        let is_namespace = row.group.is_empty() && row.plural == "namespaces";
        Attributes {
            verb: self.verb.as_str(),
            group: path.group(),
            resource: row.plural,
            subresource: &path.subresource,
            namespace: if is_namespace { &path.name } else { &path.namespace },
            name: &path.name,
            new_name: None,
            selected_node: self.selected_node.as_deref(),
            selected_name: self.selected_name.as_deref(),
        }
    }
}

impl PathCall {
    /// Authorizes the request on `state`.
    pub fn authorize(&self, state: &State) -> Result<(), ApiError> {
        self.access.with_context(state, |context| match self.target() {
            Target::Resource(attributes) => authorize::authorize(&self.caller, attributes, context),
            Target::Path(path) => authorize::authorize_path(&self.caller, self.method.verb(), path, context),
        })
    }

    /// The target that authorization and audit rules match.
    pub fn target(&self) -> Target<'_> {
        let is_binding = self.path.trim_end_matches('/') == BINDINGS_PATH;
        if is_binding { Target::Resource(&BINDINGS) } else { Target::Path(&self.path) }
    }
}

/// One warning for each duplicate field.
pub fn duplicate_warnings(paths: &[String]) -> Vec<String> {
    paths.iter().map(|path| format!("duplicate field {path:?}")).collect()
}

/// Decodes a body; 400 if it is malformed or nested too deeply.
pub fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    codec::decode_within(codec::OBJECT_DEPTH_LIMIT, body)
        .map_err(|e| ApiError::new(Reason::BadRequest, format!("the body of the request cannot be read: {e}")))
}
