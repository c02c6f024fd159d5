//! Asks every control plane on every port. Through one NATS server, a network fault looks like a lost quorum.

use super::{hosts, members};
use crate::Home;
use crate::config::spec::{ClusterSpec, ControlPlane, GATEWAY_PORT};
use crate::processes::up;
use futures::future::join_all;
use kubus_client::internal::http::{ClientBuilder, Redirects, Timeout};
use kubus_client::{Bus, BusError, Credentials};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Long enough for two lost SYNs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Which ports of a member accept connections from this host.
#[derive(Clone, Debug)]
pub struct Ports {
    member: ControlPlane,
    open: Vec<u16>,
    closed: Vec<u16>,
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
        let attempts = numbers.iter().map(|port| timeout(PROBE_TIMEOUT, TcpStream::connect((member.address, *port))));
        let attempts = join_all(attempts).await;
        let mut ports = Self { member, open: Vec::new(), closed: Vec::new() };
        for (port, attempt) in numbers.into_iter().zip(attempts) {
            match attempt {
                Ok(Ok(_)) => ports.open.push(port),
                _ => ports.closed.push(port),
            }
        }
        ports
    }

    pub fn responds(&self) -> bool {
        !self.open.is_empty()
    }
}

impl std::fmt::Display for Ports {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |ports: &[u16]| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        write!(f, "member {} ({}) ", self.member.id, self.member.address)?;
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

    pub fn quorum(&self) -> Quorum {
        if self.0.iter().any(|response| response.has_quorum == Some(true)) {
            return Quorum::Working;
        }
        // This host's members count even while they are stopped, since they can be started.
        let local = self.0.iter().filter(|response| response.is_local).count();
        let others: Vec<_> = self.0.iter().filter(|response| !response.is_local && response.ports.responds()).collect();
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
            lines += &format!("\n    {}{quorum}", response.ports);
        }
        lines
    }

    /// What to do on a host that reaches no leader.
    pub fn advice(&self) -> String {
        let is_excluded = self
            .0
            .iter()
            .any(|response| !response.is_local && response.rejects_host && response.has_quorum == Some(true));
        let advice = match self.quorum() {
            Quorum::Working if is_excluded => {
                "the cluster has a quorum, but rejects this host's credentials. Run `kubus member list` there; if a recovery \
                 or a removal has dropped this host, run `kubus leave --force` here and join again"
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
            Quorum::Lost => {
                "too few members respond; check this host's network, and start the others. Only if you know that they are \
                 gone for good, run: kubus recover"
            }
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

/// The saved members, and those that joined or moved so recently that only an API server has their address.
async fn known_members(spec: &ClusterSpec, home: &Home) -> Vec<ControlPlane> {
    let mut known = spec.control_planes.clone();
    let list = async { hosts::list(&up::connect(home).await?, "resourceVersion=0").await };
    if !spec.is_on_one_machine()
        && let Ok(Ok(list)) = timeout(PROBE_TIMEOUT, list).await
    {
        let is_new = |listed: &ControlPlane| spec.control_planes.iter().all(|saved| saved.address != listed.address);
        known.extend(hosts::control_planes(&list).into_iter().filter(is_new));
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
    Response { ports, is_local: member.address == spec.advertised_address(), has_quorum, rejects_host }
}

/// Whether a linearizable read succeeds through this member's NATS server.
async fn ask_nats(credentials: &Credentials, member: ControlPlane) -> Result<bool, BusError> {
    let servers = vec![format!("tls://{}", SocketAddr::new(member.address, member.client))];
    let bus = Bus::connect(&Credentials { servers, ..credentials.clone() }).await?;
    Ok(members::read_from_quorum(&bus).await.is_ok())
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

    /// A letter for each member: `l` is local and stopped, `-` is silent, `?` only accepts a connection, and `q` and `n`
    /// report a quorum and none.
    fn survey(members: &str) -> Survey {
        let response = |(id, letter): (u8, char)| {
            let mut closed = vec![6222, 7222];
            let open = Vec::from_iter(closed.pop_if(|_| "?qn".contains(letter)));
            Response {
                ports: Ports { member: ControlPlane::on_host(id.into(), [192, 0, 2, id].into()), open, closed },
                is_local: letter == 'l',
                has_quorum: "qn".contains(letter).then_some(letter == 'q'),
                rejects_host: false,
            }
        };
        Survey((1..).zip(members.chars()).map(response).collect())
    }

    #[test]
    fn recovery_is_suggested_only_if_no_quorum_is_possible() {
        for (expected, clusters) in [
            (Quorum::Working, "lqq lq- lq---"),
            (Quorum::Possible, "ln lnn ln- l?? l?- l?--- lnn--"),
            (Quorum::Lost, "l lll l- l-- ln-- ln---"),
        ] {
            for members in clusters.split(' ') {
                assert_eq!(survey(members).quorum(), expected, "{members}");
                assert_eq!(survey(members).advice().contains("recover"), expected == Quorum::Lost, "{members}");
            }
        }
    }

    #[test]
    fn only_a_host_that_the_quorum_rejects_is_told_to_join_again() {
        let mut survey = survey("lq-");
        assert!(!survey.advice().contains("leave"));
        survey.0[1].rejects_host = true;
        assert!(survey.advice().contains("kubus leave --force"));
    }

    #[test]
    fn survey_names_the_ports_of_each_other_member() {
        assert_eq!(
            survey("l?-").lines(),
            "\n    member 2 (192.0.2.2) responds on 7222, but not on 6222\n    member 3 (192.0.2.3) does not respond on 6222, 7222"
        );
    }
}
