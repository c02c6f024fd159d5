//! Every public path of release 0.1.0 still resolves. If this file stops compiling, add the old path to the crate's
//! `src/compat.rs`; do not edit the list.

#![allow(unused_imports)]

// One block per module, because names repeat.
#[rustfmt::skip]
const _: () = {
    { use kubus_apiserver::admission::Amounts; }
    { use kubus_apiserver::admission::ingress_class::fill; }
    { use kubus_apiserver::admission::limit_range::{check, fill}; }
    { use kubus_apiserver::admission::pod_security::{Level, check, is_touched, label_problems}; }
    { use kubus_apiserver::admission::priority::fill; }
    { use kubus_apiserver::admission::quota::{added, admit, charge, covers, is_about, take, usage, with_status}; }
    { use kubus_apiserver::admission::runtime_class::{fill, named}; }
    { use kubus_apiserver::admission::storage_class::fill; }
    { use kubus_apiserver::aggregation::{Aggregation, FRONT_PROXY, Known, Remote, Sent, Wanted, extend, find,
        trust_of_others, without_watch}; }
    { use kubus_apiserver::aggregation::keeper::run; }
    { use kubus_apiserver::audit::{Auditor, FileLimits, Notes, OpenError, Trail}; }
    { use kubus_apiserver::audit::policy::{Level, Policy, PolicyError, Stage, Target, Terms}; }
    { use kubus_apiserver::authenticate::{ANONYMOUS, AUTHENTICATED, Caller, Refusal, UNAUTHENTICATED, authenticate,
        unauthorized}; }
    { use kubus_apiserver::authenticate::bootstrap_tokens::{check, is_one}; }
    { use kubus_apiserver::authenticate::impersonation::impersonate; }
    { use kubus_apiserver::authenticate::jws::{JwsError, KeyError, SigningKey}; }
    { use kubus_apiserver::authenticate::service_accounts::{BOUND, ISSUER, Issue, Reference, SECRET_TYPE, check, groups,
        issuer_configuration, legacy_claims, subject}; }
    { use kubus_apiserver::authenticate::tokens::{TokenError, Tokens, authenticated, same, secret_text}; }
    { use kubus_apiserver::authorize::{Access, Attributes, Decision, MASTERS, NODES, NODE_PREFIX, Relations, Sight,
        authorize, authorize_path, decide, decide_path, forbidden, in_group, node_of}; }
    { use kubus_apiserver::authorize::access::Access; }
    { use kubus_apiserver::authorize::components::{Role, Verdict, rules_of, verdict}; }
    { use kubus_apiserver::authorize::guards::{Write, check, is_guarded}; }
    { use kubus_apiserver::authorize::guards::pods::{check, check_status}; }
    { use kubus_apiserver::authorize::rbac::{Answer, GROUP, Grant, Index, PolicyRule, path, resource}; }
    { use kubus_apiserver::authorize::rbac::cover::{compact, confirm, missing}; }
    { use kubus_apiserver::authorize::rbac::index::{Grant, Index, RoleRef, SERVICE_ACCOUNT_PREFIX}; }
    { use kubus_apiserver::authorize::rbac::rule::{allows, allows_path}; }
    { use kubus_apiserver::behaviour::{Behaviour, FieldValidation, NameRule, PLAIN, WITH_STATUS, check_metadata, decode,
        decode_as, of, validate_metadata_update}; }
    { use kubus_apiserver::behaviour::at::{At, immutable}; }
    { use kubus_apiserver::behaviour::causes::{duplicate, forbidden, invalid, not_found, not_supported, required,
        too_long, too_many}; }
    { use kubus_apiserver::behaviour::certificate_signing_request::{BEHAVIOUR, approval_rules, ask_as,
        prepare_approval}; }
    { use kubus_apiserver::behaviour::metrics::{ContainerMetrics, NODE, NodeMetrics, POD, PodMetrics}; }
    { use kubus_apiserver::behaviour::names::{NameRule, config_key, dns_1035_label, dns_label, dns_subdomain,
        domain_prefixed_path, environment_name, http_header, ip_address, is_cidr, label_value, non_special_ip, percent,
        port_name, port_number, qualified_name, range}; }
    { use kubus_apiserver::behaviour::path::FieldPath; }
    { use kubus_apiserver::behaviour::pod_parts::{ephemeral_rules, prepare_ephemeral, prepare_resize, resize_rules}; }
    { use kubus_apiserver::behaviour::prepare::{add_finalizer, all_but_spec, first_generation, first_status,
        keep_metadata, keep_status, never, no_status, nothing, only_first_generation, only_status, spec_differs,
        take_over, take_over_metadata}; }
    { use kubus_apiserver::behaviour::priority_class::{BEHAVIOUR, SYSTEM_CLASSES}; }
    { use kubus_apiserver::behaviour::service::{BEHAVIOUR, NO_ADDRESS, is_headless, kind, needs_address,
        needs_health_port, needs_node_ports}; }
    { use kubus_apiserver::behaviour::service::families::{IPV4, IPV6, family, keep, settle}; }
    { use kubus_apiserver::behaviour::webhook_configuration::{MUTATING, VALIDATING, validate_client}; }
    { use kubus_apiserver::bootstrap::{ensure, has_default_roles, run}; }
    { use kubus_apiserver::cel::{Authorizer, Budget, CompileError, EvaluationError, Expression, JsonValue, Kind,
        ResourceCheck, SOURCE_LIMIT_BYTES, Scope, dynamic, shaped}; }
    { use kubus_apiserver::cel::duration::parse; }
    { use kubus_apiserver::convert::{answer, receive}; }
    { use kubus_apiserver::custom::{Conversion, Custom, CustomKind, CustomVersion, convert}; }
    { use kubus_apiserver::custom::definition::{FINALIZER, check, check_stored, check_update, default, hold_for_objects,
        settle, warnings}; }
    { use kubus_apiserver::custom::keeper::run; }
    { use kubus_apiserver::custom::registry::{all, find, is_established, named}; }
    { use kubus_apiserver::custom::schema::{Additional, Constraints, Findings, ListType, Rule, Structural, TYPES, Type,
        check_embedded, check_lists, check_schema, check_values, fill_in, has_format, is_known_format, prune}; }
    { use kubus_apiserver::discovery::{Document, Group, Version, answer, index, kinds, served, version_path}; }
    { use kubus_apiserver::dynamic::{Objects, Operation, Remarks, Write}; }
    { use kubus_apiserver::dynamic::policies::{Seen, Tools, mutate, validate}; }
    { use kubus_apiserver::dynamic::webhooks::{mutate, validate}; }
    { use kubus_apiserver::encryption::{ConfigurationError, KeyId, Keyring, UnsealError}; }
    { use kubus_apiserver::event_ttl::run; }
    { use kubus_apiserver::managed_fields::{Applied, ApplyError, Conflicts, MANAGER_LIMIT_BYTES, Managed, Scope, Types,
        Writer, applied, created, manager_of, merged, put, take, types_of, updated, wrong_manager}; }
    { use kubus_apiserver::openapi::{Answer, OpenApi}; }
    { use kubus_apiserver::patch::{PatchKind, apply_patch}; }
    { use kubus_apiserver::pipeline::{Api, Doorkeeper, DoorkeeperError, OpenStreams, verb_of}; }
    { use kubus_apiserver::pipeline::allocation::API_ADDRESS; }
    { use kubus_apiserver::pipeline::consult::{Inquiry, Memo, ROUNDS_LIMIT, Stop}; }
    { use kubus_apiserver::pipeline::service_ranges::{CHOSEN_ADDRESSES, Range, SERVICE_NETWORK}; }
    { use kubus_apiserver::publish::{Inbox, Outbox, Publisher, outbox}; }
    { use kubus_apiserver::quota_status::{count, run}; }
    { use kubus_apiserver::raft::{BackupError, CallError, Carrier, Position, Proposal, RaftOptions, Replica, Shown,
        StartError, TypeConfig}; }
    { use kubus_apiserver::raft::wire::{Assembly, Message, WireError, decode, frames}; }
    { use kubus_apiserver::raft::wire::rpc::{APPEND, PRE_VOTE, READ, ROOM, SNAPSHOT, TRANSFER, VOTE}; }
    { use kubus_apiserver::schema::{ListRule, MergeRule, Schema, Shape, UnknownField, Unreadable, check, is_atomic,
        is_present, key_default, learn, merge_rule, normalize, own_rule}; }
    { use kubus_apiserver::server::{BusStreams, Desk, Server}; }
    { use kubus_apiserver::state::{Action, Applied, Command, Compacted, Conflict, Draft, DraftError, Entry, Image,
        ImageError, Key, LOG_AGE_MS, LOG_BYTES, LOG_COUNT, LOG_FLOOR, Limits, Name, Object, Op, Outcome,
        PackedSelectable, RequestId, Require, ResourceImage, State, Taken, Transaction, Undo, View}; }
    { use kubus_apiserver::state::claims::{Claims, address, node_port}; }
    { use kubus_apiserver::store::{CompactingDisk, Consensus, LOOK_PAUSE, Local, MemberChange, OpenError, Place,
        SLACK_BYTES, SledDisk, StoreError, is_bloated}; }
    { use kubus_apiserver::store::disk::{Batch, Disk, DiskError, MemoryDisk, Row, Rows}; }
    { use kubus_apiserver::store::fenced::propose; }
    { use kubus_apiserver::store::layout::{Applied, LoadError, PURGED, Sealing, VOTE, forget, is_new, load, log_end,
        log_index, log_key, mark, mark_sealing, meta_key, record, remove_other_generations, replace, sealing}; }
    { use kubus_apiserver::store::writer::{Closed, Done, Write, Writer}; }
    { use kubus_apiserver::usage::{UsageBoard, listen}; }
    { use kubus_apiserver::webhook::{Answer, Endpoint, Place, Question, USER_AGENT, WebhookError, Webhooks,
        check_bundle}; }
    { use kubus_apiserver::webhook::exchange::{ExchangeError, Server, exchange, service_host}; }
    { use kubus_apiserver::webhook::trust::{OwnCertificate, Trust}; }
    { use kubus_cli::{commands, jsonpath}; }
    { use kubus_cli::cluster::{BackupArgs, BackupCommand, DownArgs, Home, JoinArgs, LeaveArgs, MemberArgs,
        MemberCommand, NodeArgs, NodeCommand, Runtime, TokenArgs, TokenCommand, UpArgs, run_backup, run_down, run_join,
        run_leave, run_member, run_node, run_restart, run_token, run_up}; }
    { use kubus_cli::commands::annotate::{AnnotateArgs, run}; }
    { use kubus_cli::commands::api_resources::{ApiResourcesArgs, run}; }
    { use kubus_cli::commands::api_versions::run; }
    { use kubus_cli::commands::apply::{Applied, ApplyArgs, LAST_APPLIED, keep_last_applied, manager, run,
        warn_if_deleting, with_last_applied, without_last_applied}; }
    { use kubus_cli::commands::apply::client_side::difference; }
    { use kubus_cli::commands::apply::server_side::{MANAGER, Request, apply}; }
    { use kubus_cli::commands::attach::{AttachArgs, run}; }
    { use kubus_cli::commands::auth::{AuthArgs, run}; }
    { use kubus_cli::commands::autoscale::{AutoscaleArgs, run}; }
    { use kubus_cli::commands::certificate::{CertificateArgs, run}; }
    { use kubus_cli::commands::cluster_info::{ClusterInfoArgs, run}; }
    { use kubus_cli::commands::completion::{CompletionArgs, run}; }
    { use kubus_cli::commands::config::{ConfigArgs, run}; }
    { use kubus_cli::commands::cordon::{CordonArgs, run}; }
    { use kubus_cli::commands::cp::{CpArgs, run}; }
    { use kubus_cli::commands::create::{CreateArgs, run}; }
    { use kubus_cli::commands::debug::{DebugArgs, run}; }
    { use kubus_cli::commands::delete::{DeleteArgs, run}; }
    { use kubus_cli::commands::describe::{DescribeArgs, run}; }
    { use kubus_cli::commands::diff::{DiffArgs, run}; }
    { use kubus_cli::commands::drain::{DrainArgs, run}; }
    { use kubus_cli::commands::edit::{EditArgs, run}; }
    { use kubus_cli::commands::events::{EventsArgs, run}; }
    { use kubus_cli::commands::exec::{ExecArgs, run}; }
    { use kubus_cli::commands::explain::{ExplainArgs, run}; }
    { use kubus_cli::commands::expose::{ExposeArgs, run}; }
    { use kubus_cli::commands::get::{GetArgs, run}; }
    { use kubus_cli::commands::kustomize::{KustomizeArgs, run}; }
    { use kubus_cli::commands::label::{LabelArgs, run}; }
    { use kubus_cli::commands::logs::{LogsArgs, run}; }
    { use kubus_cli::commands::options::run; }
    { use kubus_cli::commands::patch::{PatchArgs, run}; }
    { use kubus_cli::commands::plugin::{PluginArgs, replace, run}; }
    { use kubus_cli::commands::port_forward::{PortForwardArgs, run}; }
    { use kubus_cli::commands::proxy::{ProxyArgs, run}; }
    { use kubus_cli::commands::replace::{ReplaceArgs, run}; }
    { use kubus_cli::commands::rollout::{RolloutArgs, run}; }
    { use kubus_cli::commands::run::{RunArgs, run}; }
    { use kubus_cli::commands::scale::{ScaleArgs, run}; }
    { use kubus_cli::commands::set::{SetArgs, run}; }
    { use kubus_cli::commands::taint::{TaintArgs, run}; }
    { use kubus_cli::commands::top::{TopArgs, run}; }
    { use kubus_cli::commands::version::{VersionArgs, run}; }
    { use kubus_cli::commands::wait::{WaitArgs, run}; }
    { use kubus_cli::commands::why::{WhyArgs, run}; }
    { use kubus_cli::console::Console; }
    { use kubus_cli::context::{APPLY_MANAGER, Context, NAMELESS, PatchKind, Query, TABLE_ACCEPT, Target}; }
    { use kubus_cli::describe::{Description, describe}; }
    { use kubus_cli::describe::events::{interval, sort_events}; }
    { use kubus_cli::discovery::{Resource, fetch}; }
    { use kubus_cli::error::{CliError, Result, go_words}; }
    { use kubus_cli::go_template::{Template, TemplateError}; }
    { use kubus_cli::grammar::{Cli, Command, GlobalArgs, command}; }
    { use kubus_cli::known_kinds::{KindNames, KnownKinds}; }
    { use kubus_cli::kubeconfig::{ADMIN, Kubeconfig, Section}; }
    { use kubus_cli::kustomize::{Built, KustomizeError, build, build_unrestricted}; }
    { use kubus_cli::manifest::{FileArgs, Manifest, read}; }
    { use kubus_cli::merge::{Misfit, NewItems, applied, apply, contradict, language, three_way, two_way}; }
    { use kubus_cli::printer::{Output, OutputArgs, TableOptions, TablePrinter, full_name, quoted_name, sorted, table_of,
        to_json, without_managed_fields}; }
    { use kubus_cli::printer::sort::{sort_by, sort_rows}; }
    { use kubus_cli::printer::tabwriter::TabWriter; }
    { use kubus_cli::resource_args::{ResourceArg, ResourceArgs, most_alike, row}; }
    { use kubus_cli::run::main; }
    { use kubus_cli::selection::{CHUNK_LIMIT, CHUNK_SIZE, ChunkArgs, ObjectList, Selected, Selection, SelectorArgs,
        from_files, list_all, select, select_in_chunks}; }
    { use kubus_cli::server::{BusServer, Changes, Duplex, REQUEST_TIMEOUT, Server, Speaker, StreamReader, StreamWriter,
        Watched, WatchedChange, user_agent}; }
    { use kubus_cli::session::{leave, open, run, terminal_wanted, unless_left}; }
    { use kubus_cli::watching::{parse_duration, wait_for_any, wait_until}; }
    { use kubus_cli::why::{Answer, explain}; }
    { use kubus_cli::yaml::{YamlError, parse_documents, parse_documents_1_2, to_kyaml, to_yaml}; }
    { use kubus_client::{Bus, BusError, Credentials}; }
    { use kubus_client::anyone::{Anyone, connect}; }
    { use kubus_client::bus::{Bus, BusError}; }
    { use kubus_client::bus::medium::{Medium, Subscription}; }
    { use kubus_client::bus_token::{Authority, Trust, identity}; }
    { use kubus_client::credentials::{Credentials, CredentialsError, follow_servers, write_private}; }
    { use kubus_client::election::{Election, ElectionConfig, LEASE_LOST, LEASE_MS, RENEW_MS, run, start}; }
    { use kubus_client::heartbeat::{ends, publish, subscribe}; }
    { use kubus_client::identity::{Permissions, Role, permissions}; }
    { use kubus_client::kube_service::KubeService; }
    { use kubus_client::log_file::{FileLimits, LogFile, OpenError}; }
    { use kubus_client::metrics::{CONTENT_TYPE, InWork, Registry, RequestMetrics, Subject, durations, of, registry,
        serve, tell, text}; }
    { use kubus_client::open_files::raise_limit; }
    { use kubus_client::page::{PageError, read}; }
    { use kubus_client::stream::{Connection, Received, StreamError, StreamReceiver, StreamSender, StreamWatcher, accept,
        check, connect, listen, open}; }
    { use kubus_client::touch::subscribe; }
    { use kubus_client::transcode::{append_json, json_to_msgpack, msgpack_to_json}; }
    { use kubus_client::usage::{publish, subscribe}; }
    { use kubus_client::waits::Waits; }
    { use kubus_client::watch::{Asker, EventType, Opened, Progress, Raw, WatchError, WatchEvent, objects, open, watch};
        }
    { use kubus_client::watch::tracker::{Step, Tracker, last_change}; }
    { use kubus_client::witness::Witness; }
    { use kubus_controllers::endpoints; }
    { use kubus_controllers::api::{ApiServer, BusApi, CallError, request_of}; }
    { use kubus_controllers::autoscaler::{CONTROLLER, World, plan_for}; }
    { use kubus_controllers::autoscaler::pace::{Look, Looks, Why, limit, stabilize}; }
    { use kubus_controllers::back_offs::BackOffs; }
    { use kubus_controllers::certificates::{CONTROLLER, plan}; }
    { use kubus_controllers::certificates::signer::{SignError, Signer, encoded, is_ours}; }
    { use kubus_controllers::cluster_role_aggregation::{CONTROLLER, plan}; }
    { use kubus_controllers::control_planes::CONTROLLER; }
    { use kubus_controllers::controller::{Controller, Observation, Watch, controller_key, no_first_keys, own_key}; }
    { use kubus_controllers::cron_job::{CONTROLLER, plan}; }
    { use kubus_controllers::cron_job::schedule::{Schedule, ScheduleError}; }
    { use kubus_controllers::daemon_set::{CONTROLLER, Observed, plan}; }
    { use kubus_controllers::daemon_set::placement::{Eligibility, Placement, node_of, pinned}; }
    { use kubus_controllers::daemon_set::rolling::{Limits, Moves, next}; }
    { use kubus_controllers::daemon_set::sites::{Site, Standard, gather}; }
    { use kubus_controllers::daemon_set::status::calculate; }
    { use kubus_controllers::deployment::{CONTROLLER, Observed, plan}; }
    { use kubus_controllers::deployment::history::{DESIRED_REPLICAS, HASH_LABEL, History, MAX_REPLICAS, REVISION,
        REVISION_HISTORY, annotations_to_set, available, is_settled, number, replicas, revision, same_template,
        template_hash}; }
    { use kubus_controllers::deployment::rolling::{Sizes, new_size, next_sizes}; }
    { use kubus_controllers::deployment::scaling::{is_scaling, scaled_sizes}; }
    { use kubus_controllers::deployment::sizing::{Sizing, fenceposts, scaled}; }
    { use kubus_controllers::deployment::status::{NOT_CREATED, calculate, condition, is_complete, is_not_created,
        progress_deadline, remove_condition, report_progress, set_condition}; }
    { use kubus_controllers::disruption::{CONTROLLER, plan}; }
    { use kubus_controllers::endpoints::legacy::CONTROLLER; }
    { use kubus_controllers::endpoints::mirroring::CONTROLLER; }
    { use kubus_controllers::endpoints::slices::{CONTROLLER, groups}; }
    { use kubus_controllers::executor::{Executor, Monotonic, Outcome}; }
    { use kubus_controllers::garbage::{CONTROLLER, FOREGROUND, ORPHAN, plan}; }
    { use kubus_controllers::garbage::graph::{Graph, Item}; }
    { use kubus_controllers::informer::{Change, Index, Store, is_followed}; }
    { use kubus_controllers::informer::custom::{CustomKind, CustomKinds, appeared, bare_row, without_schemas}; }
    { use kubus_controllers::informer::custom::follow::follow_all; }
    { use kubus_controllers::informer::store::{Cacheable, Difference, Index, Store}; }
    { use kubus_controllers::informer::watch::{Bare, Listener, bare, follow, spawn_all, take_in}; }
    { use kubus_controllers::ingress_status::{CONTROLLER, first_served}; }
    { use kubus_controllers::job::{CONTROLLER, Observed, plan}; }
    { use kubus_controllers::job::indexes::{INDEX, Indexes, counts, is_indexed, of, prefix}; }
    { use kubus_controllers::job::orphans::CONTROLLER; }
    { use kubus_controllers::job::status::{announce, condition, end, finish, is_finished, suspend}; }
    { use kubus_controllers::ledger::{DOUBT, Expected, InFlight, Ledger, Owner, PATIENCE, Seen, View}; }
    { use kubus_controllers::load_balancer::{CONTROLLER, address, given, way_in}; }
    { use kubus_controllers::namespace::{CONTROLLER, plan}; }
    { use kubus_controllers::network_policies::CONTROLLER; }
    { use kubus_controllers::node_lifecycle::{CONTROLLER, Observed, Permission, is_ready, is_up_for_eviction, plan}; }
    { use kubus_controllers::node_lifecycle::conditions::{Health, condition, wanted}; }
    { use kubus_controllers::node_lifecycle::heartbeats::{Heartbeats, Sign}; }
    { use kubus_controllers::node_lifecycle::taints::{Eviction, NOT_READY, NO_EXECUTE, NO_SCHEDULE, OUT_OF_SERVICE,
        UNREACHABLE, UNSCHEDULABLE, is_evicting, wanted}; }
    { use kubus_controllers::node_lifecycle::zones::{Census, Pace, ZoneState, count, pace, state, zone_of}; }
    { use kubus_controllers::node_ranges::{CONTROLLER, PodRanges, plan}; }
    { use kubus_controllers::object::{Key, controller, controller_of_kind, controller_reference, created, difference,
        is_controlled_by, is_deleting, name, namespace, revision, time, timestamp, uid}; }
    { use kubus_controllers::ownership::{adopt, claim, release}; }
    { use kubus_controllers::plan::{Action, EventDraft, FailedVerb, Failure, Found, Live, Lookup, Now, Plan,
        Propagation, Severity, Step, Target}; }
    { use kubus_controllers::pod_gc::{Absences, CONTROLLER, plan}; }
    { use kubus_controllers::pod_steps::{PodOwner, generate_name}; }
    { use kubus_controllers::pods::{available_in, condition, is_active, is_finished, is_ready, node_name, phase,
        ready_since, restarts, stands_as_before}; }
    { use kubus_controllers::queue::{FIRST_DELAY, LAST_DELAY, WorkQueue}; }
    { use kubus_controllers::recorder::{Correlator, Recorder, write_events}; }
    { use kubus_controllers::replica::{LEASE, ReplicaError, run}; }
    { use kubus_controllers::replicas::{Desired, Observed, is_alive, plan}; }
    { use kubus_controllers::replicas::ranking::{DELETION_COST, sort}; }
    { use kubus_controllers::replicas::replica_set::{CONTROLLER, desired}; }
    { use kubus_controllers::replicas::replication_controller::{CONTROLLER, desired}; }
    { use kubus_controllers::replicas::status::{Condition, Status, calculate}; }
    { use kubus_controllers::revisions::{HASH_LABEL, Keeper, data_of, forget, present, sorted, template_of}; }
    { use kubus_controllers::root_ca::{CONTROLLER, plan}; }
    { use kubus_controllers::run::Runtime; }
    { use kubus_controllers::service_account::{CONTROLLER, plan}; }
    { use kubus_controllers::settings::Settings; }
    { use kubus_controllers::stateful_set::{CONTROLLER, Observed, plan}; }
    { use kubus_controllers::stateful_set::claims::{Claims, Find}; }
    { use kubus_controllers::stateful_set::identity::{NAME_LABEL, claim_name, ordinal, pod, revision, start}; }
    { use kubus_controllers::stateful_set::order::{Members, Moves, Rules, next}; }
    { use kubus_controllers::stateful_set::status::calculate; }
    { use kubus_controllers::table::CONTROLLERS; }
    { use kubus_controllers::taint_eviction::{CONTROLLER, deadline, plan}; }
    { use kubus_controllers::token_secrets::{CONTROLLER, plan}; }
    { use kubus_controllers::ttl_after_finished::{CONTROLLER, plan}; }
    { use kubus_controllers::volumes::{SELECTED_NODE, is_kept_for}; }
    { use kubus_controllers::volumes::claims::{CONTROLLER, Observed, plan}; }
    { use kubus_controllers::volumes::ephemeral::{CONTROLLER, claim_name}; }
    { use kubus_controllers::volumes::local_path::{refusal, volume_for}; }
    { use kubus_controllers::volumes::matching::{find, misfit, reaches}; }
    { use kubus_controllers::volumes::phases::{CONTROLLER, Observed, plan}; }
    { use kubus_controllers::volumes::protection::{CLAIMS, VOLUMES, protect_claim}; }
    { use kubus_fuzz::{Form, TARGETS, Target, target}; }
    { use kubus_fuzz::campaign::{CampaignError, replay, run}; }
    { use kubus_fuzz::corpus::{folder, of}; }
    { use kubus_fuzz::mutation::{INPUT_LIMIT_BYTES, input}; }
    { use kubus_fuzz::trial::{Fault, run}; }
    { use kubus_gateway::Gateway; }
    { use kubus_gateway::activity::{Activity, Busy}; }
    { use kubus_gateway::answer::{Body, BoxError, Form, counted, full, of, refusal, set_type, warn}; }
    { use kubus_gateway::body::{BODY_LIMIT_BYTES, Content, decode, read}; }
    { use kubus_gateway::caller::{Peer, on_behalf, reveal_token, unauthorized}; }
    { use kubus_gateway::document::{Document, json, yaml}; }
    { use kubus_gateway::gateway::{AUDIT_ID, Gateway, asked, bus_error, text}; }
    { use kubus_gateway::health::answer; }
    { use kubus_gateway::listen::{CONNECTION_LIMIT, accept, bind, converse, drain, possible_connections, serve,
        shake_hands}; }
    { use kubus_gateway::metrics::{Metrics, PATH, Standing, answer}; }
    { use kubus_gateway::patience::{Paced, Patient, STALL_MS}; }
    { use kubus_gateway::places::Places; }
    { use kubus_gateway::protobuf::{ProtobufError, decode}; }
    { use kubus_gateway::room::Room; }
    { use kubus_gateway::route::{Route, method, not_allowed, route}; }
    { use kubus_gateway::shape::{Include, Shape}; }
    { use kubus_gateway::tls::{Tls, TlsError, configuration}; }
    { use kubus_gateway::tls::clients::{Clients, Shown}; }
    { use kubus_gateway::tls::issue::{Issued, serving}; }
    { use kubus_gateway::tls::serving::{Serving, ServingFiles}; }
    { use kubus_gateway::upgrade::answer; }
    { use kubus_gateway::upgrade::channels::{ERROR, PROTOCOLS, Protocol, Said}; }
    { use kubus_gateway::upgrade::events::answer; }
    { use kubus_gateway::upgrade::handshake::{Wanted, choose, required, spdy, wanted, web_socket}; }
    { use kubus_gateway::upgrade::spdy::{Connection, Decoder, Encoder, Frame, FrameError, Headers, Stream, StreamClosed,
        StreamReader, StreamWriter}; }
    { use kubus_gateway::upgrade::spdy::connection::Connection; }
    { use kubus_gateway::upgrade::spdy::frame::{CONTROL_LIMIT_BYTES, Decoder, Encoder, Frame, FrameError, PIECE_BYTES};
        }
    { use kubus_gateway::upgrade::spdy::frame::status::{CANCEL, PROTOCOL_ERROR, REFUSED_STREAM}; }
    { use kubus_gateway::upgrade::spdy::headers::{Deflater, HEADERS_LIMIT_BYTES, Headers, Inflater}; }
    { use kubus_gateway::watch::answer; }
    { use kubus_ingress::access_log::{AccessLog, Line}; }
    { use kubus_ingress::backends::{Backends, Found}; }
    { use kubus_ingress::certificates::{CertificateError, Certificates, configuration, read}; }
    { use kubus_ingress::choice::Rests; }
    { use kubus_ingress::cluster::follow; }
    { use kubus_ingress::doors::{Door, is_of_host, is_taken}; }
    { use kubus_ingress::headers::{Origin, REQUEST_ID, forward, strip, upgrade}; }
    { use kubus_ingress::http2::{Clients, PodClient, ToPod}; }
    { use kubus_ingress::lent::{BoxError, Lent}; }
    { use kubus_ingress::metrics::Metrics; }
    { use kubus_ingress::proxy::{PING, Peer, Proxy, client_builder, connector}; }
    { use kubus_ingress::record::{Record, Records}; }
    { use kubus_ingress::rules::Observed; }
    { use kubus_ingress::secrets::follow; }
    { use kubus_ingress::settings::{Settings, Speech, ToTls}; }
    { use kubus_ingress::table::{Key, PathKind, Paths, Route, Table, host_name}; }
    { use kubus_nodeagent::node; }
    { use kubus_nodeagent::agent::{Agent, AgentConfig}; }
    { use kubus_nodeagent::api::{ApiFailure, Change, KubeApi, NodeApi}; }
    { use kubus_nodeagent::api::kube_api::KubeApi; }
    { use kubus_nodeagent::config::{Arguments, RuntimeKind, host_address}; }
    { use kubus_nodeagent::configs::{Config, Configs, Key, Known}; }
    { use kubus_nodeagent::event::{About, COMPONENT, News, Recorder}; }
    { use kubus_nodeagent::eviction::{Evictor, Settings}; }
    { use kubus_nodeagent::eviction::rank::{Candidate, first, is_critical, message}; }
    { use kubus_nodeagent::eviction::signal::{Amount, Pressure, Signal}; }
    { use kubus_nodeagent::eviction::storage::{Written, excess, is_limited, scratch}; }
    { use kubus_nodeagent::eviction::threshold::{HARD, Least, Threshold, ThresholdError, parse}; }
    { use kubus_nodeagent::eviction::watch::{Findings, Watch}; }
    { use kubus_nodeagent::image::ImageFetcher; }
    { use kubus_nodeagent::image::collection::{Policy, candidates, used_percent, wanted_bytes}; }
    { use kubus_nodeagent::image::collector::{CollectError, collect, free_all, run}; }
    { use kubus_nodeagent::image::fetch::ImageFetcher; }
    { use kubus_nodeagent::image::login::{Login, Logins}; }
    { use kubus_nodeagent::image::pulled::{Pulled, PulledImages}; }
    { use kubus_nodeagent::image::reference::{Reference, parse}; }
    { use kubus_nodeagent::network::{CLUSTER_DOMAIN, Network, NetworkConfig, NotReady, dns, remove}; }
    { use kubus_nodeagent::network::content::{Content, name}; }
    { use kubus_nodeagent::network::dns::directory::Directory; }
    { use kubus_nodeagent::network::dns::names::{Meaning, Names, Reply, Wanted, inner}; }
    { use kubus_nodeagent::network::frontend::{Frontend, Place, frontends, local_health, protocol}; }
    { use kubus_nodeagent::network::health::{Health, HealthPorts}; }
    { use kubus_nodeagent::network::ipv6::Ipv6; }
    { use kubus_nodeagent::network::ipv6::rules::{Wanted, content}; }
    { use kubus_nodeagent::network::ipv6::services::{Port, address, datagrams, ports}; }
    { use kubus_nodeagent::network::links::{LIST, Links, TUNNEL_BYTES}; }
    { use kubus_nodeagent::network::policy::{Direction, Guards}; }
    { use kubus_nodeagent::network::protocol::Protocol; }
    { use kubus_nodeagent::network::resolver::{ask_cluster, host_domains}; }
    { use kubus_nodeagent::network::routes::{LISTS, Routes, Surroundings, Way, addresses, listed, metric, script}; }
    { use kubus_nodeagent::network::rules::{HostPorts, frame, guards, names, pods, services}; }
    { use kubus_nodeagent::network::sources::{Sources, guard}; }
    { use kubus_nodeagent::network::subnet::Layout; }
    { use kubus_nodeagent::node::allocatable::Amounts; }
    { use kubus_nodeagent::node::heart::{beat, check}; }
    { use kubus_nodeagent::node::images::{follow, look}; }
    { use kubus_nodeagent::node::local_volumes::{clean, directory}; }
    { use kubus_nodeagent::node::object::{Health, NodeFacts, labels, node, outdated, status}; }
    { use kubus_nodeagent::node::register::keep; }
    { use kubus_nodeagent::pod::{adopt, handler, resize, stop}; }
    { use kubus_nodeagent::pod::backoff::{Backoff, INITIAL_S, MAXIMUM_S, RESET_AFTER_S}; }
    { use kubus_nodeagent::pod::container::{Start, build, hostname, owner, refusal, sandbox}; }
    { use kubus_nodeagent::pod::context::{Context, NodeContext, STARTS_IN_FLIGHT}; }
    { use kubus_nodeagent::pod::definition::hash; }
    { use kubus_nodeagent::pod::env::{EnvError, Needs, Sources, Surroundings, field, needs, resolve, resource}; }
    { use kubus_nodeagent::pod::ephemeral::{all, as_container}; }
    { use kubus_nodeagent::pod::expansion::expand; }
    { use kubus_nodeagent::pod::files::{differ, keep}; }
    { use kubus_nodeagent::pod::hook::Hook; }
    { use kubus_nodeagent::pod::machine::step; }
    { use kubus_nodeagent::pod::message::{Command, Event, Fetched, Found, ImageFailure, Record, StartFailure}; }
    { use kubus_nodeagent::pod::perform::{ContainerStart, doubtful, fetch_image, found, look, prepare_volumes,
        remove_pod, remove_sandbox, resize, signal, start_container, start_sandbox}; }
    { use kubus_nodeagent::pod::probe::{Kind, Outcome, Probes, Tracker}; }
    { use kubus_nodeagent::pod::qos::{Class, amount, class}; }
    { use kubus_nodeagent::pod::resources::limits; }
    { use kubus_nodeagent::pod::restart::{Wants, after_failure, ended_for_good, policy, restarts, wants}; }
    { use kubus_nodeagent::pod::runtime_class::{handler, named}; }
    { use kubus_nodeagent::pod::service_links::{API_NAMESPACE, variables}; }
    { use kubus_nodeagent::pod::state::{Cause, ContainerState, DEFAULT_GRACE_S, Ended, Image, Intent, PodState, Removal,
        Role, Run, Running, Sandbox, Stop, Verdict, Volumes, Waiting, container, containers, spec}; }
    { use kubus_nodeagent::pod::status::{phase, status}; }
    { use kubus_nodeagent::pod::status_writer::StatusWriter; }
    { use kubus_nodeagent::pod::task::{Notice, PodHandle, Reception, spawn}; }
    { use kubus_nodeagent::pod::tokens::{TokenNeed, renew}; }
    { use kubus_nodeagent::pod::view::{ContainerView, View, ViewError}; }
    { use kubus_nodeagent::pod::volumes::{Backing, Claimed, File, MountError, Ownership, VolumeError, apply, bound,
        has_files, in_memory, kept, mounts, needs, ownership, plan, pod_directory, relative, remove, remove_scratch,
        size, termination_log, volume_directory}; }
    { use kubus_nodeagent::runtime::{BindMount, Connection, ContainerSpec, Counters, DialError, ExecSpec, Exit,
        HostCounters, HostFacts, HostPort, ImageInfo, Layer, Limits, Listed, LogQuery, MemoryMount, MemoryVolume,
        NamedImage, NetworkSpec, Observed, Output, Owner, PodNetwork, Processes, PullError, RunState, Runtime,
        RuntimeError, RuntimeEvent, SANDBOX, SandboxInfo, SandboxSpec, Session, SessionId, StartError}; }
    { use kubus_nodeagent::runtime::docker::{DockerRuntime, connect, halt, purge}; }
    { use kubus_nodeagent::runtime::docker::oom::floor; }
    { use kubus_nodeagent::runtime::docker::pause::{ARCHITECTURE, IMAGE, PATH, PROGRAM, archive}; }
    { use kubus_nodeagent::runtime::label::{CLUSTER, CONTAINER_NAME, GRACE_PERIOD, HASH, NODE, POD_NAME, POD_NAMESPACE,
        POD_UID, RESTART_COUNT}; }
    { use kubus_nodeagent::runtime::sim::{Program, SimConfig, SimRuntime}; }
    { use kubus_nodeagent::shutdown::{Periods, end, refusal}; }
    { use kubus_nodeagent::static_pods::run; }
    { use kubus_nodeagent::static_pods::manifest::{ManifestError, Origin, read}; }
    { use kubus_nodeagent::static_pods::mirror::{Mirrors, hash, is_mirror, of}; }
    { use kubus_nodeagent::static_pods::roster::{Act, Roster}; }
    { use kubus_nodeagent::static_pods::source::{Sources, follow}; }
    { use kubus_nodeagent::streams::{StreamFailure, register, serve}; }
    { use kubus_nodeagent::sync::{Pods, run}; }
    { use kubus_nodeagent::upkeep::{CommandLine, Target, Upkeep, run}; }
    { use kubus_nodeagent::usage::{Sample, between, tell}; }
    { use kubus_proto::{ApiError, ApiRequest, ApiResponse, KIND_TABLE, KindRow, Reason, VERSION, Verb}; }
    { use kubus_proto::binding::{BATCH_LIMIT, BINDINGS_PATH, BindingBatch, BindingResults, PodBinding}; }
    { use kubus_proto::chance::{HashMap, HashSet, Order, fraction, now, random, simulate, uuid}; }
    { use kubus_proto::chunk::{CHUNKS_LIMIT, ChunkError, Joiner, split, split_response}; }
    { use kubus_proto::codec::{CodecError, DEPTH_LIMIT, JSON, MSGPACK, OBJECT_DEPTH_LIMIT, decode, decode_borrowed,
        decode_within, encode, reader}; }
    { use kubus_proto::convert::{AUTOSCALER_V1, AUTOSCALER_V2BETA1, BINDING_V1ALPHA1, Conversion, DAEMON_SET_EXTENSIONS,
        DEPLOYMENT_APPS_V1BETA1, DEPLOYMENT_EXTENSIONS, DISRUPTION_BUDGET_V1BETA1, EVENT, INGRESS_V1BETA1,
        REPLICA_SET_EXTENSIONS, REQUEST_V1BETA1, SAME, SLICE_V1BETA1, STATEFUL_SET_APPS_V1BETA1}; }
    { use kubus_proto::defaulting::{items, object, object_or_new, put, put_empty, put_filled}; }
    { use kubus_proto::duration::{age, human}; }
    { use kubus_proto::endpoints::{Endpoints, SERVICE_LABEL, is_ready}; }
    { use kubus_proto::event::{Bookmark, Change, ChangeType, Changes, ScopeBookmark, Selectable}; }
    { use kubus_proto::go_format::{float, json, plain, quoted, sorted, syntax, type_name}; }
    { use kubus_proto::heartbeat::{HEARTBEAT_INTERVAL_MS, Heartbeat}; }
    { use kubus_proto::ingress::{CLASS, CLASS_ANNOTATION, CONTROLLER, DEFAULT_ANNOTATION, is_served, names_secret}; }
    { use kubus_proto::join::{BACKUP_PATH, CONTROL_PLANES, JOIN_CONTROL_PLANE, JOIN_NODE, JOIN_PATH, JoinAnswer,
        JoinRequest, JoiningNode, MEMBERS_PATH, NEXT_ID, SHARED_FILES}; }
    { use kubus_proto::jsonpath::{JsonPathError, Missing, Path, Template, text_of}; }
    { use kubus_proto::kinds::{ALL_VERBS, Fields, KIND_TABLE, KindRow, SCALE, Subresource, VIEW_VERBS, Verb, by_kind,
        by_name, by_plural, status}; }
    { use kubus_proto::kinds::api_service::ROW; }
    { use kubus_proto::kinds::binding::ROW; }
    { use kubus_proto::kinds::certificate_signing_request::ROW; }
    { use kubus_proto::kinds::cluster_role::ROW; }
    { use kubus_proto::kinds::cluster_role_binding::ROW; }
    { use kubus_proto::kinds::component_status::ROW; }
    { use kubus_proto::kinds::config_map::ROW; }
    { use kubus_proto::kinds::controller_revision::ROW; }
    { use kubus_proto::kinds::cron_job::ROW; }
    { use kubus_proto::kinds::csi_driver::ROW; }
    { use kubus_proto::kinds::csi_node::ROW; }
    { use kubus_proto::kinds::csi_storage_capacity::ROW; }
    { use kubus_proto::kinds::custom::{CUSTOM_ROWS_LIMIT, CustomColumn, CustomRow, DEFINITIONS_PATH, Definition,
        ScalePaths, TooManyKinds, intern, of}; }
    { use kubus_proto::kinds::custom_resource_definition::ROW; }
    { use kubus_proto::kinds::daemon_set::ROW; }
    { use kubus_proto::kinds::deployment::ROW; }
    { use kubus_proto::kinds::device_class::ROW; }
    { use kubus_proto::kinds::endpoint_slice::ROW; }
    { use kubus_proto::kinds::endpoints::ROW; }
    { use kubus_proto::kinds::event::ROW; }
    { use kubus_proto::kinds::flow_schema::ROW; }
    { use kubus_proto::kinds::horizontal_pod_autoscaler::{ROW, metrics}; }
    { use kubus_proto::kinds::ingress::ROW; }
    { use kubus_proto::kinds::ingress_class::ROW; }
    { use kubus_proto::kinds::ip_address::ROW; }
    { use kubus_proto::kinds::job::{ROW, display_status}; }
    { use kubus_proto::kinds::lease::ROW; }
    { use kubus_proto::kinds::limit_range::ROW; }
    { use kubus_proto::kinds::mutating_admission_policy::ROW; }
    { use kubus_proto::kinds::mutating_admission_policy_binding::ROW; }
    { use kubus_proto::kinds::mutating_webhook_configuration::ROW; }
    { use kubus_proto::kinds::namespace::ROW; }
    { use kubus_proto::kinds::network_policy::ROW; }
    { use kubus_proto::kinds::node::{ROW, is_ready}; }
    { use kubus_proto::kinds::node_metrics::ROW; }
    { use kubus_proto::kinds::persistent_volume::ROW; }
    { use kubus_proto::kinds::persistent_volume_claim::ROW; }
    { use kubus_proto::kinds::pod::{ROW, display_status}; }
    { use kubus_proto::kinds::pod_disruption_budget::ROW; }
    { use kubus_proto::kinds::pod_metrics::ROW; }
    { use kubus_proto::kinds::pod_template::ROW; }
    { use kubus_proto::kinds::priority_class::ROW; }
    { use kubus_proto::kinds::priority_level_configuration::ROW; }
    { use kubus_proto::kinds::replica_set::ROW; }
    { use kubus_proto::kinds::replication_controller::ROW; }
    { use kubus_proto::kinds::resource_claim::ROW; }
    { use kubus_proto::kinds::resource_claim_template::ROW; }
    { use kubus_proto::kinds::resource_quota::ROW; }
    { use kubus_proto::kinds::resource_slice::ROW; }
    { use kubus_proto::kinds::review::{ACCESS, ALL, LOCAL_ACCESS, SELF, SELF_ACCESS, SELF_RULES, TOKEN, is_one}; }
    { use kubus_proto::kinds::role::ROW; }
    { use kubus_proto::kinds::role_binding::ROW; }
    { use kubus_proto::kinds::runtime_class::ROW; }
    { use kubus_proto::kinds::secret::ROW; }
    { use kubus_proto::kinds::service::ROW; }
    { use kubus_proto::kinds::service_account::ROW; }
    { use kubus_proto::kinds::service_cidr::ROW; }
    { use kubus_proto::kinds::stateful_set::ROW; }
    { use kubus_proto::kinds::storage_class::{ROW, is_default}; }
    { use kubus_proto::kinds::validating_admission_policy::ROW; }
    { use kubus_proto::kinds::validating_admission_policy_binding::ROW; }
    { use kubus_proto::kinds::validating_webhook_configuration::ROW; }
    { use kubus_proto::kinds::versions::{SERVED_VERSIONS, ServedVersion, by_kind, by_plural, old_kind}; }
    { use kubus_proto::kinds::volume_attachment::ROW; }
    { use kubus_proto::kinds::volume_attributes_class::ROW; }
    { use kubus_proto::merge_keys::{MergeType, PLAIN, Rule, of_kind}; }
    { use kubus_proto::names::{SUFFIX_LENGTH, fnv32a, generate, generate_free, safe_encode}; }
    { use kubus_proto::network::{DNS_ADDRESS, SERVICE_CIDR, SERVICE_IPV6_RANGE}; }
    { use kubus_proto::network_policy::{ANNOTATION, Member, Namespaces, Rules, concerns, protocol}; }
    { use kubus_proto::node_affinity::{NodeAffinity, Term}; }
    { use kubus_proto::path::{ResourcePath, asks_to_watch, decode, encode, is_on, query_pairs}; }
    { use kubus_proto::pod_defaults::{default_pod_only, default_pod_spec}; }
    { use kubus_proto::pod_references::{any, refers}; }
    { use kubus_proto::policy_rule::{PolicyRule, break_down, compact, missing, quoted}; }
    { use kubus_proto::proxy::{ProxyPath, ProxyTarget}; }
    { use kubus_proto::quantity::{Format, Quantity, QuantityError}; }
    { use kubus_proto::request::{ATTEMPT_TIMEOUT_MS, ApiRequest, ApiResponse, CHUNK_BYTES, Chunk, Holding, Method,
        OBJECT_LIMIT_BYTES, REQUEST_TIMEOUT_MS}; }
    { use kubus_proto::selector::{FieldSelector, Operator, Requirement, Selector, SelectorError, is_dns_label,
        is_dns_subdomain, is_label_value, is_qualified_name}; }
    { use kubus_proto::server_status::{BOOTSTRAP_ROLES_PATH, STATUS_PATH, ServerStatus}; }
    { use kubus_proto::static_pod::{HASH, MIRROR, SEEN, SOURCE, is_mirror}; }
    { use kubus_proto::status::{ApiError, Cause, Reason, qualified}; }
    { use kubus_proto::storage::{CLASS_ANNOTATION, HOSTNAME, LOCAL_FINALIZER, LOCAL_FOLDER, LOCAL_PROVISIONER,
        VOLUME_PROTECTION, class_of_claim, class_of_volume}; }
    { use kubus_proto::stream::{FRAME_BYTES, Frame, KEEPALIVE_MS, OPEN_TIMEOUT_MS, OpenStream, Operation, STREAM_ACCEPT,
        StreamTicket, WINDOW_FRAMES}; }
    { use kubus_proto::stream::channel::{RESIZE, STDERR, STDIN, STDOUT}; }
    { use kubus_proto::subject::{APISERVER_QUEUE, BOOKMARKS, EMPTY, ENDED, HEARTBEATS, INBOXES, Route, TOUCHES, USAGES,
        api, api_all, api_identity, event, events_of, heartbeat, inbox, metrics_answer, metrics_question, node_identity,
        node_of, open_stream, raft, scope_bookmark, stream_down, stream_up, token, touch, untoken, usage}; }
    { use kubus_proto::table::{AGE, CREATED, Column, NAME, boolean, integer, table, text, wide}; }
    { use kubus_proto::toleration::{Effect, Taint, Toleration, tolerated}; }
    { use kubus_proto::usage::{ContainerUsage, DiskUsage, NodeUsage, PodUsage, USAGE_INTERVAL_MS, Usage}; }
    { use kubus_proto::user::{Credential, OnBehalf, UserInfo}; }
    { use kubus_scheduler::budget::{Budget, breaking}; }
    { use kubus_scheduler::change::{Change, Listing}; }
    { use kubus_scheduler::claim_users::ClaimUsers; }
    { use kubus_scheduler::cluster::{BusCluster, Cluster, Note}; }
    { use kubus_scheduler::cluster_event::ClusterEvent; }
    { use kubus_scheduler::condition::ConditionWrite; }
    { use kubus_scheduler::configuration::{ConfigurationError, load, parse}; }
    { use kubus_scheduler::crowds::{Crowd, Crowds}; }
    { use kubus_scheduler::cycle::{Placement, enough_feasible, schedule}; }
    { use kubus_scheduler::decision::{Decision, Outcome, SCHEDULER_ERROR, UNSCHEDULABLE}; }
    { use kubus_scheduler::executor::{Executor, ExecutorError, INPUT_LIMIT, Input}; }
    { use kubus_scheduler::fit_error::{FitError, Fruitless, Reasons}; }
    { use kubus_scheduler::host_port::{HostPort, collide}; }
    { use kubus_scheduler::node::{NodeInfo, NodeSpec, Usage}; }
    { use kubus_scheduler::nominations::Nominations; }
    { use kubus_scheduler::plugins::{Case, Displace, Filter, MAX_SCORE, NODE_AFFINITY, PLUGINS, Plugin, PluginSet,
        Prepare, Prepared, Rejection, SOCIABLE, Score, VolumeStep, WIDE}; }
    { use kubus_scheduler::pod::{ObservedPod, POD_SCHEDULED, PREEMPTED_REASON, PodClaim, PodInfo, Refusal, Rules,
        SCHEDULER_NAME, Standing}; }
    { use kubus_scheduler::pod_affinity::{Labels, PodAffinity, PodTerm, selector}; }
    { use kubus_scheduler::preemption::{Eviction, find}; }
    { use kubus_scheduler::profile::Profile; }
    { use kubus_scheduler::queue::{FIRST_BACKOFF_MS, LONGEST_BACKOFF_MS, LONGEST_UNSCHEDULABLE_MS, Queue, QueueLength};
        }
    { use kubus_scheduler::recorder::{EventKind, EventWrite, Recorder, reference}; }
    { use kubus_scheduler::replica::{LEASE, run}; }
    { use kubus_scheduler::resources::{Demand, ResourceList, Resources, SCORED_CPU_MILLI, SCORED_MEMORY_BYTES,
        is_sidecar}; }
    { use kubus_scheduler::scheduler::{ANSWER_LIMIT_MS, CONFIRMATION_LIMIT_MS, Change, DOUBT_LIMIT_MS, Decision,
        NodeChange, Outcome, PodChange, Scheduler, VOLUME_LIMIT_MS}; }
    { use kubus_scheduler::snapshot::{Freed, Snapshot}; }
    { use kubus_scheduler::spread_rule::SpreadRule; }
    { use kubus_scheduler::surroundings::{Namespaces, ObjectChange, Shelf, SurroundingChange, Surroundings}; }
    { use kubus_scheduler::topology::{HOSTNAME, NOWHERE, Places, Topologies, ZONE}; }
    { use kubus_scheduler::traits::Traits; }
    { use kubus_scheduler::volume::{Claim, Class, SELECTED_NODE, Volume}; }
    { use kubus_scheduler::volume_wait::{Assignment, VolumeWaits}; }
    { use kubus_scheduler::watch::spawn_all; }
    { use kubus_scheduler::why::{Cluster, Said}; }
    { use kubus_testbed::{Delay, Host, Link, Size, Testbed}; }
    { use kubus_testbed::command::{feed, output, run}; }
    { use kubus_testbed::images::{ensure, tags}; }
    { use kubus_testbed::network::Link; }
    { use kubus_tests::{Cluster, clients_available, docker_available, images, nats_available, seed, testbed}; }
    { use kubus_tests::chaos::{Outcome, Seen, credentials, run}; }
    { use kubus_tests::chaos::absences::{Absence, Absences, judge}; }
    { use kubus_tests::chaos::changes::{Changes, set, settle}; }
    { use kubus_tests::chaos::faults::{Fault, Step, schedule}; }
    { use kubus_tests::chaos::pods::{begin, containers, hosts_of, judge, settle, strays}; }
    { use kubus_tests::chaos::report::{Sample, html, markdown, memory}; }
    { use kubus_tests::chaos::workload::{Record, Workload}; }
    { use kubus_tests::cluster::{Cluster, nft, program, text}; }
    { use kubus_tests::history::{Call, What, check}; }
    { use kubus_tests::https::{Answer, Connection, Http, Https, Identity, Lines, request}; }
    { use kubus_tests::lookup::{Asker, address}; }
    { use kubus_tests::operator::{Error, INDEX, WebsiteSpec, WebsiteStatus, install, run}; }
    { use kubus_tests::relay::{Faults, Relay}; }
    { use kubus_tests::story::{Client, Difference, Said, Story, compare, tell}; }
    { use kubus_tests::tools::{find, python_client, versions}; }
    { use kubus_tests::traffic::{Outcome, Traffic, within}; }
    { use kubus_tests::transcript::{assert_reads_like, reads_like}; }
    { use kubus_tests::tutorial::{Page, Part, follow}; }
};

// Paths that release 0.2.0 added, and whose items have moved to another crate. cargo-semver-checks cannot follow those.
#[rustfmt::skip]
const _: () = {
    { use kubus_cli::cluster::{Backend, NetworkArgs, RecoverArgs, RotateArgs, SettingsArgs}; }
    { use kubus_cli::resource_args::closest_match; }
    { use kubus_runtime::subprocess::{run, run_with_input}; }
};
