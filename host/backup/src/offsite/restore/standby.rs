//! The standby as a source of a claim whose node has failed.

use crate::offsite::survey::{LocalVolume, Survey};
use jiff::Timestamp;
use kubus_api::standby::{Cause, Protection, VolumeStandby, are_standbys_newest};
use kubus_client::{Patch, Unless};
use kubus_host::Admin;
use kubus_proto::Reason;

/// A standby that has a complete copy on a ready node.
#[derive(Clone, Copy, Debug)]
pub struct Promotable<'a> {
    pub object: &'a VolumeStandby,
    pub node: &'a str,
    /// The time of its data, once the standby has reported it.
    pub time: Option<Timestamp>,
}

impl<'a> Promotable<'a> {
    pub fn find(survey: &'a Survey, volume: &LocalVolume) -> Option<Self> {
        let object = survey.standbys.get(volume.name())?;
        let spec = &object.spec;
        if spec.primary != volume.node {
            // The PersistentVolume has yet to follow.
            let promotion = spec.promotion.as_ref().filter(|last| last.from == volume.node && !last.is_complete)?;
            return Some(Self { object, node: &spec.primary, time: Some(promotion.round.time) });
        }
        let has_copy = matches!(object.protection(), Protection::Current | Protection::Behind(_));
        let is_ready = survey.nodes.get(&spec.standby)?.is_ready;
        (has_copy && is_ready).then(|| Self { object, node: &spec.standby, time: object.standby_time() })
    }

    /// Whether the standbys of one group are its best source. Each comes with the time of its volume's newest other copy.
    pub fn are_newest(group: &[(Self, Option<Timestamp>)]) -> bool {
        // After the first promotion, the others must follow.
        group.iter().any(|(standby, _)| standby.object.spec.primary == standby.node)
            || are_standbys_newest(group.iter().map(|(standby, other)| (standby.object, *other)))
    }

    /// Whether its promotion has been requested, or has happened.
    pub fn is_taking_over(&self) -> bool {
        self.object.spec.takeover == Some(Cause::Declared) || self.object.spec.primary == self.node
    }

    /// Requests its promotion. It does nothing if the object has changed since the survey.
    pub fn promote(&self, admin: &Admin) -> anyhow::Result<()> {
        if self.is_taking_over() {
            return Ok(());
        }
        let patch = self.object.takeover_patch(Cause::Declared);
        admin.all::<VolumeStandby>().patch(self.object.name(), Patch::Merge(&patch)).unless(Reason::Conflict).map(drop)
    }
}
