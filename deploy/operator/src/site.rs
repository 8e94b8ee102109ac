//! A cluster's stored state in this site, and how a new spec gets into it.

use crate::api::{Objects, entries};
use crate::check::{self, FILE_KEYS};
use crate::init::{self, AUTHORITY, Inputs, Invalid, Rendered};
use crate::manifests::{self, CLUSTER, Kind, NODE, Object};
use crate::spec::{Cluster, Program};
use crate::state::{Files, State};
use anyhow::{Context, bail};
use kube::ResourceExt;
use std::collections::BTreeSet;

const STATE_ENTRY: &str = "state.json";

pub struct Site {
    pub objects: Objects,
    pub state: State,
    stored: State,
    name: String,
}

impl Site {
    pub fn load(objects: Objects, name: &str) -> anyhow::Result<Site> {
        let mut state = State::default();
        if let Some(secret) = objects.get(Kind::Secret, &format!("{name}-state")) {
            let text = entries(secret)?.remove(STATE_ENTRY).unwrap_or_default();
            // The parser's message could quote a key.
            state = serde_json::from_str(&text)
                .ok()
                .with_context(|| format!("Secret {name}-state is damaged: restore or delete it"))?;
        }
        Ok(Site { objects, stored: state.clone(), state, name: name.to_owned() })
    }

    pub async fn store(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        if self.state != self.stored {
            let files = Files::from([(STATE_ENTRY.to_owned(), serde_json::to_string(&self.state)?)]);
            self.objects.keep(&manifests::secret(cluster, format!("{}-state", self.name), &files)).await?;
            self.stored = self.state.clone();
        }
        Ok(())
    }

    /// Fails with [`Invalid`], and then has changed nothing, unless every program and the API server take the spec.
    pub async fn accept(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let former = self.state.accepted.clone().map(|spec| Cluster { spec, ..cluster.clone() });
        let problems = check::problems(cluster, former.as_ref());
        if !problems.is_empty() {
            return Err(Invalid(problems).into());
        }
        self.check_backup_claim(cluster).await?;
        let stored = self.authority(cluster).await?;
        let is_new = stored.is_none();
        let authority = match stored {
            Some(authority) => authority,
            None => init::create_authority(cluster.regent_name()).await?,
        };
        let inputs = Inputs { authority, backup: self.backup_files(cluster).await? };
        let mut state = self.state.accepting(cluster);
        self.recall_ids(&mut state, cluster);
        init::render(&state.numbered(cluster.clone()), &inputs, &state.files, true).await?;
        let running = state.running(cluster.clone());
        let rendered = init::render(&running, &inputs, &state.files, false).await?;
        self.try_out(&running, &rendered, &inputs).await?;
        if is_new {
            self.objects
                .keep(&manifests::secret(cluster, format!("{}-ca", self.name), &inputs.authority))
                .await?;
        }
        self.state = State { files: rendered.kept, backup: inputs.backup, ..state };
        self.store(cluster).await
    }

    /// The StatefulSets know the nodes' IDs, even if the state was lost.
    fn recall_ids(&self, state: &mut State, cluster: &Cluster) {
        for host in cluster.spec.running(Program::Node) {
            let unit = cluster.unit_of(host, Program::Node);
            self.objects
                .marks(&unit, NODE)
                .flatten()
                .filter_map(|id| id.parse().ok())
                .for_each(|id| state.learn_id(host.name(), id));
        }
    }

    async fn try_out(
        &mut self,
        cluster: &Cluster,
        rendered: &Rendered,
        inputs: &Inputs,
    ) -> anyhow::Result<()> {
        let mut objects = manifests::shared(cluster, &rendered.passwords, &inputs.authority["ca.pem"], true);
        for (host, program) in cluster.units() {
            let name = cluster.unit_of(host, program);
            let config = &rendered.configs[&name];
            objects.push(
                manifests::stateful_set(cluster, host, program, config, self.objects.is_placed(&name)).0,
            );
            objects.push(manifests::secret(cluster, name, &config.files()));
        }
        let mut names = BTreeSet::new();
        for object in self.fitted(objects) {
            let Object { kind, name, .. } = &object;
            let refusal = match names.insert((*kind, name.clone())) {
                true => self.objects.try_out(&object).await?,
                false => Some("two would have this name".to_owned()),
            };
            if let Some(reason) = refusal {
                return Err(Invalid(vec![format!(
                    "{}: {} {name} is refused: {reason}",
                    kind.keys(),
                    kind.names().1
                )])
                .into());
            }
        }
        Ok(())
    }

