//! Reads and changes the objects of one cluster at the API server.

use crate::manifests::{CLUSTER, Kind, Object};
use crate::spec::digest;
use crate::state::Files;
use anyhow::{Context, anyhow, bail};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{AttachParams, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub const MANAGER: &str = "regent-operator";
/// The annotation with the digest of what was applied.
const APPLIED: &str = "regent.internal/applied";
const EXEC_PATIENCE: Duration = Duration::from_secs(60);

pub struct Objects {
    client: Client,
    owner: OwnerReference,
    /// Those with the cluster's label.
    seen: BTreeMap<(Kind, String), DynamicObject>,
}

fn resource(kind: Kind) -> ApiResource {
    let (group, name) = kind.names();
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", name))
}

/// The API server's own words, without the client's debug output.
pub fn plain(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow!("{}", status.message),
        other => other.into(),
    }
}

/// Whether the API server has judged the object, and would say the same again.
fn is_refusal(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    // It reports a value of the wrong form as its own failure.
    let is_malformed =
        ["typed patch", "failed to convert"].iter().any(|words| status.message.contains(words));
    is_malformed || matches!(status.code, 400 | 403 | 422)
}

/// An edit by hand is undone, except in a claim, which cannot shrink again.
fn is_in_force(kind: Kind, present: &DynamicObject, wanted: &Value) -> bool {
    annotation(present, APPLIED) == wanted["metadata"]["annotations"][APPLIED].as_str()
        && (kind == Kind::PersistentVolumeClaim
            || ["spec", "data", "endpoints"].iter().all(|key| covers(&present.data[key], &wanted[key])))
}

/// The API server adds defaults to tables, but not to a selector.
fn covers(present: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(table) => table.iter().all(|(key, value)| match key.as_str() {
            "selector" => present[key] == *value,
            _ => covers(&present[key], value),
        }),
        Value::Array(items) => {
            present.as_array().map_or(0, Vec::len) == items.len()
                && items.iter().enumerate().all(|(index, item)| covers(&present[index], item))
        }
        _ => present == wanted,
    }
}

pub fn annotation<'a>(object: &'a DynamicObject, name: &str) -> Option<&'a str> {
    object.annotations().get(name).map(String::as_str)
}

pub fn entries(secret: &DynamicObject) -> anyhow::Result<Files> {
    let data: Option<BTreeMap<String, ByteString>> = serde_json::from_value(secret.data["data"].clone())?;
    Ok(data
        .into_iter()
        .flatten()
        .map(|(name, bytes)| (name, String::from_utf8_lossy(&bytes.0).into_owned()))
        .collect())
}

impl Objects {
    pub async fn list(client: Client, owner: OwnerReference) -> anyhow::Result<Objects> {
        let mut objects = Objects { client, owner, seen: BTreeMap::new() };
        let own = ListParams::default().labels(&format!("{CLUSTER}={}", objects.owner.name));
        for kind in Kind::ALL {
            let listed = objects.api(kind).list(&own).await.map_err(plain)?;
            objects.seen.extend(listed.into_iter().map(|object| ((kind, object.name_any()), object)));
        }
        Ok(objects)
    }

    fn api(&self, kind: Kind) -> Api<DynamicObject> {
        Api::default_namespaced_with(self.client.clone(), &resource(kind))
    }

    pub fn get(&self, kind: Kind, name: &str) -> Option<&DynamicObject> {
        self.seen.get(&(kind, name.to_owned()))
    }

    pub fn all(&self, kind: Kind) -> impl Iterator<Item = &DynamicObject> {
        self.seen.iter().filter(move |((own, _), _)| *own == kind).map(|(_, object)| object)
    }

    pub fn is_owned(&self, object: &DynamicObject) -> bool {
        object.owner_references().iter().any(|owner| owner.uid == self.owner.uid)
    }

    /// Also finds one without the cluster's label.
    pub async fn fetch(&self, kind: Kind, name: &str) -> anyhow::Result<Option<DynamicObject>> {
        self.api(kind).get_opt(name).await.map_err(plain)
    }

    fn complete(object: &Object) -> Value {
        let ApiResource { api_version, kind, .. } = resource(object.kind);
        let mut body = object.body.clone();
        (body["apiVersion"], body["kind"]) = (api_version.into(), kind.into());
        body
    }

