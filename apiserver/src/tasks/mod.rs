//! Background tasks of an API server. They write through the pipeline like any client, and only while the server leads.

pub mod api_service_availability;
pub mod crd_finalizer;
pub mod event_ttl;
pub(crate) mod node_leases;
pub mod quota_status;
pub(crate) mod unready_members;
