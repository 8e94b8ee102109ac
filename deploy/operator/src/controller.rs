//! Follows the resources of the operator's namespace, and writes their status and events.

use crate::api::{MANAGER, Objects, plain};
use crate::init::Invalid;
use crate::pass;
use crate::report::{Findings, Report, shortened};
use crate::site::Site;
use crate::spec::{Cluster, GROUP, KIND, Spec, VERSION};
use anyhow::Context;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::{Event, EventType, Recorder};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// Regent's status has no watch, so each cluster is looked at in these intervals.
const WHILE_BUSY: Duration = Duration::from_secs(2);
const WHILE_IDLE: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(300);

struct Operator {
    client: Client,
    kind: ApiResource,
    resources: Api<DynamicObject>,
    recorder: Recorder,
}

/// It holds nothing that is not stored, so it can be stopped at any moment.
pub async fn run() -> anyhow::Result<()> {
    let client =
        Client::try_default().await.context("cannot find the API server: run in a pod, or set KUBECONFIG")?;
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, KIND));
    let resources = Api::<DynamicObject>::default_namespaced_with(client.clone(), &kind);
    tracing::info!(
        "regent-operator {} follows the namespace {}",
        regent_runtime::version::FULL,
        client.default_namespace()
    );
    let writer = reflector::store::Writer::new(kind.clone());
    let store = writer.as_reader();
    let changes = watcher(resources.clone(), watcher::Config::default()).default_backoff().reflect(writer);
    // Its own writes of the status must not start a pass.
    let mut seen = BTreeMap::new();
    let changes = changes.applied_objects().try_filter(move |resource| {
        let version = (resource.uid(), resource.metadata.generation);
        ready(seen.insert(resource.name_any(), version.clone()) != Some(version))
    });
    let recorder = Recorder::new(client.clone(), MANAGER.into());
    let operator = Arc::new(Operator { client, kind: kind.clone(), resources, recorder });
    let passes = Controller::for_stream_with(changes, store, kind).run(
        reconcile,
        |_, never, _| match *never {},
        operator,
    );
    passes
        .for_each(async |outcome| {
            if let Err(controller::Error::QueueError(error)) = outcome {
                tracing::warn!("cannot watch the resources, and will try again: {error}");
            }
        })
        .await;
    Ok(())
}

async fn reconcile(resource: Arc<DynamicObject>, operator: Arc<Operator>) -> Result<Action, Infallible> {
    if resource.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let now = Time(Timestamp::now());
    let mut findings = Findings::default();
    match in_time(operator.visit(&resource, now.0.as_second(), &mut findings)).await {
        Ok(changes) => {
            for change in changes {
                operator.tell(&resource, EventType::Normal, "Changed", change).await;
            }
        }
        Err(error) => findings.failures.push(format!("{error:#}")),
    }
    if let Err(error) = in_time(operator.report(&resource, &findings, &now)).await {
        tracing::warn!("{}: cannot write the status: {error:#}", resource.name_any());
    }
    let is_busy = !findings.work.is_empty() || (findings.obstacle.is_some() && findings.failures.is_empty());
    Ok(Action::requeue(if is_busy { WHILE_BUSY } else { WHILE_IDLE }))
}

/// The client itself waits for ever for an API server that has vanished.
async fn in_time<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(PATIENCE, Box::pin(work))
        .await
        .context("the API server or a command does not answer")?
}

impl Operator {
    async fn visit(
        &self,
        resource: &DynamicObject,
        unix_seconds: i64,
        findings: &mut Findings,
    ) -> anyhow::Result<Vec<String>> {
        let (name, namespace) = (resource.name_any(), self.client.default_namespace().to_owned());
        let owner = resource.controller_owner_ref(&self.kind).context("the resource has no UID")?;
        let mut site = Site::load(Objects::list(self.client.clone(), owner).await?, &name)?;
        let cluster = |spec| Cluster { name: name.clone(), namespace: namespace.clone(), spec };
        let outcome = match serde_json::from_value::<Spec>(resource.data["spec"].clone()) {
            Ok(spec) if site.state.accepted.as_ref() == Some(&spec) => Ok(()),
            Ok(spec) => site.accept(&cluster(spec)).await,
            Err(error) => {
                Err(anyhow::anyhow!("the operator cannot read the spec: {error}: apply its own schema"))
            }
        };
        findings.is_judged = true;
        findings.invalid = outcome.err().map(|error| match error.downcast_ref::<Invalid>() {
            Some(invalid) => invalid.to_string(),
            None => format!("{error:#}"),
        });
        match site.state.accepted.clone() {
            Some(spec) => pass::run_once(&mut site, cluster(spec), unix_seconds, findings).await,
            None => Ok(Vec::new()),
        }
    }

    async fn report(&self, resource: &DynamicObject, findings: &Findings, now: &Time) -> anyhow::Result<()> {
        let former: Report = serde_json::from_value(resource.data["status"].clone()).unwrap_or_default();
        let report = former.next(findings, resource.metadata.generation, now);
        if report == former {
            return Ok(());
        }
        for condition in
            report.conditions.iter().filter(|one| ["Refused", "Failing"].contains(&one.reason.as_str()))
        {
            let is_new =
                former.condition(&condition.type_).is_none_or(|before| before.message != condition.message);
            if is_new && condition.type_ != "Ready" {
                self.tell(resource, EventType::Warning, &condition.reason, condition.message.clone()).await;
            }
        }
        if report.primary != former.primary && !report.primary.is_empty() {
            self.tell(resource, EventType::Normal, "Primary", format!("the primary is {}", report.primary))
                .await;
        }
        let patch = Patch::Merge(json!({ "metadata": { "uid": resource.uid() }, "status": report }));
        self.resources
            .patch_status(&resource.name_any(), &PatchParams::default(), &patch)
            .await
            .map(drop)
            .map_err(plain)
    }

    async fn tell(&self, resource: &DynamicObject, kind: EventType, reason: &str, text: String) {
        let name = resource.name_any();
        match kind {
            EventType::Normal => tracing::info!("{name}: {text}"),
            EventType::Warning => tracing::warn!("{name}: {text}"),
        }
        // The recorder counts events with the same reason and action as one, whatever they say.
        let action = format!("Reconcile-{}", crate::spec::digest(&text));
        let event = Event {
            type_: kind,
            reason: reason.to_owned(),
            note: Some(shortened(text)),
            action,
            secondary: None,
        };
        if let Err(error) =
            in_time(self.recorder.publish(&event, &resource.object_ref(&self.kind)).map_err(plain)).await
        {
            tracing::warn!("{name}: cannot record an event: {error:#}");
        }
    }
}
