//! The clients of one trial.

use crate::workload::Workload;
use crate::workload::application::{Application, Incidents};

pub enum Writers {
    /// They poll every instance to find the primary, and so measure the failover alone.
    Direct(Workload),
    /// A connection pool in each surviving region, with the URL of the proxy there.
    Proxied(Vec<Application>),
}

impl Writers {
    /// Waits until every proxied session has written a row that it sent after `since_ns`.
    pub async fn until_all_write(&self, since_ns: u64) -> anyhow::Result<()> {
        let Writers::Proxied(applications) = self else { return Ok(()) };
        for application in applications {
            application.until_all_write(since_ns).await?;
        }
        Ok(())
    }

    /// Returns what happened to proxied sessions.
    pub async fn stop(self) -> anyhow::Result<Option<Incidents>> {
        match self {
            Writers::Direct(workload) => {
                workload.stop().await;
                Ok(None)
            }
            Writers::Proxied(applications) => {
                let mut incidents = Incidents::default();
                for application in applications {
                    incidents.add(&application.finish().await?.incidents);
                }
                Ok(Some(incidents))
            }
        }
    }
}
