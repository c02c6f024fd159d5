//! Paths of release 0.1.0 that were moved or renamed.

#![allow(missing_docs)]

use crate::authenticate::Caller;
use crate::authorize::Access;
use crate::pipeline::{Api, JoinHandler};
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
    pub use crate::tasks::api_service_availability as keeper;
}

pub mod authorize {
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

pub mod pipeline {
    pub use crate::authorize::verb_of;
    pub use crate::pipeline::{JoinHandler as Doorkeeper, JoinHandlerError as DoorkeeperError};
    pub use crate::webhook::memo as consult;

    pub mod allocation {
        pub use crate::pipeline::strategy::service::API_ADDRESS;
    }
    pub mod service_ranges {
        pub use crate::pipeline::strategy::service_cidr::{CHOSEN_ADDRESSES, Range, SERVICE_NETWORK};
    }
}

pub mod server {
    pub use crate::server::Dispatcher as Desk;
}

pub mod webhook {
    pub use kubus_validation::ca_bundle::check as check_bundle;
}

impl Api {
    #[doc(hidden)]
    pub fn with_doorkeeper(self, handler: JoinHandler) -> Self {
        self.with_join_handler(handler)
    }
}

impl LegacyCaller<Access, State> for Caller {
    fn permissions(&self, access: &Arc<Access>, state: &State) -> Arc<dyn Permissions> {
        crate::admission::dynamic::authorizer::permissions(self, access, state)
    }
}
