//! A request as it is read: verb, resource, parameters, and whether its sender may.

use super::options::Query;
use super::response::Accept;
use crate::admission::Request;
use crate::admission::dynamic::Operation;
use crate::aggregation;
use crate::audit::policy::Target;
use crate::authenticate::Caller;
use crate::authorize::{self, Access, Attributes, verb_of};
use crate::crd::registry;
use crate::webhook::memo::Memo;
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

/// What a request is about.
pub enum Wanted {
    /// Objects of a kind.
    Resource(Box<Call>),
    /// Something else that has a path.
    Path(Box<PathCall>),
}

/// A request for a path that is no resource.
pub struct PathCall {
    /// Who asks.
    pub caller: Arc<Caller>,
    /// Everybody's rights.
    pub access: Arc<Access>,
    /// Identifies the request over its retries.
    pub id: uuid::Uuid,
    /// What for.
    pub path: String,
    /// Query, as it was sent.
    pub query: String,
    /// GET, POST, …
    pub method: Method,
    /// What the answer should be, as HTTP has it.
    pub accept: String,
    /// What the body is.
    pub content_type: String,
    /// MessagePack.
    pub body: Bytes,
}

/// A request for objects.
#[derive(Clone)]
pub struct Call {
    /// Who asks.
    pub caller: Arc<Caller>,
    /// Everybody's rights.
    pub access: Arc<Access>,
    /// Identifies the request over its retries.
    pub id: uuid::Uuid,
    /// What is wanted of the objects.
    pub verb: Verb,
    /// Which objects.
    pub path: ResourcePath,
    /// The kind, where a definition describes it.
    pub custom: Option<Custom>,
    /// What webhooks answered.
    pub memo: Memo,
    /// Parameters.
    pub query: Query,
    /// The sender's program, as it calls itself.
    pub user_agent: String,
    /// What the body is.
    pub content_type: String,
    /// What the answer should be.
    pub accept: Accept,
    /// MessagePack, empty for none.
    pub body: Bytes,
    /// Paths of fields that the client gave twice.
    duplicates: Vec<String>,
    selected_node: Option<String>,
    selected_name: Option<String>,
}

/// What a batch of bindings needs the right to.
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

/// 405.
pub fn not_allowed() -> ApiError {
    ApiError::new(Reason::MethodNotAllowed, "the server does not allow this method on the requested resource")
}

/// 405 for a new object of a kind whose definition is being deleted.
pub fn refuse_terminating(custom: Option<&Custom>) -> Result<(), ApiError> {
    if custom.is_some_and(|custom| custom.kind.terminating) {
        let message = "create not allowed while custom resource definition is terminating";
        return Err(ApiError::new(Reason::MethodNotAllowed, message));
    }
    Ok(())
}

/// 404 for a path that leads nowhere.
pub fn nothing_here() -> ApiError {
    ApiError::new(Reason::NotFound, "the server could not find the requested resource")
}