    /// A claim keeps its class, and one that is going away takes no change.
    pub fn fitted(&self, mut objects: Vec<Object>) -> Vec<Object> {
        objects.retain_mut(|object| {
            let Some(claim) = self
                .objects
                .get(object.kind, &object.name)
                .filter(|_| object.kind == Kind::PersistentVolumeClaim)
            else {
                return true;
            };
            object.body["spec"]["storageClassName"] = claim.data["spec"]["storageClassName"].clone();
            claim.metadata.deletion_timestamp.is_none()
        });
        objects
    }

    async fn check_backup_claim(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let Some(name) = &cluster.spec.backup_claim else { return Ok(()) };
        match self.objects.fetch(Kind::PersistentVolumeClaim, name).await? {
            Some(claim) if !claim.labels().contains_key(CLUSTER) => Ok(()),
            Some(_) => Err(Invalid(vec![format!(
                "backup_claim: {name} is the volume of a pod: create a claim for the backups"
            )])
            .into()),
            None => Err(Invalid(vec![format!("backup_claim: there is no claim {name}: create it")]).into()),
        }
    }

    pub async fn inputs(&mut self, cluster: &Cluster, failures: &mut Vec<String>) -> anyhow::Result<Inputs> {
        let authority =
            self.authority(cluster).await?.with_context(|| format!("Secret {}-ca is missing", self.name))?;
        // Without that Secret, all else goes on.
        match self.backup_files(cluster).await {
            Ok(files) => self.state.backup = files,
            Err(error) => failures.push(format!("{error:#}")),
        }
        Ok(Inputs { authority, backup: self.state.backup.clone() })
    }

    /// `None` if the operator may create it.
    async fn authority(&self, cluster: &Cluster) -> anyhow::Result<Option<Files>> {
        let name = format!("{}-ca", self.name);
        let Some(secret) = self.objects.fetch(Kind::Secret, &name).await? else {
            if self.state.accepted.is_some() || self.objects.all(Kind::PersistentVolumeClaim).next().is_some()
            {
                bail!(
                    "Secret {name} is missing, and the existing volumes would reject new passwords: restore it"
                );
            }
            if cluster.spec.site.is_some() {
                let what = format!(
                    "site: all sites need the same Secret {name}: see docs/kubernetes.md#several-clusters"
                );
                return Err(Invalid(vec![what]).into());
            }
            return Ok(None);
        };
        let mut files = entries(&secret)?;
        files.retain(|entry, _| AUTHORITY.contains(&entry.as_str()));
        if let Some(entry) = AUTHORITY.iter().find(|entry| !files.contains_key(**entry)) {
            bail!("Secret {name} lacks {entry}: create it from the directory of `regent pki init`");
        }
        if self.state.files.get("pki/ca.pem").is_some_and(|known| *known != files["ca.pem"]) {
            bail!(
                "Secret {name} has another CA than the pods: restore it, or delete Secret {}-state if none has served",
                self.name
            );
        }
        Ok(Some(files))
    }

    async fn backup_files(&self, cluster: &Cluster) -> anyhow::Result<Files> {
        let Some(name) = &cluster.spec.backup_secret else { return Ok(Files::new()) };
        let missing = || Invalid(vec![format!("backup_secret: there is no Secret {name}: create it")]);
        let mut files = entries(&self.objects.fetch(Kind::Secret, name).await?.ok_or_else(missing)?)?;
        files.retain(|entry, _| FILE_KEYS.iter().any(|key| cluster.spec.text(key) == Some(entry)));
        Ok(files)
    }
}
