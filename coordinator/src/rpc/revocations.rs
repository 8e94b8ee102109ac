//! Passes on the revocation lists of this node to other nodes and to agents, which ask for them.

use super::Reply;
use regent_proto::transport::Tls;
use regent_proto::v1::revocations_server::Revocations;
use regent_proto::v1::{GetNewerRequest, GetNewerResponse};
use tonic::{Request, Response};

/// `None` if this node has no certificate, and so no lists.
pub struct Service(pub Option<Tls>);

#[tonic::async_trait]
impl Revocations for Service {
    async fn get_newer(&self, request: Request<GetNewerRequest>) -> Reply<GetNewerResponse> {
        let known = request.into_inner().known;
        let lists = self.0.as_ref().map(|tls| tls.lists_newer_than(&known));
        Ok(Response::new(GetNewerResponse { lists: lists.unwrap_or_default() }))
    }
}
