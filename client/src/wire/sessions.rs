//! The calls about the sessions of proxies.

use super::{Attempt, Fault, MAX_ANSWER};
use regent_proto::api::{ProxyOrder, ProxySessions, SessionFilter};
use regent_proto::v1;
use regent_proto::v1::proxies_client::ProxiesClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

/// So many sessions fit into one request, even with the longest names.
const PART: usize = 200;

/// A proxy's stream to a node.
pub(crate) struct Attachment {
    orders: Streaming<v1::ProxyOrder>,
    answers: mpsc::Sender<v1::ProxyAnswer>,
}

fn client(attempt: &Attempt) -> ProxiesClient<Channel> {
    ProxiesClient::new(attempt.channel.clone()).max_decoding_message_size(MAX_ANSWER)
}

pub(crate) async fn list(attempt: Attempt, filter: SessionFilter) -> Result<Vec<ProxySessions>, Fault> {
    let answer = client(&attempt).list_sessions(attempt.request(filter.into())).await?;
    Ok(answer.into_inner().proxies.into_iter().map(Into::into).collect())
}

pub(crate) async fn end(attempt: Attempt, filter: SessionFilter) -> Result<Vec<ProxySessions>, Fault> {
    let answer = client(&attempt).end_sessions(attempt.request(filter.into())).await?;
    Ok(answer.into_inner().proxies.into_iter().map(Into::into).collect())
}

pub(crate) async fn attach(attempt: Attempt, hello: ProxySessions) -> Result<Attachment, Fault> {
    let (answers, sent) = mpsc::channel(1);
    let _ = answers.try_send(v1::ProxyAnswer { proxy: Some(hello.into()), has_more: false });
    let orders = client(&attempt).attach(ReceiverStream::new(sent)).await?.into_inner();
    Ok(Attachment { orders, answers })
}

impl Attachment {
    /// `None` when the stream has ended.
    pub async fn order(&mut self) -> Option<ProxyOrder> {
        Some(self.orders.message().await.ok()??.into())
    }

    /// A failure shows at the next order.
    pub async fn answer(&mut self, mut whole: ProxySessions) {
        let mut rest = std::mem::take(&mut whole.sessions).into_iter();
        loop {
            let part = ProxySessions { sessions: rest.by_ref().take(PART).collect(), ..whole.clone() };
            let has_more = !rest.as_slice().is_empty();
            let answer = v1::ProxyAnswer { proxy: Some(part.into()), has_more };
            if self.answers.send(answer).await.is_err() || !has_more {
                return;
            }
        }
    }
}
