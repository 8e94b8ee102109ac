//! The names of the zone, and their records.

use super::Time;
use super::cluster::Cluster;
use super::latency::Latencies;
use super::message::Exchange;
use super::steering::{Service, User};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{HINFO, NS, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use regent_client::{GroupName, UnionName};
use std::collections::BTreeMap;
use std::net::IpAddr;

const NS_TTL: u32 = 3600;

enum Owner {
    /// The apex, or a name with others below it. NXDOMAIN would deny those too (RFC 8020).
    Empty,
    Service(usize),
    Primary(GroupName),
    Home(UnionName),
}

pub struct Zone {
    pub services: Vec<Service>,
    origin: Name,
    name_servers: Vec<Name>,
    soa: Record,
    ttl: u32,
    /// Names compare without regard to case.
    owners: BTreeMap<Name, Owner>,
}

impl Zone {
    pub fn new(origin: Name, name_servers: Vec<Name>, ttl: u32) -> Zone {
        let contact = origin.prepend_label("hostmaster").unwrap_or_else(|_| origin.clone());
        // There are no secondaries, so only the last number matters: the TTL of negative answers.
        let soa =
            SOA::new(name_servers.first().unwrap_or(&origin).clone(), contact, 1, 3600, 600, 1_209_600, ttl);
        let soa = Record::from_rdata(origin.clone(), ttl, RData::SOA(soa));
        let owners = BTreeMap::from([(origin.clone(), Owner::Empty)]);
        Zone { services: Vec::new(), origin, name_servers, soa, ttl, owners }
    }

    pub fn add_service(&mut self, service: Service) -> Result<(), &'static str> {
        self.add(&service.name, Owner::Service(self.services.len()))?;
        self.services.push(service);
        Ok(())
    }

    pub fn add_primary(&mut self, group: &GroupName) -> Result<(), &'static str> {
        self.add(&format!("primary.{group}"), Owner::Primary(group.clone()))
    }

    pub fn add_home(&mut self, union: &UnionName) -> Result<(), &'static str> {
        self.add(&format!("home.{union}"), Owner::Home(union.clone()))
    }

    fn add(&mut self, relative: &str, owner: Owner) -> Result<(), &'static str> {
        let name = match domain(relative) {
            _ if relative == "@" => Some(self.origin.clone()),
            Some(name) if !self.origin.zone_of(&name) => name.append_domain(&self.origin).ok(),
            _ => None,
        };
        let mut name =
            name.ok_or("expected a name without the zone, like \"api\", or \"@\" for the zone itself")?;
        if !matches!(self.owners.insert(name.clone(), owner), None | Some(Owner::Empty)) {
            return Err("this name is listed twice");
        }
        while name != self.origin {
            name = name.base_name();
            self.owners.entry(name.clone()).or_insert(Owner::Empty);
        }
        Ok(())
    }

    pub fn answer(
        &mut self,
        exchange: &mut Exchange,
        user: &User,
        latencies: &mut Latencies,
        cluster: &Cluster,
        now: Time,
    ) {
        let Some(question) = exchange.question() else { return };
        let name = &question.name;
        let kind = question.query_type;
        let mut is_tailored = false;
        let records = match (self.owners.get(name), kind) {
            (None, _) if self.origin.zone_of(name) => Err(ResponseCode::NXDomain),
            (None, _) => Err(ResponseCode::Refused),
            (Some(Owner::Service(index)), RecordType::A | RecordType::AAAA) => {
                is_tailored = true;
                let service = &mut self.services[*index];
                let others = service
                    .home_of
                    .as_ref()
                    .and_then(|union| service.others_than(cluster.home_region(union)?));
                let addresses =
                    service.steer(user, latencies, others.as_ref().unwrap_or(&cluster.drained), now);
                Ok(self.address_records(name, kind, &addresses))
            }
            (Some(Owner::Primary(group)), RecordType::A | RecordType::AAAA) => {
                self.primary_records(name, kind, cluster.primary(group))
            }
            (Some(Owner::Home(union)), RecordType::A | RecordType::AAAA) => {
                self.primary_records(name, kind, cluster.home_primary(union))
            }
            (Some(Owner::Empty), _) if *name != self.origin => Ok(Vec::new()),
            (Some(_), _) => Ok(self.other_records(name, kind)),
        };
        // Resolvers may share an empty answer among all networks, whatever its scope (RFC 7871, 7.4).
        exchange.is_tailored = is_tailored && records.as_ref().is_ok_and(|records| !records.is_empty());
        let response = &mut exchange.response;
        response.metadata.authoritative = matches!(records, Ok(_) | Err(ResponseCode::NXDomain));
        match records {
            Ok(records) => response.answers = records,
            Err(code) => response.metadata.response_code = code,
        }
        if response.metadata.authoritative && response.answers.is_empty() {
            response.authorities.push(self.soa.clone());
        }
    }

    fn primary_records(
        &self,
        name: &Name,
        kind: RecordType,
        addresses: &[IpAddr],
    ) -> Result<Vec<Record>, ResponseCode> {
        match addresses {
            // The resolver will try another name server.
            [] => Err(ResponseCode::ServFail),
            addresses => Ok(self.address_records(name, kind, addresses)),
        }
    }

    fn address_records(&self, name: &Name, kind: RecordType, addresses: &[IpAddr]) -> Vec<Record> {
        let family = addresses.iter().filter(|address| address.is_ipv4() == (kind == RecordType::A));
        family.map(|address| Record::from_rdata(name.clone(), self.ttl, RData::from(*address))).collect()
    }

    fn other_records(&self, name: &Name, kind: RecordType) -> Vec<Record> {
        match kind {
            RecordType::SOA if *name == self.origin => vec![self.soa.clone()],
            RecordType::NS if *name == self.origin => {
                let servers = self.name_servers.iter().map(|server| RData::NS(NS(server.clone())));
                servers.map(|data| Record::from_rdata(name.clone(), NS_TTL, data)).collect()
            }
            RecordType::ANY => {
                let data = RData::HINFO(HINFO::new("RFC8482".to_owned(), String::new()));
                vec![Record::from_rdata(name.clone(), self.ttl, data)]
            }
            _ => Vec::new(),
        }
    }
}

/// An absolute name, with or without its final dot. Wildcards and IP addresses are none.
pub fn domain(text: &str) -> Option<Name> {
    if text.contains(['*', '\\']) || text.parse::<IpAddr>().is_ok() {
        return None;
    }
    let mut name = Name::from_str_relaxed(text).ok()?;
    name.set_fqdn(true);
    (!name.is_root()).then_some(name)
}