impl Call {
    /// Reads a request; an unknown path is 404, a method the resource does not have is 405. `state` knows custom kinds.
    pub fn read(
        caller: Arc<Caller>,
        access: Arc<Access>,
        request: ApiRequest,
        state: &State,
    ) -> Result<Wanted, ApiError> {
        let mut custom = None;
        let path = ResourcePath::parse_with(&request.path, |group, version, plural| {
            custom = registry::find(state, group, version, plural);
            custom.as_ref().map(Custom::row)
        });
        let is_claimed = |path: &ResourcePath| {
            path.row.group == aggregation::METRICS_GROUP && aggregation::find(state, &request.path).is_some()
        };
        let Some(path) = path.filter(|path| !is_claimed(path)) else {
            let ApiRequest { id, path, query, method, accept, content_type, body, .. } = request;
            let call = PathCall { caller, access, id, path, query, method, accept, content_type, body };
            return Ok(Wanted::Path(Box::new(call)));
        };
        let query = Query::parse(&request.query).in_stored_words(&path);
        let verb = verb_of(request.method, &path, query.flag("watch"));
        let verbs = if path.subresource.is_empty() {
            path.row.verbs
        } else {
            path.row.subresource(&path.subresource).ok_or_else(nothing_here)?.verbs
        };
        let one = !matches!(verb, Verb::List | Verb::Watch | Verb::DeleteCollection | Verb::Create);
        // An object is created in its collection, a subresource below its object.
        let misplaced = match verb {
            Verb::Create => path.name.is_empty() != path.subresource.is_empty(),
            _ => one == path.name.is_empty(),
        };
        let homeless = path.row.namespaced && path.namespace.is_empty() && !matches!(verb, Verb::List | Verb::Watch);
        if verb == Verb::Create {
            refuse_terminating(custom.as_ref())?;
        }
        if !verbs.contains(&verb) || misplaced || homeless {
            return Err(not_allowed());
        }
        let fields = FieldSelector::parse(query.text("fieldSelector")).unwrap_or_default();
        // Only what is read is narrowed by a selector; it must not stand in for the name of what is written.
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
        Ok(Wanted::Resource(Box::new(Self {
            caller,
            access,
            id,
            verb,
            path,
            custom,
            memo: Memo::default(),
            query,
            user_agent,
            content_type,
            accept,
            body,
            duplicates,
            selected_node,
            selected_name,
        })))
    }

    /// The same request for another object of its namespace.
    pub fn about(&self, row: &'static KindRow, name: &str, subresource: &str) -> Self {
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

    /// What is done to objects of the kind.
    pub fn strategy(&self) -> ResourceStrategy<'_> {
        match &self.custom {
            Some(custom) => ResourceStrategy::Custom(custom),
            None => ResourceStrategy::BuiltIn(strategy::of(self.path.row)),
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

    /// The body; 400 where there is none or it cannot be read.
    pub fn value(&self) -> Result<Value, ApiError> {
        decode(&self.body)
    }

    /// The body, null where there is none.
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

    /// What to say of fields given twice, where the client wants to be warned.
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

    /// Whether the sender may, as things are in `state`.
    pub fn authorize(&self, state: &State) -> Result<(), ApiError> {
        self.access.see(state, |sight| authorize::authorize(&self.caller, &self.attributes(), sight))
    }

    /// The same for an object that is to be created.
    pub fn authorize_named(&self, state: &State, name: &str) -> Result<(), ApiError> {
        // An apply creates what is not there; that takes the right to create.
        let wanted = Attributes { verb: Verb::Create.as_str(), new_name: Some(name), ..self.attributes() };
        self.access.see(state, |sight| authorize::authorize(&self.caller, &wanted, sight))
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
            dry_run,
            parameters: ["fieldManager", "fieldValidation"].map(|name| (name, self.query.text(name))),
            old,
            state,
            seed: 0,
        }
    }

    /// What is wanted, in the words of authorization.
    pub fn attributes(&self) -> Attributes<'_> {
        let (row, path) = (self.row(), &self.path);
        // A namespace lies in itself: whoever holds rights there may hold some to it.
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
    /// Whether the sender may, as things are in `state`.
    pub fn authorize(&self, state: &State) -> Result<(), ApiError> {
        self.access.see(state, |sight| match self.target() {
            Target::Resource(wanted) => authorize::authorize(&self.caller, wanted, sight),
            Target::Path(path) => authorize::authorize_path(&self.caller, self.method.verb(), path, sight),
        })
    }

    /// What it is about, in the words of rules.
    pub fn target(&self) -> Target<'_> {
        let is_binding = self.path.trim_end_matches('/') == BINDINGS_PATH;
        if is_binding { Target::Resource(&BINDINGS) } else { Target::Path(&self.path) }
    }
}

fn duplicate_warnings(paths: &[String]) -> Vec<String> {
    paths.iter().map(|path| format!("duplicate field {path:?}")).collect()
}

/// Reads a body; 400 where it cannot be read or nests too deeply.
pub fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    codec::decode_within(codec::OBJECT_DEPTH_LIMIT, body)
        .map_err(|e| ApiError::new(Reason::BadRequest, format!("the body of the request cannot be read: {e}")))
}
