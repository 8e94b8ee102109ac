//! A stream to the witness of one node, for one agent or several. It is opened, kept, and opened again. The rules are those of the real
//! agent (`client/agent/src/link.rs`).

use std::convert::Infallible;
use std::time::Duration;

use regent_core::ids::NodeId;
use regent_core::message::{ToAgent, ToWitness};
use regent_proto::convert::{Addressee, AgentWriter, Understood};
use regent_proto::transport::{Dialer, Limits, Target};
use regent_proto::v1::witness_client::WitnessClient;
use tokio::sync::mpsc;

use crate::cluster::CLUSTER;

/// Messages that may wait for the connection: some reports of each agent.
const QUEUE: usize = 1_024;
/// How long a stream may take to open, and how long it may be silent before it is given up.
const PATIENCE: Duration = Duration::from_secs(2);
const LIMITS: Limits =
    Limits { connect: PATIENCE, ping: Duration::from_secs(1), silence: Duration::from_secs(1) };
/// The shortest and the longest pause before a stream is opened again.
const PAUSE_MS: std::ops::Range<u64> = 50..400;

/// What the agents hear from a stream.
pub enum News {
    /// The stream is open, and takes messages here.
    Opened(NodeId, Outbox),
    Closed(NodeId),
    Heard(NodeId, ToAgent),
    Load {
        node: NodeId,
        is_overloaded: bool,
    },
    Capacity(NodeId, Duration),
}

/// Takes messages for a node.
pub struct Outbox(mpsc::Sender<ToWitness>);

impl Outbox {
    /// If the queue is full, the connection does not drain, and the message is dropped.
    pub fn send(&self, message: ToWitness) {
        let _ = self.0.try_send(message);
    }
}

/// Keeps a stream to the node at `address` until the process ends.
pub fn keep(node: NodeId, address: &str, dialer: &Dialer, news: mpsc::Sender<News>) -> anyhow::Result<()> {
    let witness = dialer.to(address, LIMITS, Some(node))?;
    tokio::spawn(async move {
        let mut said = String::new();
        loop {
            let Err(why) = attend(node, &witness, &news).await;
            let why = format!("{why:#}");
            if why != said {
                eprintln!("no stream to node {node}: {why}");
                said = why;
            }
            if news.send(News::Closed(node)).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(rand::random_range(PAUSE_MS))).await;
        }
    });
    Ok(())
}

/// Opens the stream and serves it until it ends. Returns the reason for the end.
async fn attend(node: NodeId, witness: &Target, news: &mpsc::Sender<News>) -> anyhow::Result<Infallible> {
    let (wire, mut requests) = mpsc::channel(QUEUE);
    let understood = Understood::default();
    let mut writer = AgentWriter::new(Addressee { cluster: CLUSTER.to_owned(), node }, understood.clone());
    let requests = futures::stream::poll_fn(move |context| {
        requests.poll_recv(context).map(|message| message.map(|message| writer.write(message)))
    });
    let mut client = WitnessClient::new(witness.connect().await?);
    let mut answers = tokio::time::timeout(PATIENCE, client.attend(requests)).await??.into_inner();
    news.send(News::Opened(node, Outbox(wire))).await?;
    let mut is_overloaded = false;
    let mut interval_ms = 0;
    while let Some(answer) = answers.message().await? {
        understood.heard(&answer);
        if answer.is_overloaded != is_overloaded {
            is_overloaded = answer.is_overloaded;
            news.send(News::Load { node, is_overloaded }).await?;
        }
        if answer.shortest_interval_ms != interval_ms {
            interval_ms = answer.shortest_interval_ms;
            news.send(News::Capacity(node, Duration::from_millis(interval_ms.into()))).await?;
        }
        news.send(News::Heard(node, answer.try_into()?)).await?;
    }
    anyhow::bail!("the node has closed it")
}
