//! Asks every control plane on every port. Through one NATS server, a network fault looks like a lost quorum.

use super::{api_address, hosts, members};
use crate::config::spec::{ClusterSpec, ControlPlane, GATEWAY_PORT};
use crate::membership::link::{self, Outcome, PROBE_TIMEOUT};
use crate::{Home, connection};
use futures::future::join_all;
use kubus_client::{Bus, BusError, Credentials};
use kubus_http::client::{ClientBuilder, Redirects, Timeout};
use kubus_proto::proxy::KUBELET_PORT;
use kubus_proto::server_status::{Health, Member};
use std::net::SocketAddr;
use tokio::time::timeout;

/// A silent host may only be partitioned, so the commands that would drop it are not suggested.
const SEE_MANUAL: &str = "see \"Recovery\" in the manual";

/// Which ports of a member accept connections from this host.
#[derive(Clone, Debug)]
pub struct Ports {
    member: ControlPlane,
    open: Vec<u16>,
    closed: Vec<u16>,
    /// Whether its host has refused a connection to NATS, rather than ignored it.
    refuses: bool,
}

impl Ports {
    /// A connection counts even if nothing follows, since a stalled process can resume.
    pub async fn probe(spec: &ClusterSpec, member: ControlPlane) -> Self {
        let mut numbers = vec![member.client, member.route];
        // On one machine, the other ports belong to no particular member.
        if !spec.is_on_one_machine() {
            numbers.push(GATEWAY_PORT);
            numbers.extend(spec.peer_port());
        }
        let attempts = numbers.iter().map(|port| link::connect((member.address, *port).into()));
        let attempts = join_all(attempts).await;
        let refuses = matches!(attempts[0], Err(Outcome::Refused));
        let mut ports = Self { member, open: Vec::new(), closed: Vec::new(), refuses };
        for (port, attempt) in numbers.into_iter().zip(attempts) {
            match attempt {
                Ok(_) => ports.open.push(port),
                _ => ports.closed.push(port),
            }
        }
        ports
    }

    /// Whether its host is up, and Kubus is not.
    pub fn is_stopped(&self) -> bool {
        self.refuses && !self.responds()
    }

    pub fn responds(&self) -> bool {
        !self.open.is_empty()
    }
}

/// Words that follow the host.
impl std::fmt::Display for Ports {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |ports: &[u16]| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        match (&self.open[..], &self.closed[..]) {
            ([], closed) => write!(f, "does not respond on {}", list(closed)),
            (open, []) => write!(f, "responds on {}", list(open)),
            (open, closed) => write!(f, "responds on {}, but not on {}", list(open), list(closed)),
        }
    }
}

/// What one member shows.
#[derive(Clone, Debug)]
struct Response {
    ports: Ports,
    is_local: bool,
    /// Whether it reaches a quorum; `None` if neither its NATS server nor its gateway could be asked.
    has_quorum: Option<bool>,
    /// Whether its NATS server rejects this host's credentials, which no network fault makes it do.
    rejects_host: bool,
    /// Whether its host is up, but a firewall hides all its ports.
    is_filtered: bool,
    /// Whether the user has declared it lost.
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    Working,
    /// None was seen, but the members that respond may have one, or form one later.
    Possible,
    /// As far as this host can tell. A host that is cut off on all ports sees the same.
    Lost,
}

/// The responses of all members.
pub struct Survey(Vec<Response>);

impl Survey {
    /// It needs none of this host's processes.
    pub async fn take(home: &Home) -> anyhow::Result<Self> {
        let spec = ClusterSpec::existing(home)?;
        let credentials = Credentials::load(&home.credentials("admin"))?;
        let known = known_members(&spec, home).await;
        Ok(Self(join_all(known.into_iter().map(|member| ask(&spec, &credentials, member))).await))
    }

    /// Disregards these members, unless one reports a quorum.
    pub fn declare_lost(&mut self, ids: &[u64]) -> anyhow::Result<()> {
        for response in self.0.iter_mut().filter(|response| !response.is_local) {
            response.is_lost = ids.contains(&response.ports.member.id);
        }
        for id in ids {
            let is_known = self.0.iter().any(|response| response.is_lost && response.ports.member.id == *id);
            anyhow::ensure!(is_known, "--lost: no other host has member {id}{}", self.lines());
        }
        Ok(())
    }

