//! The files of `regent plan`.

use regent_plan::{Data, file};

pub fn files(bytes: &[u8]) {
    let mut data = Data::default();
    data.add_round_trips("rtt.csv", include_bytes!("../corpus/plan/rtt.csv")).expect("the sample is valid");
    if let Ok(design) = file::read("design.toml", bytes, &data) {
        file::read("written.toml", file::write(&design).as_bytes(), &data)
            .expect("a written design is valid");
    }
    if data.add_round_trips("rtt.csv", bytes).is_ok() || data.add_prices("prices.csv", bytes).is_ok() {
        Data::default()
            .add_prices("again.csv", data.prices_as_csv().as_bytes())
            .expect("printed prices are valid");
    }
}
