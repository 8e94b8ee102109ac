//! A session on a port of a union, and its way from one region to the next.

use super::{Reserve, Union, reserve};
use crate::group::Group;
use crate::now;
use crate::router::{Router, Want};
use crate::statistics::Counted;
use regent_proxy_core::notice::Notice;
use regent_proxy_core::session::Demand;
use regent_proxy_core::startup::Startup;
use regent_proxy_core::topology::Name;
use regent_proxy_core::union::Port;
use regent_proxy_core::{Side, Tier, Time};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Seat {
    union: Arc<Union>,
    port: Port,
    /// The group that the session is in.
    region: Name,
    /// Where and when it last committed.
    commit: Option<(Name, Time)>,
    /// Until when a login is prepared for it in the next region.
    reserved: Time,
}

impl Seat {
    pub fn new(union: Arc<Union>, port: Port) -> Seat {
        Seat { union, port, region: Name::default(), commit: None, reserved: Time::ZERO }
    }

    pub fn union_name(&self) -> &str {
        self.union.name.as_str()
    }

    pub fn hold(&self) -> Duration {
        self.union.config().timeouts().hold
    }

    /// The group for a client that connects now.
    pub fn entrance(&self) -> Arc<Group> {
        self.union.target(self.port).unwrap_or_else(|| self.union.lobby.clone())
    }

    /// Waits until the port leads somewhere, and goes there.
    pub async fn follow(&mut self) -> Arc<Group> {
        let mut changes = self.union.changes.subscribe();
        loop {
            if let Some(group) = self.union.target(self.port) {
                self.region = group.name.as_str().into();
                return group;
            }
            let _ = changes.changed().await;
        }
    }

    /// Other databases have other rows in each region, so their sessions must not move.
    pub fn check_database(&self, startup: &Startup) -> Result<(), Notice> {
        let database = self.union.regions().membership().database.clone();
        let wanted = startup.get(if startup.get("database").is_empty() { "user" } else { "database" });
        if wanted == database.as_bytes() {
            return Ok(());
        }
        let message =
            format!("this port serves only the database \"{database}\" of union {}", self.union.name);
        Err(Notice::error(
            "3D000",
            message,
            "For another database, use the port of a group, or connect directly.",
        ))
    }

    pub fn unreachable(&self) -> Notice {
        let regions = if self.port == Port::Home { "the home region" } else { "any region" };
        let message =
            format!("regent-proxy has no usable connection to {regions} of union {}", self.union.name);
        Notice::error("57P03", message, "The proxy's log and `regent-proxy --check` say why.")
    }

    /// Whether a transaction can start where the session is, without waiting.
    pub fn is_open(&self) -> bool {
        self.union.regions().admits(self.port, &self.region, Time::MAX)
    }

    pub fn is_displaced(&self) -> bool {
        self.union.regions().target(self.port) != Some(&self.region)
    }

    pub async fn until_displaced(&self) {
        self.union.until(|regions| regions.target(self.port) != Some(&self.region)).await;
    }

    pub fn is_abandoned(&self) -> bool {
        self.union.regions().has_abandoned(self.port, &self.region)
    }

    pub fn note_commit(&mut self) {
        let mut regions = self.union.regions();
        // Read under the lock, so that the port's times never go back.
        let time = now();
        regions.note_commit(self.port, &self.region, time);
        self.commit = Some((self.region.clone(), time));
    }

    /// The warning, once, if the session's last commit may not have followed it here.
    pub fn check_commit(&mut self) -> Option<Notice> {
        let regions = self.union.regions();
        let (source, _) =
            self.commit.take_if(|(source, time)| !regions.has_arrived(source, &self.region, *time))?;
        Some(Notice::commit_left_behind(&source, &self.region))
    }
}

impl Router {
    /// For a busy session whose region may be lost.
    pub fn anticipate_move(&mut self) {
        if let Some(seat) = &mut self.seat
            && seat.port == Port::Local
            && now() >= seat.reserved
            && self.group.shared.check_room(true).is_ok()
            && let Some(instance) = seat.union.fallback(&seat.region)
        {
            seat.reserved = now() + reserve::LIFETIME;
            Reserve::fill(instance, &self.account, self.group.shared.settings());
        }
    }

    /// [`Router::find`] for a session with a seat.
    pub async fn find_region(&mut self, mut want: Want<'_>) -> Result<Side, Notice> {
        // Positions mean nothing in another region, and its standbys may lack what its primary was found to have.
        want.demand = Demand { tier: Tier::Strong, after: None, ..want.demand };
        let arrival = now();
        while let Some(seat) = &mut self.seat {
            let group = seat.follow().await;
            let seat = Seat::clone(seat);
            self.enter(group);
            tokio::select! {
                biased;
                () = seat.until_displaced() => {}
                found = self.find_when_admitted(&seat, &want, arrival) => return found.map_err(|error| explain(error, &seat)),
            }
        }
        self.find_in_group(want).await
    }

    async fn find_when_admitted(
        &mut self,
        seat: &Seat,
        want: &Want<'_>,
        arrival: Time,
    ) -> Result<Side, Notice> {
        let is_login = want.settings.is_none();
        if !is_login && !seat.is_open() {
            // The login overlaps with the wait.
            self.find_in_group(Want { demand: Demand { is_failed: false, ..want.demand }, ..want.clone() })
                .await?;
            let _place = (self.group.shared.wait(want.bytes)?, Counted::new(&self.group.statistics.waiting));
            seat.union.until(|regions| regions.admits(seat.port, &seat.region, arrival)).await;
        }
        self.find_in_group(want.clone()).await
    }
}

/// The proxy has a key and no password, and the key depends on the salt.
fn explain(error: Notice, seat: &Seat) -> Notice {
    if error.code != "28P01" {
        return error;
    }
    Notice::cannot_move(format!(
        "Its role has another password verifier in {}. `regent-proxy --check` lists such roles.",
        seat.region
    ))
}