    /// The other hosts' members that have not said whether they have a quorum, or that are declared lost.
    fn silent(&self) -> impl Iterator<Item = &Response> {
        self.0.iter().filter(|response| !response.is_local && (response.has_quorum.is_none() || response.is_lost))
    }

    /// The flag that declares them lost.
    fn lost_flag(&self) -> String {
        let ids: Vec<String> = self.silent().map(|response| response.ports.member.id.to_string()).collect();
        format!("--lost {}", ids.join(","))
    }

    /// Fails unless each silent member is declared lost. A refused connection proves nothing either: firewalls send those.
    pub fn check_silent_are_lost(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.silent().all(|response| response.is_lost),
            "members that do not respond may still be running, so nothing was changed{}\nIf this host is only cut off from \
             them, a recovery starts a second cluster. Make sure that each is lost or stopped, and then add: {}",
            self.lines(),
            self.lost_flag()
        );
        Ok(())
    }

    pub fn quorum(&self) -> Quorum {
        if self.0.iter().any(|response| response.has_quorum == Some(true)) {
            return Quorum::Working;
        }
        // This host's members count even while they are stopped, since they can be started.
        let local = self.0.iter().filter(|response| response.is_local).count();
        let others = self.0.iter().filter(|response| !response.is_local && !response.is_lost);
        let others: Vec<_> = others.filter(|response| response.ports.responds() || response.is_filtered).collect();
        let is_majority = !others.is_empty() && local + others.len() > self.0.len() / 2;
        // Such a member may have a quorum with members that this host does not reach.
        let is_any_unknown = others.iter().any(|response| response.has_quorum.is_none());
        if is_majority || is_any_unknown { Quorum::Possible } else { Quorum::Lost }
    }

    /// An indented line for each member of another host, each after a line break.
    pub fn lines(&self) -> String {
        let mut lines = String::new();
        for response in self.0.iter().filter(|response| !response.is_local) {
            let quorum = if response.has_quorum == Some(true) { "; it has a quorum" } else { "" };
            let filtered = if response.is_filtered { "; its host is up, so a firewall drops these ports" } else { "" };
            let ControlPlane { id, address, .. } = response.ports.member;
            lines += &format!("\n    member {id} ({address}) {}{quorum}{filtered}", response.ports);
        }
        lines
    }

    /// Whether a member with a quorum rejects this host's credentials.
    fn is_excluded(&self) -> bool {
        self.0.iter().any(|response| !response.is_local && response.rejects_host && response.has_quorum == Some(true))
    }

    /// What to do on a host that reaches no leader.
    pub fn advice(&self) -> String {
        let is_silent =
            |response: &Response| !response.is_local && !response.ports.responds() && !response.ports.refuses;
        let advice = match self.quorum() {
            Quorum::Working if self.is_excluded() => {
                "the cluster has a quorum, but rejects this host's credentials. Run `kubus member list` there; if a recovery \
                 or a removal has dropped this host, run `kubus token create --control-plane` there and `kubus join TOKEN` \
                 here, which keeps this host's volumes"
            }
            Quorum::Working => {
                "the cluster has a quorum; check this host's processes, and the network and firewalls between the control planes"
            }
            Quorum::Possible => {
                "members that may form a quorum respond; check the network and firewalls between the control planes, and run \
                 `kubus status` on each"
            }
            Quorum::Lost if self.0.iter().all(|response| response.is_local) => {
                "start the members with `kubus up`. If most of their stores are lost, run: kubus recover"
            }
            Quorum::Lost if self.0.iter().any(is_silent) => &format!(
                "too few members respond; check this host's network, and start the others. If they are lost, {SEE_MANUAL}"
            ),
            Quorum::Lost => &format!(
                "too few members respond; check this host's network, and start the others. Only if you know that they are \
                 gone for good, run: kubus recover {}",
                self.lost_flag()
            ),
        };
        format!("{advice}{}", self.lines())
    }
}

/// [`Survey::advice`] of a new survey.
pub async fn advice(home: &Home) -> String {
    match Survey::take(home).await {
        Ok(survey) => survey.advice(),
        Err(error) => format!("cannot ask the other members: {error:#}"),
    }
}

/// Whether the cluster works, but rejects this control plane's credentials, as it does after a removal or a recovery.
pub async fn is_excluded(home: &Home) -> bool {
    // A survey waits for every silent member, so a host that works skips it.
    members::connect_to_quorum(home).await.is_err() && Survey::take(home).await.is_ok_and(|survey| survey.is_excluded())
}

