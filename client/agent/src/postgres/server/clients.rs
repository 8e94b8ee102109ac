//! The clients of a primary, as far as a change of primary depends on them.

use std::time::{Duration, Instant, UNIX_EPOCH};

use regent_core::ids::Lsn;
use regent_core::postgres::access::Rule;
use regent_core::postgres::proxy::Proxy;
use regent_core::postgres::subscriber::Subscriber;
use regent_core::union::orders::SLOT_PREFIX;
use tokio_postgres::types::PgLsn;
use tokio_postgres::{Error, Row};

use super::session::Session;
use crate::postgres::columns::Columns;

/// The clients that are connected over TCP, except for other instances.
const CONNECTED: &str = "
select distinct case when s.ssl then 'hostssl' else 'hostnossl' end, a.datname::text, a.usename::text,
  a.client_addr::text
from pg_stat_activity a join pg_stat_ssl s using (pid)
where a.client_addr is not null and a.datname is not null and a.usename <> $1::text order by 2, 3, 4, 1";

/// PostgreSQL's stop goes by what a subscriber has written, if it reports nothing as flushed.
/// `regent-purge` is none: it loses nothing with its slot.
const SUBSCRIBERS: &str = "
select slot.slot_name::text, greatest(pg_current_wal_flush_lsn() - coalesce(sender.sent_lsn, '0/0'), 0)::int8,
  coalesce(sender.flush_lsn, sender.write_lsn, '0/0'), coalesce((to_jsonb(slot) ->> 'failover')::bool, false)
from pg_replication_slots slot join pg_stat_replication sender on sender.pid = slot.active_pid
where slot.slot_type = 'logical' and not (slot.temporary and sender.usename = 'regent_purge') order by 1";

/// The control connections of proxies. A proxy asks many times a second, but the connection of a lost one lingers.
const PROXIES: &str = "
select application_name, coalesce(host(client_addr), 'local') from pg_stat_activity
where usename = 'regent_proxy' and application_name like 'proxy %' and state_change > now() - interval '10 s'";

/// How long a client is remembered. Some connect only for a moment.
const REMEMBERED: Duration = Duration::from_secs(3_600);
/// How many clients are remembered. Those of one kind mostly have the same rule.
const MOST: usize = 30;

/// The clients that were connected lately, each with the time when it was seen last.
#[derive(Debug, Default)]
pub(super) struct Seen(Vec<(Rule, Instant)>);

impl Seen {
    /// Adds the present clients, and returns all.
    pub(super) fn with(&mut self, present: Vec<Rule>, now: Instant) -> Vec<Rule> {
        self.0.retain(|(_, last)| now < *last + REMEMBERED);
        for client in present {
            if let Some((_, last)) = self.0.iter_mut().find(|(known, _)| *known == client) {
                *last = now;
            } else {
                self.0.push((client, now));
            }
        }
        while self.0.len() > MOST {
            let spare = self.most_common();
            self.0.remove(spare);
        }
        self.0.iter().map(|(client, _)| client.clone()).collect()
    }

    /// The place of a client that has its database and user in common with most others. A pool on many machines must
    /// not push out the one client of another application.
    fn most_common(&self) -> usize {
        let clients = self.0.iter().map(|(client, _)| (&client.database, &client.user));
        let alike = clients.clone().map(|kind| clients.clone().filter(|other| *other == kind).count());
        alike.enumerate().max_by_key(|(_, count)| *count).map_or(0, |(place, _)| place)
    }
}

/// Each as a rule without a method. `user` is the role that instances connect to each other as.
pub(super) async fn connected(session: &Session, user: &str) -> Result<Vec<Rule>, Error> {
    Ok(session.rows(CONNECTED, &[&user]).await?.iter().map(rule).collect())
}

fn rule(row: &Row) -> Rule {
    let address = row.column::<String>(3).into();
    Rule { kind: row.column(0), database: row.column(1), user: row.column(2), address, method: String::new() }
}

/// `are_slots_fetched`: the standbys fetch failover slots.
pub(super) async fn subscribers(
    session: &Session,
    are_slots_fetched: bool,
) -> Result<Vec<Subscriber>, Error> {
    let rows = session.rows(SUBSCRIBERS, &[]).await?;
    Ok(rows
        .iter()
        .map(|row| Subscriber {
            slot: row.column(0),
            unsent: row.column::<i64>(1).unsigned_abs(),
            confirmed: Lsn(row.column::<PgLsn>(2).into()),
            // The link of a union gets a new slot, and loses nothing.
            has_failover_slot: (are_slots_fetched && row.column(3))
                || row.column::<String>(0).starts_with(SLOT_PREFIX),
        })
        .collect())
}

pub(super) async fn proxies(session: &Session) -> Result<Vec<Proxy>, Error> {
    let rows = session.rows(PROXIES, &[]).await?;
    let mut proxies: Vec<Proxy> =
        rows.iter().filter_map(|row| proxy(&row.column::<String>(0), row.column(1))).collect();
    proxies.sort_by(|a, b| (&a.region, &a.name, &a.address).cmp(&(&b.region, &b.name, &b.address)));
    Ok(proxies)
}

/// Reads `proxy VERSION SESSIONS EXPIRY REGION NAME`, which PostgreSQL cuts at 63 bytes. The expiry is a date or `-`.
/// A `+` before the sessions means that a pool is too small, and a leading zero that a peer is missing.
/// Older agents read the same number.
fn proxy(application_name: &str, address: String) -> Option<Proxy> {
    let mut words = application_name.strip_prefix("proxy ")?.splitn(5, ' ');
    let [version, sessions, last_day, region, name] = std::array::from_fn(|_| words.next().unwrap_or("?"));
    let mut proxy = Proxy::new(name.into(), region.into(), address, version.into());
    proxy.sessions = sessions.parse().ok()?;
    proxy.has_small_pool = sessions.starts_with('+');
    proxy.lacks_peer = sessions.trim_start_matches('+') != proxy.sessions.to_string();
    proxy.certificate_expires_unix_ms = end_of_day_unix_ms(last_day);
    Some(proxy)
}

fn end_of_day_unix_ms(date: &str) -> Option<u64> {
    let end = humantime::parse_rfc3339(&format!("{date}T23:59:59Z")).ok()?;
    Some(end.duration_since(UNIX_EPOCH).ok()?.as_secs() * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(user: &str, machine: usize) -> Rule {
        let address = format!("10.0.0.{machine}/32").into();
        Rule {
            kind: "hostssl".into(),
            database: "shop".into(),
            user: user.into(),
            address,
            method: String::new(),
        }
    }

    #[test]
    fn a_rare_client_is_remembered_for_an_hour_beside_a_large_pool() {
        let (mut seen, start) = (Seen::default(), Instant::now());
        let pool: Vec<Rule> = (0..100).map(|machine| client("app", machine)).collect();
        let rare = client("nightly", 200);
        seen.with(pool.clone(), start);
        assert!(seen.with(vec![rare.clone()], start).contains(&rare));
        let all = seen.with(pool.clone(), start + REMEMBERED - Duration::from_secs(1));
        assert_eq!((all.len(), all.contains(&rare)), (MOST, true));
        assert!(!seen.with(pool, start + REMEMBERED).contains(&rare));
    }
}
