//! Failovers by command, and the return of a lost region.

use crate::error::Error;
use crate::leadership::Client;
use crate::wire;
use regent_core::ids::{GroupName, RegionName};
use regent_proto::api::{Failover, FailoverPlan, Group, RejoinPlan, VoterQuery};

impl Client {
    /// What [`Client::failover`] would do. Needs no Raft leader.
    ///
    /// # Errors
    /// [`Error::Refused`] if the primary is healthy, a lost region answers, or no instance can take over.
    pub async fn plan_failover(&self, request: &Failover) -> Result<FailoverPlan, Error> {
        self.connection.read(|attempt| wire::plan_failover(attempt, request.clone())).await
    }

    /// Abandons the lost regions, and names a new primary, which **may lack acknowledged commits**. Returns when the
    /// log has it. After an interruption, call it again.
    ///
    /// # Errors
    /// As for [`Client::plan_failover`]. Lost regions need the role `admin`.
    pub async fn failover(&self, request: &Failover) -> Result<Group, Error> {
        if !request.lost_regions.is_empty() {
            self.connection.write(|attempt| wire::abandon_regions(attempt, request.clone())).await?;
        }
        self.connection.write(|attempt| wire::failover(attempt, request.clone())).await
    }

    /// The commits that [`Client::rejoin`] would discard. `None` if the nodes are too old to tell. With a time limit below
    /// 20 s, fewer of them may be counted.
    ///
    /// # Errors
    /// As for [`Client::rejoin`].
    pub async fn plan_rejoin(&self, region: &RegionName) -> Result<Option<RejoinPlan>, Error> {
        // A slow read would be sent to all nodes, and the agents would count for each.
        match self.connection.write(|attempt| wire::plan_rejoin(attempt, region.clone())).await {
            Err(Error::Outdated { .. }) => Ok(None),
            answer => answer,
        }
    }

    /// Whether the voters of a group have yet to follow a change. Nodes up to release 1.0.0 always say no.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such group.
    pub async fn are_voters_moving(&self, query: &VoterQuery) -> Result<bool, Error> {
        self.connection.read(|attempt| wire::are_voters_moving(attempt, query.clone())).await
    }

    /// Takes a lost region back. Its instances then save their lost WAL and become standbys.
    ///
    /// # Errors
    /// [`Error::Refused`] if one of its nodes does not answer, or if a failover was forced there too.
    pub async fn rejoin(&self, region: &RegionName) -> Result<(), Error> {
        self.connection.write(|attempt| wire::rejoin(attempt, region.clone())).await
    }

    /// Turns the two-region layout on or off. The voters change within seconds.
    ///
    /// # Errors
    /// [`Error::Refused`] unless the nodes are in two regions; [`Error::Outdated`] names the processes to upgrade.
    pub async fn set_two_regions(&self, group: &GroupName, is_on: bool) -> Result<Group, Error> {
        self.connection.write(|attempt| wire::set_layout(attempt, group.clone(), is_on)).await
    }
}