/// For a host that has a quorum: the problem, if an unreachable member has one too and rejects this host. That happens
/// when a majority that was declared lost returns.
pub async fn split(spec: &ClusterSpec, home: &Home, members: &[Member]) -> Option<String> {
    let is_unreachable = |id| members.iter().any(|member| member.id == id && member.health == Health::Unreachable);
    let survey = rejecting_members(spec, home, is_unreachable).await?;
    survey.is_excluded().then(|| {
        format!(
            "the cluster is split: another part was recovered without this host, and both parts accept writes. On each host of \
             this part, run `kubus join TOKEN` with a control plane's token of that part, which keeps the host's volumes{}",
            survey.lines()
        )
    })
}

/// Whether another saved member has a quorum and rejects this host. It needs none of this host's processes, and does not
/// ask the healthy ones of `members`.
pub async fn is_rejected(spec: &ClusterSpec, home: &Home, members: &[Member]) -> bool {
    let is_in_doubt = |id| !members.iter().any(|member| member.id == id && member.health == Health::Healthy);
    rejecting_members(spec, home, is_in_doubt).await.is_some_and(|survey| survey.is_excluded())
}

/// Surveys those of the other hosts' members that `is_asked` selects, and whose NATS server rejects this host.
async fn rejecting_members(spec: &ClusterSpec, home: &Home, is_asked: impl Fn(u64) -> bool) -> Option<Survey> {
    let credentials = &Credentials::load(&home.credentials("admin")).ok()?;
    let others = spec.control_planes.iter().filter(|member| member.address != spec.advertised_address());
    let asked: Vec<ControlPlane> = others.filter(|member| is_asked(member.id)).copied().collect();
    let responses = asked.into_iter().map(|member| async move {
        // A whole survey would wait longer for a silent host.
        let connection = timeout(PROBE_TIMEOUT, connect(credentials, member)).await;
        if matches!(connection, Ok(Err(BusError::Refused { .. }))) {
            Some(ask(spec, credentials, member).await)
        } else {
            None
        }
    });
    Some(Survey(join_all(responses).await.into_iter().flatten().collect()))
}

/// The saved members, and those that joined or moved so recently that only an API server has their address.
async fn known_members(spec: &ClusterSpec, home: &Home) -> Vec<ControlPlane> {
    let mut known = spec.control_planes.clone();
    let list = async { hosts::last_known(&connection::connect(home).await?).await };
    if !spec.is_on_one_machine()
        && let Ok(Ok(list)) = timeout(PROBE_TIMEOUT, list).await
    {
        let is_new = |listed: &ControlPlane| spec.control_planes.iter().all(|saved| saved.address != listed.address);
        known.extend(list.into_iter().filter(is_new));
    }
    known
}

async fn ask(spec: &ClusterSpec, credentials: &Credentials, member: ControlPlane) -> Response {
    let (ports, over_nats) = tokio::join!(Ports::probe(spec, member), ask_nats(credentials, member));
    let rejects_host = matches!(over_nats, Err(BusError::Refused { .. }));
    let mut has_quorum = over_nats.ok();
    if has_quorum != Some(true) && ports.open.contains(&GATEWAY_PORT) {
        let address = SocketAddr::new(member.address, GATEWAY_PORT);
        let ca = credentials.certificate_authority.clone();
        let is_ready = tokio::task::spawn_blocking(move || ask_gateway(address, &ca)).await;
        has_quorum = is_ready.ok().flatten().or(has_quorum);
    }
    let is_filtered = !ports.responds() && !ports.refuses && is_host_up(spec, member).await;
    let is_local = member.address == spec.advertised_address();
    Response { ports, is_local, has_quorum, rejects_host, is_filtered, is_lost: false }
}

/// Whether the member's kernel responds at the kubelet's port, or to ARP, which firewalls let through.
async fn is_host_up(spec: &ClusterSpec, member: ControlPlane) -> bool {
    let local = spec.address;
    let arp = tokio::task::spawn_blocking(move || api_address::is_neighbor(local, member.address));
    let (arp, tcp) = tokio::join!(arp, link::connect((member.address, KUBELET_PORT).into()));
    matches!(arp, Ok(true)) || matches!(tcp, Ok(_) | Err(Outcome::Refused))
}

