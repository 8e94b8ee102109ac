//! Where the regions and edges are, and what runs there.

use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use regent_plan::Data;
use tokio::net::TcpListener;

use super::browser::Browser;
use super::shop::{SCHEMA, Shop};
use crate::cluster::Cluster;
use crate::cluster::edges::Edge;
use crate::cluster::topology::{REGIONS, RoundTrips};
use crate::terminal::Progress;
use crate::wait;
use crate::workload::Account;

/// The AWS regions that stand for the first three of [`REGIONS`], and for the edges.
const CORE: [&str; 3] = ["us-east-1", "us-west-2", "eu-west-1"];
const CITIES: [(&str, &str); 5] = [
    ("sao-paulo", "sa-east-1"),
    ("tokyo", "ap-northeast-1"),
    ("sydney", "ap-southeast-2"),
    ("cape-town", "af-south-1"),
    ("mumbai", "ap-south-1"),
];
/// The round trip between users and the data center of their city.
pub const LAST_MILE: Duration = Duration::from_millis(20);
/// The region of the first primary.
pub const HOME: usize = 0;
const PURGER: usize = 1;
const VCL: &str = include_str!("../../../../deploy/varnish/regent.vcl");

pub struct Sites {
    /// The shop of each core region, without any distance.
    pub core: Vec<SocketAddr>,
    pub cities: Vec<City>,
}

pub struct City {
    pub edge: Edge,
    pub nearest: usize,
    /// How its users reach the cache of the edge, and the shop in the nearest core region.
    pub with_edge: SocketAddr,
    pub without_edge: SocketAddr,
}

pub fn core_round_trips() -> anyhow::Result<RoundTrips> {
    let data = Data::shipped();
    let pairs = [(0, 1), (0, 2), (1, 2)].map(|(from, to)| round_trip(&data, CORE[from], CORE[to]));
    RoundTrips::of(CORE.len(), &pairs.into_iter().collect::<anyhow::Result<Vec<_>>>()?)
}

fn round_trip(data: &Data, from: &str, to: &str) -> anyhow::Result<Duration> {
    let fact = data.round_trip("aws", from, to);
    let fact = fact.with_context(|| format!("the planner has no round trip between {from} and {to}"))?;
    Ok(Duration::from_millis(fact.value.round() as u64))
}

pub fn find_varnish() -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    let program = directories.map(|dir| dir.join("varnishd")).find(|program| program.exists());
    program.context("varnishd is missing: run `./deploy/setup --edge`")
}

impl Sites {
    pub async fn start(cluster: &mut Cluster, account: &Account, varnish: &Path) -> anyhow::Result<Sites> {
        let progress = Progress::begin("a proxy and a shop in each region");
        cluster.on_primary(&cluster.first_group(), &format!("SET ROLE {}; {SCHEMA}", account.user)).await?;
        let mut sites = Sites { core: Vec::new(), cities: Vec::new() };
        for region in 0..CORE.len() {
            for ports in cluster.add_read_proxies(region, 1).await? {
                // Beside a primary without a local standby, the eventual port would read in another region.
                sites.core.push(start_shop(account, ports.causal, ports.proxy.strong).await?);
            }
        }
        progress.done("10,000 products");

        let progress = Progress::begin(format!("{} edge standbys", CITIES.len()));
        let caches = sites.start_edges(cluster, account, varnish).await?;
        for city in &mut sites.cities {
            city.edge.until_streaming(cluster, (city.nearest != HOME).then_some(city.nearest)).await?;
        }
        progress.done("cloned from the nearest region");

        // Proxies poll faster while the primary is late, which would starve the clones on a small machine.
        let progress = Progress::begin("their proxies, shops and Varnish");
        try_join_all(sites.cities.iter_mut().map(|city| city.edge.start_proxy(cluster))).await?;
        for city in &sites.cities {
            let what = format!("the shop in {} answers", city.edge.region);
            wait::until(&what, Duration::from_secs(30), async || Browser::open(city.with_edge).await).await?;
        }
        progress.done(CITIES.map(|(name, _)| name).join(", "));

        let progress = Progress::begin("regent-purge");
        cluster.add_purger(PURGER, "products", &caches).await?;
        progress.done(format!("in {}", REGIONS[PURGER]));
        Ok(sites)
    }

    /// Returns the purger's `[[caches]]`.
    async fn start_edges(
        &mut self,
        cluster: &Cluster,
        account: &Account,
        varnish: &Path,
    ) -> anyhow::Result<String> {
        let data = Data::shipped();
        let token_file = cluster.certificates().token_file();
        let mut caches = String::new();
        for (name, place) in CITIES {
            let distances = CORE.iter().map(|core| round_trip(&data, place, core));
            let distances = distances.collect::<anyhow::Result<Vec<_>>>()?;
            let nearest = (0..CORE.len()).min_by_key(|region| distances[*region]).unwrap_or(HOME);
            let mut edge = cluster.add_edge(name, &distances, nearest)?;
            let shop = start_shop(account, edge.eventual, edge.strong).await?;
            let cache = start_varnish(cluster, &mut edge, varnish, shop, &token_file)?;
            let from_purger = cluster.link_places(REGIONS[PURGER], name, cache, distances[PURGER])?;
            write!(
                caches,
                "\n[[caches]]\nkind = \"varnish\"\nurl = \"http://{from_purger}/\"\ntoken_file = {token_file:?}\n"
            )?;
            let with_edge = cluster.link_places("users", name, cache, LAST_MILE)?;
            let without_edge = cluster.link_places(
                "users",
                REGIONS[nearest],
                self.core[nearest],
                LAST_MILE + distances[nearest],
            )?;
            self.cities.push(City { edge, nearest, with_edge, without_edge });
        }
        Ok(caches)
    }
}

async fn start_shop(account: &Account, reads: SocketAddr, writes: SocketAddr) -> anyhow::Result<SocketAddr> {
    let listener = TcpListener::bind((reads.ip(), 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(Shop::new(account.login(reads), account.login(writes)).serve(listener));
    Ok(address)
}

fn start_varnish(
    cluster: &Cluster,
    edge: &mut Edge,
    program: &Path,
    shop: SocketAddr,
    token_file: &Path,
) -> anyhow::Result<SocketAddr> {
    let address = cluster.free_edge_address()?;
    let backend = format!("backend shop {{ .host = \"{}\"; .port = \"{}\"; }}", shop.ip(), shop.port());
    fs::write(edge.dir.join("regent.vcl"), VCL)?;
    fs::write(edge.dir.join("main.vcl"), format!("vcl 4.1;\n{backend}\ninclude \"./regent.vcl\";\n"))?;
    let [vcl, state] = ["main.vcl", "varnish"].map(|name| edge.dir.join(name).display().to_string());
    let options = format!("-j none -F -T none -a {address} -s malloc,16m -l 1m -p thread_pool_min=10");
    let args: Vec<&str> = options.split(' ').chain(["-f", vcl.as_str(), "-n", state.as_str()]).collect();
    let token_file = token_file.display().to_string();
    edge.spawn(cluster, "varnish", program, &args, &[("REGENT_PURGE_TOKEN_FILE", &token_file)])?;
    Ok(address)
}
