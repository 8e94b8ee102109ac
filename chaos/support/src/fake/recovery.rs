//! The fake node's answers about lost regions and voters.

use super::{Reply, Service};
use regent_proto::v1;
use regent_proto::v1::recovery_server::Recovery;
use tonic::{Request, Response, Status};

fn unknown() -> Status {
    Status::unimplemented("this node does not know the call")
}

#[tonic::async_trait]
impl Recovery for Service {
    async fn plan_rejoin(&self, _: Request<v1::RejoinRequest>) -> Reply<v1::RejoinPlan> {
        self.0.lock().unwrap().rejoin_plan.clone().map(Response::new).ok_or_else(unknown)
    }

    async fn rejoin(&self, request: Request<v1::RejoinRequest>) -> Reply<v1::RecoveryResponse> {
        self.0.lock().unwrap().calls.push(format!("rejoin {}", request.into_inner().region));
        Ok(Response::new(v1::RecoveryResponse {}))
    }

    async fn get_voter_move(&self, _: Request<v1::GetVoterMoveRequest>) -> Reply<v1::VoterMove> {
        let mut inner = self.0.lock().unwrap();
        let moving = inner.voter_steps > 0;
        inner.voter_steps -= u32::from(moving);
        Ok(Response::new(v1::VoterMove { moving }))
    }

    async fn plan_failover(&self, _: Request<v1::FailoverRequest>) -> Reply<v1::FailoverPlan> {
        Err(unknown())
    }

    async fn abandon_regions(&self, _: Request<v1::FailoverRequest>) -> Reply<v1::RecoveryResponse> {
        Err(unknown())
    }

    async fn failover(&self, _: Request<v1::FailoverRequest>) -> Reply<v1::Group> {
        Err(unknown())
    }

    async fn report_divergence(
        &self,
        _: Request<v1::ReportDivergenceRequest>,
    ) -> Reply<v1::RecoveryResponse> {
        Err(unknown())
    }

    async fn set_layout(&self, _: Request<v1::SetLayoutRequest>) -> Reply<v1::Group> {
        Err(unknown())
    }
}