/// Whether a linearizable read succeeds through this member's NATS server.
async fn ask_nats(credentials: &Credentials, member: ControlPlane) -> Result<bool, BusError> {
    Ok(members::read_from_quorum(&connect(credentials, member).await?).await.is_ok())
}

async fn connect(credentials: &Credentials, member: ControlPlane) -> Result<Bus, BusError> {
    let servers = vec![format!("tls://{}", SocketAddr::new(member.address, member.client))];
    Bus::connect(&Credentials { servers, ..credentials.clone() }).await
}

/// Whether the gateway is ready, which it is while its API server follows a leader.
fn ask_gateway(address: SocketAddr, ca: &str) -> Option<bool> {
    let builder = ClientBuilder::direct().trusting(ca.as_bytes()).ok()?;
    let agent = builder.blocking(Timeout::Request(PROBE_TIMEOUT), Redirects::Never);
    Some(agent.get(format!("https://{address}/readyz")).call().ok()?.status().is_success())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each member: `l` is local and stopped, `-` is stopped, `s` is silent, `f` is filtered, `?` only
    /// accepts a connection, and `q` and `n` report a quorum and none.
    fn survey(members: &str) -> Survey {
        let response = |(id, letter): (u8, char)| {
            let mut closed = vec![6222, 7222];
            let open = Vec::from_iter(closed.pop_if(|_| "?qn".contains(letter)));
            Response {
                ports: Ports {
                    member: ControlPlane::on_host(id.into(), [192, 0, 2, id].into()),
                    open,
                    closed,
                    refuses: letter == '-',
                },
                is_local: letter == 'l',
                has_quorum: "qn".contains(letter).then_some(letter == 'q'),
                rejects_host: false,
                is_filtered: letter == 'f',
                is_lost: false,
            }
        };
        Survey((1..).zip(members.chars()).map(response).collect())
    }

    #[test]
    fn recovery_is_suggested_only_if_no_quorum_is_possible() {
        for (expected, clusters) in [
            (Quorum::Working, "lqq lq- lq---"),
            (Quorum::Possible, "ln lnn ln- l?? l?- l?--- lnn-- lff lf-"),
            (Quorum::Lost, "l lll l- l-- ln-- ln---"),
        ] {
            for members in clusters.split(' ') {
                assert_eq!(survey(members).quorum(), expected, "{members}");
                assert_eq!(survey(members).advice().contains("recover"), expected == Quorum::Lost, "{members}");
            }
        }
    }

    #[test]
    fn recovery_is_allowed_but_not_suggested_if_members_are_silent() {
        assert_eq!(survey("lss").quorum(), Quorum::Lost);
        assert!(!survey("ls-").advice().contains("recover"));
    }

    #[test]
    fn recovery_needs_each_silent_or_stopped_member_declared_lost() {
        assert!(survey("lll").check_silent_are_lost().is_ok());
        let mut survey = survey("lns--");
        for declared in [&[][..], &[3], &[3, 4]] {
            survey.declare_lost(declared).expect("known members");
            let refusal = survey.check_silent_are_lost().expect_err("refused").to_string();
            assert!(refusal.ends_with("--lost 3,4,5"), "{refusal}");
        }
        survey.declare_lost(&[3, 4, 5]).expect("known members");
        assert!(survey.check_silent_are_lost().is_ok());
    }

    #[test]
    fn lost_members_are_disregarded_unless_they_have_a_quorum() {
        for (members, expected) in [("lf?", Quorum::Lost), ("lfq", Quorum::Working)] {
            let mut survey = survey(members);
            assert!(survey.declare_lost(&[1]).is_err() && survey.declare_lost(&[2, 3]).is_ok());
            assert_eq!(survey.quorum(), expected);
        }
    }

    #[test]
    fn only_a_host_that_the_quorum_rejects_is_told_to_join_again() {
        let mut survey = survey("lq-");
        assert!(!survey.advice().contains("kubus join"));
        survey.0[1].rejects_host = true;
        assert!(survey.advice().contains("kubus join") && !survey.advice().contains("leave"));
    }

    #[test]
    fn survey_names_the_ports_of_each_other_member() {
        assert_eq!(
            survey("l?-").lines(),
            "\n    member 2 (192.0.2.2) responds on 7222, but not on 6222\n    member 3 (192.0.2.3) does not respond on 6222, 7222"
        );
    }
}
