//! Paths of release 0.1.0 that were moved or renamed.

#![allow(missing_docs)]

use crate::aggregation::{Aggregation, DiscoveredServer, ProxyRequest, Remote};
use crate::audit::Trail;
use crate::audit::policy::{AuditConfig, Policy, Target};
use crate::authenticate::Caller;
use crate::authenticate::tokens::{TokenError, Tokens};
use crate::authorize::{Access, Attributes, Context};
use crate::openapi::{Document, OpenApi};
use crate::pipeline::{Api, JoinHandler};
use crate::server::Dispatcher;
use crate::webhook::cache::{ResponseCache, Stop};
use crate::webhook::tls::{ClientCertificate, TlsConfigs};
use crate::webhook::{WebhookRequest, WebhookResult, Webhooks};
use bytes::Bytes;
use kubus_proto::path::ResourcePath;
use kubus_proto::subject::Route;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiResponse, Verb};
use kubus_storage::state::State;
use kubus_validation::LegacyCaller;
use kubus_validation::authorization::Permissions;
use std::sync::Arc;

pub mod root {
    pub use crate::admission::dynamic;
    pub use crate::tasks::{event_ttl, quota_status};
    pub use kubus_schema as schema;
    pub use kubus_storage::{encryption, publish, raft, state, store};
    pub use kubus_validation::convert;

    pub mod behaviour {
        pub use kubus_schema::causes;
        pub use kubus_validation::strategy::{Strategy as Behaviour, *};

        pub mod certificate_signing_request {
            pub use kubus_validation::strategy::certificate_signing_request::{STRATEGY as BEHAVIOUR, *};
        }
        pub mod priority_class {
            pub use kubus_validation::strategy::priority_class::{STRATEGY as BEHAVIOUR, *};
        }
        pub mod service {
            pub use kubus_validation::strategy::service::{STRATEGY as BEHAVIOUR, *};
        }
    }

    pub mod cel {
        pub use kubus_validation::cel::*;

        pub mod duration {
            pub use kubus_proto::duration::parse;
        }
    }

    pub mod custom {
        pub use crate::crd::convert;
        pub use crate::tasks::crd_finalizer as keeper;
        pub use kubus_validation::custom::*;

        pub mod definition {
            pub use crate::crd::registry::update_status as settle;
            pub use kubus_validation::custom::definition::*;
        }
        pub mod registry {
            pub use crate::crd::registry::*;
            pub use kubus_validation::custom::definition::is_established;
        }
    }

    pub mod managed_fields {
        pub use kubus_schema::managed_fields::*;
        pub use kubus_validation::strategy::types_of;
    }

    pub mod patch {
        pub use kubus_schema::patch::PatchKind;
        pub use kubus_validation::strategy::apply_patch;
    }
}

pub mod admission {
    pub use kubus_validation::admission::*;
}

pub mod aggregation {
    pub use crate::aggregation::{
        DiscoveredServer as Known, ProxyRequest as Sent, RequestInfo as Wanted,
        authentication_config_map as trust_of_others,
    };
    pub use crate::tasks::api_service_availability as keeper;
}

pub mod audit {
    pub use crate::audit::SharedAnnotations as Notes;
}

pub mod audit_policy {
    pub use crate::audit::policy::AuditConfig as Terms;
}

pub mod authenticate {
    pub use crate::authenticate::AuthenticationError as Refusal;
}

pub mod authorize {
    pub use crate::authorize::Context as Sight;

    pub mod guards {
        pub use crate::admission::guard::Write;
        use crate::admission::plugin::Step;
        use crate::admission::plugins::PLUGINS;
        use kubus_proto::{ApiError, KindRow};

        pub mod pods {
            pub use crate::admission::plugins::node_restriction::pods::{check, check_status};
        }

        fn steps(group: &str, plural: &str, subresource: &str) -> impl Iterator<Item = Step> {
            let hooks = PLUGINS.iter().flat_map(|plugin| plugin.hooks);
            hooks.filter(move |hook| hook.covers(group, plural, subresource)).map(|hook| hook.step)
        }

        pub fn is_guarded(row: &KindRow, subresource: &str) -> bool {
            steps(row.group, row.plural, subresource).any(|step| matches!(step, Step::Guard(_)))
        }

        pub fn check(write: &Write<'_>) -> Result<(), ApiError> {
            steps(write.wanted.group, write.wanted.resource, write.wanted.subresource)
                .try_for_each(|step| if let Step::Guard(check) = step { check(write) } else { Ok(()) })
        }
    }
}

pub mod bootstrap_tokens {
    pub use crate::authenticate::bootstrap_tokens::is_bootstrap_token as is_one;
}

pub mod discovery {
    pub use crate::discovery::document as answer;
}

pub mod dynamic {
    pub use crate::admission::dynamic::Outcome as Remarks;
}

pub mod openapi {
    pub use crate::openapi::Document as Answer;
}

pub mod pipeline {
    pub use crate::authorize::verb_of;
    pub use crate::pipeline::{JoinHandler as Doorkeeper, JoinHandlerError as DoorkeeperError};

