//! Two members on loopback, with a stand-in for NATS.

use super::*;
use crate::raft::liveness::Liveness;
use crate::raft::liveness::heartbeat::{self, Heartbeats};
use futures::StreamExt;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const DEADLINE: Duration = Duration::from_secs(30);

struct Ca(CertifiedIssuer<'static, KeyPair>, tempfile::TempDir);

impl Ca {
    fn new() -> Self {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(
            parameters,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
        )
        .expect("a CA");
        Self(issuer, tempfile::tempdir().expect("a directory"))
    }

    fn issue(&self, name: &str, trusted: &Ca) -> PeerIdentity {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let issued = CertificateParams::new(["127.0.0.1".to_owned()]).and_then(|new| new.signed_by(&key, &self.0));
        let [certificate, key] =
            [("crt", issued.expect("a certificate").pem()), ("key", key.serialize_pem())].map(|(extension, pem)| {
                let path = self.1.path().join(name).with_extension(extension);
                std::fs::write(&path, pem).map(|()| path).expect("a file")
            });
        PeerIdentity::load(&trusted.0.pem(), certificate, key).expect("an identity")
    }

    /// A member that responds with `direct`, but never to the RPC `hang`.
    async fn member(&self, name: &str) -> (Arc<Direct>, AbortOnDropHandle<()>) {
        let direct = Direct::bind(([127, 0, 0, 1], 0).into(), self.issue(name, self)).await.expect("a port");
        let serving = direct.listener.clone().run(Arc::new(|rpc, _| match rpc.as_str() {
            "hang" => std::future::pending().boxed(),
            _ => std::future::ready("direct".into()).boxed(),
        }));
        (direct, AbortOnDropHandle::new(tokio::spawn(serving)))
    }
}

/// Passes introductions on to one member, and responds to other RPCs with `nats`.
struct Nats {
    to: Arc<Direct>,
    is_up: AtomicBool,
}

impl Transport for Nats {
    fn ask(&self, target: u64, rpc: &str, frame: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let endpoint = || Ok::<_, String>(self.to.listener.introduce(&frame));
        std::future::ready(match rpc {
            _ if !self.is_up.load(Ordering::Relaxed) => Err(CallError::Absent(target)),
            heartbeat::RPC => Ok(rmp_serde::to_vec(&endpoint()).expect("encodes").into()),
            _ => Ok("nats".into()),
        })
        .boxed()
    }

    fn publish(&self, _: String, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("no test publishes")
    }

    fn max_payload(&self) -> usize {
        usize::MAX
    }
}

#[tokio::test]
async fn rpcs_go_directly_only_while_the_connection_and_nats_both_work() {
    let ca = Ca::new();
    let ((direct, _own), (other, serving)) = (ca.member("a").await, ca.member("b").await);
    let nats = Arc::new(Nats { to: other, is_up: AtomicBool::new(true) });
    let liveness = Arc::<Liveness>::default();
    tokio::spawn(Heartbeats { id: 1, liveness, nats: nats.clone(), direct: Some(direct.clone()) }.follow(2));
    let transport = DirectFirst { direct, nats: nats.clone() };
    let ask = |rpc| transport.ask(2, rpc, Bytes::new(), DEADLINE);
    let becomes = async |expected: Result<&'static str, CallError>| {
        let polling = async {
            while ask(rpc::APPEND).await != expected.clone().map(Bytes::from) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(timeout(DEADLINE, polling).await.is_ok(), "{expected:?}");
    };
    becomes(Ok("direct")).await;
    assert_eq!(ask(rpc::VOTE).await, Ok("nats".into()));

    nats.is_up.store(false, Ordering::Relaxed);
    becomes(Err(CallError::Absent(2))).await;
    nats.is_up.store(true, Ordering::Relaxed);
    becomes(Ok("direct")).await;

    let mut unanswered = ask("hang");
    assert!((&mut unanswered).now_or_never().is_none());
    drop(serving);
    assert_eq!(unanswered.await, Ok("nats".into()), "a call outlives its connection");
}

#[tokio::test]
async fn a_peer_needs_a_certificate_of_the_ca_and_a_recent_introduction() {
    let (ca, other_ca) = (Ca::new(), Ca::new());
    let (member, _serving) = ca.member("member").await;
    let (user, stranger, peer) = (ca.issue("user", &ca), other_ca.issue("stranger", &ca), ca.issue("peer", &ca));
    for (identity, introduced, expected) in [(&user, &peer, 0), (&stranger, &stranger, 0), (&peer, &peer, 1)] {
        let (address, _) = member.listener.introduce(introduced.key_id.as_bytes());
        let (sender, writing, responses) = frames::split(identity.connect(address).await.expect("connects").0);
        tokio::spawn(writing);
        sender.send(1, rpc::APPEND, &[]).await;
        let received = responses.take_while(|frame| std::future::ready(frame.is_ok())).count();
        assert_eq!(timeout(DEADLINE / 2, received).await.expect("the member closes the connection"), expected);
    }
}
