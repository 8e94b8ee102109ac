//! Random values of every type arrive bit for bit, or the type is refused. `values.sql` makes them, and uses the extensions
//! that are installed.

use crate::regions::{ALL, Regions};
use crate::server::Server;

#[tokio::test]
async fn each_value_arrives_bit_for_bit_or_its_type_is_refused() {
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::new(&server, None).await;
    for region in ALL {
        assert_eq!(regions.sql(region, &crate::cases::read("values.sql")).await, "");
    }
    regions.share_all(serde_json::json!({})).await.unwrap();
    assert_eq!(regions.sql(1, "table untried").await, "", "values.sql lacks these types");

    let mut faults = Vec::new();
    let mut shared = Vec::new();
    for row in regions.region(1).application.query("select type, is_refused from kinds", &[]).await.unwrap() {
        let (name, is_refused): (String, bool) = (row.get(0), row.get(1));
        let create = format!(
            "create table \"of {}\" (id int primary key, one {name}, list {name}[])",
            name.replace('"', "")
        );
        let answer = regions.sql(1, &create).await;
        if answer.is_empty() {
            shared.push(name.clone());
        }
        if is_refused == answer.is_empty() {
            faults.push(format!("{name}: `{answer}`"));
        }
    }
    println!("shared: {}", shared.join(", "));
    regions.settle().await;
    // The gate records the first writes, and the SQL the second. Each session has its own formats.
    for (region, seed, settings) in [
        (2, 0.1, "set datestyle = 'sql, dmy'; set extra_float_digits = -5; set timezone = 'Asia/Kathmandu'"),
        (
            3,
            0.2,
            "set intervalstyle = sql_standard; set bytea_output = escape; set regent.fast_capture = off",
        ),
    ] {
        for name in &shared {
            assert_eq!(
                regions.sql(region, &format!("{settings}; call fill('{name}', {seed})")).await,
                "",
                "{name}"
            );
        }
        regions.settle().await;
        for region in ALL {
            for name in &shared {
                let wrong = regions
                    .sql(region, &format!("select * from wrong_values('{name}', {seed}) limit 2"))
                    .await;
                faults.extend((!wrong.is_empty()).then(|| format!("{name} in region {region}: {wrong}")));
            }
        }
    }
    faults.extend(regions.differences().await);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