    pub mod allocation {
        pub use crate::pipeline::strategy::service::API_ADDRESS;
    }
    pub mod consult {
        pub use crate::webhook::cache::{PendingCalls as Inquiry, ROUNDS_LIMIT, ResponseCache as Memo, Stop};
    }
    pub mod service_ranges {
        pub use crate::pipeline::strategy::service_cidr::{
            SERVICE_NETWORK, STATIC_ADDRESSES as CHOSEN_ADDRESSES, ServiceCidr as Range,
        };
    }
}

pub mod policies {
    pub use crate::admission::dynamic::policies::{KindRules as Tools, PolicyResults as Seen};
}

pub mod rbac {
    pub use crate::authorize::rbac::Outcome as Answer;
}

pub mod server {
    pub use crate::server::Dispatcher as Desk;
}

pub mod service_accounts {
    pub use crate::authenticate::service_accounts::TokenSpec as Issue;
}

pub mod tokens {
    pub use crate::authenticate::tokens::constant_time_eq as same;
}

pub mod usage {
    pub use crate::usage::UsageCache as UsageBoard;
}

pub mod webhook {
    pub use crate::webhook::{Address as Place, WebhookRequest as Question, WebhookResult as Answer};
    pub use kubus_validation::ca_bundle::check as check_bundle;

    pub mod trust {
        pub use crate::webhook::tls::{ClientCertificate as OwnCertificate, TlsConfigs as Trust};
    }
}

impl Api {
    #[doc(hidden)]
    pub fn authority(&self) -> &str {
        self.ca_certificate()
    }

    #[doc(hidden)]
    pub fn with_doorkeeper(self, handler: JoinHandler) -> Self {
        self.with_join_handler(handler)
    }
}

impl Access {
    #[doc(hidden)]
    pub fn see<T>(&self, state: &State, with: impl FnOnce(&Context<'_>) -> T) -> T {
        self.with_context(state, with)
    }
}

impl Aggregation {
    #[doc(hidden)]
    pub fn showing(own: ClientCertificate) -> Self {
        Self::with_client_certificate(own)
    }

    #[doc(hidden)]
    pub fn known(&self) -> Arc<Vec<DiscoveredServer>> {
        self.discovered()
    }

    #[doc(hidden)]
    pub async fn pass(
        &self,
        remote: &Remote,
        sent: ProxyRequest<'_>,
        state: &State,
    ) -> Result<http::Response<Bytes>, String> {
        self.proxy(remote, sent, state).await
    }
}

impl Dispatcher {
    #[doc(hidden)]
    pub async fn rest(&self) {
        self.wait_idle().await;
    }

    #[doc(hidden)]
    pub fn take(
        &self,
        identity: String,
        payload: Bytes,
        route: Route,
    ) -> impl Future<Output = ApiResponse> + Send + use<> {
        self.submit(identity, payload, route)
    }
}

impl OpenApi {
    #[doc(hidden)]
    pub async fn answer(&self, path: &str, accept: &str, state: &Arc<State>) -> Option<Document> {
        self.document(path, accept, state).await
    }
}

impl Policy {
    #[doc(hidden)]
    pub fn terms(&self, user: Option<&UserInfo>, verb: &str, target: Target<'_>) -> AuditConfig {
        self.evaluate(user, verb, target)
    }
}

impl ResponseCache {
    #[doc(hidden)]
    pub fn answers(&self, questions: Vec<WebhookRequest>) -> Result<Vec<WebhookResult>, Stop> {
        self.responses(questions)
    }

    #[doc(hidden)]
    pub fn keep(&self, question: WebhookRequest, answer: WebhookResult) {
        self.insert(question, answer);
    }
}

impl TlsConfigs {
    #[doc(hidden)]
    pub fn showing(own: ClientCertificate) -> Self {
        Self::with_client_certificate(own)
    }
}

impl TokenError {
    #[doc(hidden)]
    pub fn may_pass(self) -> bool {
        self.may_be_stale()
    }
}

impl Tokens {
    #[doc(hidden)]
    pub fn authority(&self) -> &str {
        self.ca_certificate()
    }
}

impl Trail {
    #[doc(hidden)]
    pub fn sent_by(&mut self, caller: &Arc<Caller>) {
        self.set_caller(caller);
    }

    #[doc(hidden)]
    pub fn about(&mut self, path: &ResourcePath, verb: Verb, wanted: &Attributes<'_>) {
        self.set_resource(path, verb, wanted);
    }

    #[doc(hidden)]
    pub fn about_path(&mut self, target: Target<'_>) {
        self.set_path(target);
    }
}

impl Webhooks {
    #[doc(hidden)]
    pub async fn ask(&self, question: &WebhookRequest, state: &State) -> WebhookResult {
        self.call(question, state).await
    }
}

impl LegacyCaller<Access, State> for Caller {
    fn permissions(&self, access: &Arc<Access>, state: &State) -> Arc<dyn Permissions> {
        crate::admission::dynamic::authorizer::permissions(self, access, state)
    }
}
