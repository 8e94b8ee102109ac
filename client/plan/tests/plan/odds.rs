//! The model of availability, against a second implementation of it with other random numbers.

use regent_plan::odds::{Exposure, availability};

#[test]
fn the_ranges_are_those_of_the_model() {
    let table = [
        (None, 0, [99.951, 99.979, 99.990], [99.976, 99.993, 99.998], [11.0, 64.0], 55.0),
        (Some(0.5), 0, [99.963, 99.986, 99.994], [99.990, 99.998, 99.999], [29.0, 90.0], 74.0),
        (Some(0.5), 1, [99.933, 99.979, 99.991], [99.956, 99.993, 99.998], [14.0, 63.0], 49.0),
    ];
    for (failover, fatal_regions, range, without, chances, largest) in table {
        let odds = availability(Exposure { failover, fatal_regions, planned: 0.0 }, Some(99.99));
        let mut percentiles = [odds.percent, odds.percent_without_own_mistakes]
            .concat()
            .into_iter()
            .zip([range, without].concat());
        assert!(percentiles.all(|(found, expected)| (found - expected).abs() < 0.0025), "{odds:?}");
        let found = [odds.chance, odds.chance_without_own_mistakes].map(Option::unwrap);
        assert!(
            found.iter().zip(chances).all(|(found, expected)| (found - expected).abs() <= 1.0),
            "{odds:?}"
        );
        assert!((odds.causes[0].percent - largest).abs() <= 4.0, "{odds:?}");
    }
}

#[test]
fn planned_restarts_count() {
    let odds = availability(Exposure { failover: Some(0.5), fatal_regions: 0, planned: 36_000.0 }, None);
    assert_eq!((odds.causes[0].cause, odds.chance), ("planned restarts", None));
}
