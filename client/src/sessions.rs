//! The calls about the sessions of proxies, for `regent` and the proxy. They are not part of the library's stable API.

use crate::error::Error;
use crate::leadership::Client;
use crate::wire::sessions;
use regent_proto::api::{ProxyOrder, ProxySessions, SessionFilter};

#[doc(hidden)]
impl Client {
    /// Those of the proxies that are attached to the node that answers.
    pub async fn sessions(&self, filter: &SessionFilter) -> Result<Vec<ProxySessions>, Error> {
        self.connection.read(|attempt| sessions::list(attempt, filter.clone())).await
    }

    /// Returns the sessions that have ended.
    pub async fn end_sessions(&self, filter: &SessionFilter) -> Result<Vec<ProxySessions>, Error> {
        self.connection.write(|attempt| sessions::end(attempt, filter.clone())).await
    }

    /// Answers a node's orders as a proxy, until the stream ends or `obey` refuses. Returns whether there was a stream.
    pub async fn attach_proxy(
        &self,
        hello: &ProxySessions,
        obey: impl Fn(ProxyOrder) -> Option<ProxySessions>,
    ) -> bool {
        let opening = self.connection.open(|attempt| sessions::attach(attempt, hello.clone())).await;
        let Some((mut attachment, _)) = opening.stream else { return false };
        while let Some(answer) = attachment.order().await.and_then(&obey) {
            attachment.answer(answer).await;
        }
        true
    }
}
