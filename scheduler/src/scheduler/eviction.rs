//! The transitions of a preemption: nominating the preemptor, marking its victims, and undoing both.

use super::Scheduler;
use crate::decision::{Decision, UNSCHEDULABLE};
use crate::fit_error::FitError;
use crate::pod::PodInfo;
use crate::preemption::Eviction;
use std::sync::Arc;

impl Scheduler {
    pub(super) fn evict(
        &mut self,
        pod: &Arc<PodInfo>,
        eviction: Eviction,
        error: &FitError,
        now_ms: u64,
        decisions: &mut Vec<Decision>,
    ) {
        let Eviction { node, victims, .. } = eviction;
        // Lower-priority pods lose their nomination to this node.
        let passed_over: Vec<_> = self.snapshot.nominations().below(&node, pod).cloned().collect();
        for other in passed_over {
            let kept = self.snapshot.remove_nomination(&other.uid);
            self.queue.requeue(&other.uid, now_ms);
            // The preemptor may need less than was reserved for them.
            self.notice_room(kept, now_ms);
        }
        victims.iter().for_each(|victim| self.snapshot.mark_victim(victim.uid.clone()));
        let kept = self.snapshot.remove_nomination(&pod.uid).filter(|kept| kept.node != node);
        self.notice_room(kept, now_ms);
        self.snapshot.nominate(pod.clone(), node.clone());
        self.queue.refuse(&pod.uid, error.plugins, now_ms);
        let nominated = Some(node.clone());
        decisions.push(Decision::Refuse {
            pod: pod.clone(),
            reason: UNSCHEDULABLE,
            message: error.to_string(),
            nominated,
        });
        if !victims.is_empty() {
            decisions.push(Decision::Evict { pod: pod.clone(), node, victims });
        }
    }

    /// Applies the outcome of [`Decision::Evict`]. Victims that were not deleted may be chosen again.
    pub fn settle_eviction(&mut self, pod: &PodInfo, victims: &[Arc<PodInfo>], carried_out: bool, now_ms: u64) {
        if !carried_out {
            victims.iter().for_each(|victim| self.snapshot.unmark_victim(&victim.uid));
            let kept = self.snapshot.remove_nomination(&pod.uid);
            self.notice_room(kept, now_ms);
            self.queue.requeue(&pod.uid, now_ms);
        }
    }
}
