//! What the objects say about each unit.

use crate::api::{Objects, annotation};
use crate::decide::Phase;
use crate::manifests::Kind;
use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::DynamicObject;

impl Objects {
    pub fn pod_of(&self, unit: &str) -> Option<&DynamicObject> {
        self.get(Kind::Pod, &format!("{unit}-0"))
    }

    /// The annotation of its StatefulSet, and that of its pod.
    pub fn marks(&self, unit: &str, name: &str) -> impl Iterator<Item = Option<&str>> {
        self.get(Kind::StatefulSet, unit)
            .into_iter()
            .chain(self.pod_of(unit))
            .map(move |object| annotation(object, name))
    }

    /// Whether its volume is on a machine. A claim can be bound before any pod has been scheduled.
    pub fn is_placed(&self, unit: &str) -> bool {
        let claim = self.get(Kind::PersistentVolumeClaim, unit);
        let spread = self
            .get(Kind::StatefulSet, unit)
            .map(|set| &set.data["spec"]["template"]["spec"]["topologySpreadConstraints"][0]);
        claim.is_some_and(|claim| claim.data["status"]["phase"] == "Bound")
            && (self.pod_of(unit).is_some_and(|pod| pod.data["spec"]["nodeName"].is_string())
                || spread.is_some_and(|spread| spread["whenUnsatisfiable"] == "ScheduleAnyway"))
    }

    pub fn is_claim_deleted(&self, unit: &str) -> bool {
        self.get(Kind::PersistentVolumeClaim, unit)
            .is_some_and(|claim| claim.metadata.deletion_timestamp.is_some())
    }

    pub fn phase(&self, unit: &str, unix_seconds: i64) -> Phase {
        let Some(pod) = self.pod_of(unit) else {
            return Phase::Down(format!("see `kubectl describe statefulset {unit}`"));
        };
        if pod.metadata.deletion_timestamp.is_some() {
            return Phase::Leaving;
        }
        let status: PodStatus = serde_json::from_value(pod.data["status"].clone()).unwrap_or_default();
        let age = |time: Option<&Time>| time.map_or(0, |time| unix_seconds - time.0.as_second());
        let condition =
            |name: &str| status.conditions.iter().flatten().find(|condition| condition.type_ == name);
        if let Some(ready) = condition("Ready").filter(|ready| ready.status == "True") {
            return Phase::Ready { seconds: age(ready.last_transition_time.as_ref()) };
        }
        // Admission may have added a sidecar.
        let own =
            status.container_statuses.iter().flatten().find(|one| unit.ends_with(&format!("-{}", one.name)));
        match (own, own.and_then(|own| own.state.as_ref()?.running.as_ref())) {
            (_, Some(running)) => Phase::Running { seconds: age(running.started_at.as_ref()) },
            (Some(own), None) => Phase::Down(reason(own)),
            (None, None) => {
                let unplaced = condition("PodScheduled").and_then(|condition| condition.message.clone());
                Phase::Down(unplaced.unwrap_or_else(|| "it has not started".to_owned()))
            }
        }
    }
}

/// With the last words of a program that has ended.
fn reason(container: &ContainerStatus) -> String {
    let states = || container.state.iter().chain(&container.last_state);
    let waiting = states().find_map(|state| state.waiting.as_ref());
    let ended = states().find_map(|state| state.terminated.as_ref());
    let reason =
        waiting.and_then(|one| one.reason.as_deref()).or(ended.and_then(|one| one.reason.as_deref()));
    let message =
        ended.and_then(|one| one.message.as_deref()).or(waiting.and_then(|one| one.message.as_deref()));
    reason
        .into_iter()
        .chain(message.and_then(|message| message.lines().last()))
        .collect::<Vec<_>>()
        .join(": ")
}
