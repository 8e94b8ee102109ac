//! The shipped data, and files of the user.

use super::{TODAY, frozen};
use regent_plan::{Data, file, plan};

#[test]
fn the_shipped_data_is_read_back_as_it_is_printed_and_each_row_has_a_source() {
    let (shipped, mut again) = (Data::shipped(), Data::default());
    again.add_prices("prices.csv", shipped.prices_as_csv().as_bytes()).unwrap();
    again.add_round_trips("rtt.csv", shipped.round_trips_as_csv().as_bytes()).unwrap();
    for (printed, twice) in [
        (shipped.prices_as_csv(), again.prices_as_csv()),
        (shipped.round_trips_as_csv(), again.round_trips_as_csv()),
    ] {
        assert_eq!(printed, twice);
        assert!(printed.lines().count() > 500);
        assert_eq!(
            printed.lines().skip(1).find(|row| !row.contains("github:") && !row.contains("list price")),
            None
        );
    }
}

#[test]
fn a_cloud_may_have_one_price_for_a_continent() {
    let text = "cloud = \"azure\"\n[[group]]\nname = \"g\"\ninstances = [\"eastus\", \"westus2\", \"northeurope\"]\nwrites = \"1MB/s\"";
    let mut data = Data::shipped();
    let rules = "cloud,region,to,item,usd\nazure,north-america,north-america,transfer-region,0.01\n\
                 azure,north-america,another continent,transfer-region,0.1\n";
    data.add_prices("ours.csv", rules.as_bytes()).unwrap();
    let plan = plan(&file::read("shop.toml", text.as_bytes(), &data).unwrap(), &data, TODAY);
    assert_eq!(plan.cost.last().map(|streams| (streams.usd, streams.complete)), Some((289.08, true)));
}

#[test]
fn a_distance_of_the_user_replaces_the_shipped_one_however_it_is_saved() {
    let plain = "cloud,from,to,rtt_ms,as_of\naws,us-east-1,us-west-2,99,2020-01-01\n\
                 aws,us-east-1,us-west-2,70.5,2021-01-01\naws,us-west-2,us-east-1,71.5,2021-01-01\n";
    let wide: Vec<u8> = [0xfeff]
        .into_iter()
        .chain(plain.replace(',', "\t").encode_utf16())
        .flat_map(u16::to_le_bytes)
        .collect();
    let european = format!(
        "\u{feff}sep=;\r\n\r\n{};;;;\r\n",
        plain.replace(',', " ; ").replace('.', ",").replace('\n', "\r\n").to_uppercase()
    );
    for bytes in [plain.as_bytes(), &wide, european.as_bytes()] {
        let mut data = frozen();
        data.add_round_trips("ours.csv", bytes).unwrap();
        assert!(data.round_trips_as_csv().contains("aws,us-east-1,us-west-2,71,2021-01-01,\n"));
    }
}

#[test]
fn a_wrong_row_is_refused_with_its_line() {
    let table = [
        ("aws,us-east-1,,instance-big,hour,1,", "ours.csv:3: there is no item \"instance-big\""),
        ("aws,us-east-1,,instance-small,month,1,", "the unit of instance-small is hour"),
        ("aws,us-east-1,,transfer-region,GB,1,", "the column to is empty"),
        ("aws,us-east-1,,block-storage,,-1,", "must not be negative"),
        ("aws,us-east-1,,block-storage,,NaN,", "expected a number"),
        ("aws,us-east-1,,block-storage,,0,08,2026-01-01", "more fields than the first line"),
        ("aws,us-east-1,,block-storage,,1,12/01/2026", "expected a date like 2026-12-01"),
    ];
    for (row, expected) in table {
        let text = format!("cloud,region,to,item,unit,usd,as_of\r\n\r\n{row}\r\n");
        let refusal = frozen().add_prices("ours.csv", text.as_bytes()).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
    for (text, expected) in
        [("", "no column cloud"), ("cloud,from,to,rtt_ms\naws,us-east-1,us-west-2,30", "light in fibre")]
    {
        let refusal = frozen().add_round_trips("ours.csv", text.as_bytes()).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn data_is_old_after_twelve_months_and_a_file_that_is_not_used_is_named() {
    let mut data = frozen();
    data.add_prices("ours.csv", b"cloud,region,item,usd\naws,us-esat-1,block-storage,0.01").unwrap();
    let design = file::read("shop.toml", regent_plan::EXAMPLE.as_bytes(), &data).unwrap();
    for (today, is_old) in [("2026-05-29", false), ("2026-05-30", true)] {
        let notes = plan(&design, &data, today).notes.join("\n");
        assert_eq!(notes.contains("3 distances older than 12 months"), is_old, "{notes}");
        assert!(notes.contains("no row of ours.csv") && notes.contains("has \"us-esat-1\""), "{notes}");
    }
}