    /// Stores a Secret that outlives the resource. It fails if that has changed since the list, or has appeared.
    pub async fn keep(&mut self, secret: &Object) -> anyhow::Result<()> {
        let mut body: DynamicObject = serde_json::from_value(Objects::complete(secret))?;
        body.metadata.resource_version =
            self.get(secret.kind, &secret.name).and_then(ResourceExt::resource_version);
        let (api, options) = (self.api(secret.kind), PostParams::default());
        let stored = match body.metadata.resource_version {
            Some(_) => api.replace(&secret.name, &options, &body).await,
            None => api.create(&options, &body).await,
        };
        let stored = stored.map_err(plain).with_context(|| format!("cannot store Secret {}", secret.name))?;
        self.seen.insert((secret.kind, secret.name.clone()), stored);
        Ok(())
    }

    /// Returns why it is refused, if it is. A claim has no owner, so that nothing ever deletes it.
    async fn submit(&mut self, object: &Object, is_trial: bool) -> anyhow::Result<Option<String>> {
        let Object { kind, name, .. } = object;
        let mut body = Objects::complete(object);
        if *kind != Kind::PersistentVolumeClaim {
            body["metadata"]["ownerReferences"] = json!([self.owner]);
        }
        body["metadata"]["annotations"][APPLIED] = digest(&body).into();
        match self.get(*kind, name) {
            Some(present) if is_in_force(*kind, present, &body) => return Ok(None),
            None if self.fetch(*kind, name).await?.is_some() => {
                return Ok(Some("it exists, and belongs to something else".to_owned()));
            }
            _ => {}
        }
        let options = PatchParams { dry_run: is_trial, ..PatchParams::apply(MANAGER).force() };
        match self.api(*kind).patch(name, &options, &Patch::Apply(body)).await {
            Ok(_) if is_trial => {}
            Ok(stored) => drop(self.seen.insert((*kind, name.clone()), stored)),
            Err(error) if is_refusal(&error) => return Ok(Some(plain(error).to_string())),
            Err(error) => return Err(plain(error)),
        }
        Ok(None)
    }

    /// Why the API server would refuse it.
    pub async fn try_out(&mut self, object: &Object) -> anyhow::Result<Option<String>> {
        self.submit(object, true).await
    }

    pub async fn apply(&mut self, object: &Object) -> anyhow::Result<()> {
        match self.submit(object, false).await? {
            Some(reason) => bail!("cannot apply {} {}: {reason}", object.kind.names().1, object.name),
            None => Ok(()),
        }
    }

    /// Deletes the object that was listed, and never a later one of its name.
    pub async fn delete(&self, kind: Kind, object: &DynamicObject) -> anyhow::Result<()> {
        let options = DeleteParams::background()
            .preconditions(Preconditions { uid: object.uid(), resource_version: None });
        match self.api(kind).delete(&object.name_any(), &options).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            outcome => outcome.map(drop).map_err(plain),
        }
    }

    pub async fn annotate(&self, pod: &DynamicObject, name: &str, value: &str) -> anyhow::Result<()> {
        if annotation(pod, name) != Some(value) {
            let patch =
                Patch::Merge(json!({ "metadata": { "uid": pod.uid(), "annotations": { name: value } } }));
            self.api(Kind::Pod)
                .patch(&pod.name_any(), &PatchParams::default(), &patch)
                .await
                .map_err(plain)?;
        }
        Ok(())
    }

    /// Runs a shell script in a pod, and returns its output. `input` is not in the API server's audit log, as arguments are.
    pub async fn exec(&self, pod: &str, script: &str, input: &str) -> anyhow::Result<String> {
        let pods = Api::<Pod>::default_namespaced(self.client.clone());
        // Older API servers cannot pass the end of the input on.
        let script = format!("head -c {} | ({script}) 2>&1", input.len());
        let options = AttachParams::default().stdin(true).stderr(false);
        let run = async {
            let mut process = pods.exec(pod, ["sh", "-c", &script], &options).await.map_err(plain)?;
            let (Some(mut stdin), Some(mut stdout), Some(ending)) =
                (process.stdin(), process.stdout(), process.take_status())
            else {
                bail!("the API server has opened no streams");
            };
            let mut output = String::new();
            let (_, read) =
                tokio::join!(stdin.write_all(input.as_bytes()), stdout.read_to_string(&mut output));
            read?;
            match ending.await.and_then(|status| status.status).as_deref() {
                Some("Success") => Ok(output),
                _ => bail!("{}", output.trim()),
            }
        };
        let outcome = tokio::time::timeout(EXEC_PATIENCE, run)
            .await
            .unwrap_or_else(|_| Err(anyhow!("it has not ended")));
        outcome.with_context(|| format!("a command in pod {pod} has failed"))
    }
}
