//! Where an address is, by a city database in the MaxMind DB format.

use crate::decide::steering::Place;
use maxminddb::{LookupResult, PathElement, Reader};
use serde::Deserialize;
use std::net::IpAddr;
use std::path::Path;

/// A database without coordinates in this many networks has none.
const SAMPLED_NETWORKS: usize = 10_000;

/// The file is read, not mapped: an updater that overwrites a mapped file would crash the server.
pub(crate) struct Locations(Reader<Vec<u8>>);

#[derive(Deserialize)]
struct Coordinates {
    latitude: f64,
    longitude: f64,
}

impl Locations {
    pub fn load(file: &Path) -> Result<Locations, String> {
        let why = match Reader::open_readfile(file) {
            Ok(reader) if has_places(&reader) => return Ok(Locations(reader)),
            Ok(_) => "it has no coordinates".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(format!(
            "cannot use the location file {}: {why}. Install an unpacked city database, and reload",
            file.display()
        ))
    }

    /// With the prefix length of its entry, or of the gap that it is in.
    pub fn locate(&self, address: IpAddr) -> (Option<Place>, u8) {
        let address = address.to_canonical();
        let Ok(entry) = self.0.lookup(address) else { return (None, 0) };
        let prefix = match entry.network() {
            Ok(network) if network.is_ipv4() == address.is_ipv4() => network.prefix(),
            _ => 0,
        };
        (place(&entry), prefix)
    }
}

fn has_places(reader: &Reader<Vec<u8>>) -> bool {
    let networks = reader.networks(Default::default());
    networks
        .is_ok_and(|networks| networks.take(SAMPLED_NETWORKS).flatten().any(|entry| place(&entry).is_some()))
}

fn place(entry: &LookupResult<'_, Vec<u8>>) -> Option<Place> {
    let at: Coordinates = entry.decode_path(&[PathElement::Key("location")]).ok()??;
    Place::from_degrees(at.latitude, at.longitude)
}
