//! `/healthz`, `/status`, `/metrics` and `/samples`.

use crate::Shared;
use crate::decide::latency::Sample;
use regent_daemon::now;
use regent_proto::http::metrics::Scrape;
use regent_proto::http::{Answer, Request, Site, StatusCode, document, text, verdict};
use regent_proto::rights::Server;
use regent_runtime::lock::Lock;
use regent_runtime::{log, version};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RESPONSE_CODES: [(u16, &str); 7] = [
    (0, "NOERROR"),
    (1, "FORMERR"),
    (2, "SERVFAIL"),
    (3, "NXDOMAIN"),
    (4, "NOTIMP"),
    (5, "REFUSED"),
    (16, "BADVERS"),
];

impl Site for Shared {
    const SERVER: Server = Server::Dns;

    async fn answer(&self, request: Request) -> Answer {
        match request.path {
            "/healthz" => verdict(self.is_healthy()),
            "/status" => document(StatusCode::OK, "application/json", format!("{:#}\n", self.status())),
            _ => self.metrics(),
        }
    }

    fn upload_token(&self) -> Option<String> {
        self.settings().samples_token.clone()
    }

    /// The lines come from access logs, so a bad one does not spoil the others.
    fn upload(&self, body: &[u8]) -> Answer {
        let config = &self.settings().config;
        let regions: Vec<_> =
            config.names.iter().flat_map(|name| &name.regions).map(|entry| entry.region.clone()).collect();
        let body = String::from_utf8_lossy(body);
        let mut accepted = 0;
        let mut first_error = None;
        for (number, line) in (1..).zip(body.trim_start_matches('\u{feff}').lines()) {
            match Sample::parse(line, &regions) {
                Ok(sample) => {
                    self.state.locked().latencies.record(sample, now());
                    accepted += 1;
                }
                Err(_) if line.trim().is_empty() => {}
                Err(why) => first_error = first_error.or(Some((number, why))),
            }
        }
        self.state.locked().counts.samples += accepted;
        match first_error {
            None => text(StatusCode::OK, &format!("accepted: {accepted}")),
            Some((number, why)) => {
                text(StatusCode::BAD_REQUEST, &format!("accepted: {accepted}; line {number}: {why}"))
            }
        }
    }
}

impl Shared {
    /// Whether no answer is a guess or a failure.
    fn is_healthy(&self) -> bool {
        let state = self.state.locked();
        let mut services = state.zone.services.iter();
        services.all(|service| {
            service.regions.iter().flat_map(|region| &region.entry_points).any(|entry| entry.is_up)
        }) && state.settings.config.groups.iter().all(|group| !state.cluster.primary(group).is_empty())
            && state.settings.config.unions.iter().all(|union| !state.cluster.home_primary(union).is_empty())
    }

    /// Name, region and address of each, and whether it is up.
    fn entry_points(&self) -> Vec<([String; 3], bool)> {
        let mut rows = Vec::new();
        for service in &self.state.locked().zone.services {
            for region in &service.regions {
                for entry in &region.entry_points {
                    rows.push((
                        [service.name.clone(), region.name.to_string(), entry.address.to_string()],
                        entry.is_up,
                    ));
                }
            }
        }
        rows
    }

    fn status(&self) -> Value {
        let settings = self.settings();
        let cluster = self.state.locked().cluster.clone();
        let homes: BTreeMap<_, _> = settings
            .config
            .unions
            .iter()
            .map(|union| (union.as_str(), cluster.home_primary(union)))
            .collect();
        let primaries: BTreeMap<_, _> =
            settings.config.groups.iter().map(|group| (group.as_str(), cluster.primary(group))).collect();
        let entry_points = self.entry_points().into_iter().map(|([name, region, address], is_up)| {
            json!({ "name": name, "region": region, "address": address, "up": is_up })
        });
        let problems = [
            settings.locations_problem.clone(),
            self.tls.as_ref().and_then(|tls| tls.advice()),
            log::problem(),
        ];
        json!({
            "version": version::FULL,
            "healthy": self.is_healthy(),
            "zone": settings.config.zone,
            "entry_points": entry_points.collect::<Vec<_>>(),
            "drained": cluster.drained,
            "primaries": primaries,
            "homes": homes,
            "nodes_heard_ms_ago": cluster.heard.map(|heard| (now() - heard).as_millis() as u64),
            "problems": problems.into_iter().flatten().collect::<Vec<_>>(),
        })
    }

    fn metrics(&self) -> Answer {
        let settings = self.settings();
        let mut scrape = Scrape::new("regent-dns", &[("zone", &settings.config.zone)], self.tls.as_ref());
        let help = "Whether an address passes its health check.";
        let series = self.entry_points().into_iter().map(|(labels, is_up)| (labels, f64::from(is_up)));
        scrape.gauges("regent_dns_entry_point_up", help, ["name", "region", "address"], series);
        if settings.config.locations.is_some() {
            let help = "Whether the location file was usable at the last start or reload.";
            scrape.flag("regent_dns_locations_loaded", help, settings.locations_problem.is_none());
        }
        let state = self.state.locked();
        let counts = state.counts.clone();
        let services = state.zone.services.clone();
        let networks = state.latencies.network_count();
        let silence = now() - state.cluster.heard.unwrap_or_default();
        drop(state);
        if !settings.config.nodes.is_empty() {
            let help = "Time since a node with a current log last answered.";
            scrape.gauge("regent_dns_nodes_silent_seconds", help, silence.as_secs_f64());
        }
        let series = RESPONSE_CODES
            .map(|(code, name)| ([name.to_owned()], *counts.responses.get(&code).unwrap_or(&0)));
        scrape.counters("regent_dns_responses_total", "Responses within the rate limit.", ["rcode"], series);
        scrape.counter(
            "regent_dns_rate_limited_total",
            "UDP responses that were dropped or truncated.",
            counts.limited,
        );
        let series = services.iter().flat_map(|service| {
            service
                .regions
                .iter()
                .map(|region| ([service.name.clone(), region.name.to_string()], region.answered))
        });
        let help = "Answers by their first region, since the last reload.";
        scrape.counters("regent_dns_answers_total", help, ["name", "region"], series);
        scrape.counter("regent_dns_samples_total", "Accepted latency samples.", counts.samples);
        scrape.gauge("regent_dns_measured_networks", "Networks with latency samples.", networks as f64);
        scrape.answer()
    }
}
