use regent_dns::decide::Network;
use regent_dns::decide::cluster::{Authority, Cluster};
use regent_dns::decide::health::Health;
use regent_dns::decide::latency::{Latencies, Sample};
use regent_dns::decide::limit::{Limiter, Verdict};
use regent_dns::decide::steering::{EntryPoint, Place, Region, Service, User};
use std::net::IpAddr;
use std::time::Duration;

fn network(index: u32) -> Network {
    Network::of(IpAddr::V4((index << 8).into()))
}

/// The regions a, b and c are 1,100 km apart, and the user is at a.
struct World {
    service: Service,
    latencies: Latencies,
    place: Option<Place>,
    now: Duration,
}

impl World {
    fn new() -> World {
        let regions = (0..).zip(["a", "b", "c"]).map(|(index, name): (u8, _)| Region {
            name: name.parse().unwrap(),
            place: Place::from_degrees(0.0, f64::from(index) * 10.0),
            entry_points: vec![EntryPoint { address: [192, 0, 2, index].into(), is_up: true }],
            answered: 0,
        });
        let service =
            Service { name: "api".into(), index: 0, answers: 1, home_of: None, regions: regions.collect() };
        World {
            service,
            latencies: Latencies::default(),
            place: Place::from_degrees(0.0, 0.0),
            now: Duration::ZERO,
        }
    }

    fn measure(&mut self, region: &str, ms: f32, count: usize) {
        for _ in 0..count {
            self.latencies
                .record(Sample { network: network(0), region: region.parse().unwrap(), ms }, self.now);
        }
    }

    fn answer(&mut self, drained: &[&str]) -> String {
        let user = User { network: network(0), place: self.place };
        let drained: Vec<_> = drained.iter().map(|name| name.parse().unwrap()).collect();
        let addresses = self.service.steer(&user, &mut self.latencies, &drained, self.now);
        let regions = addresses.iter().filter_map(|address| {
            self.service.regions.iter().find(|region| region.entry_points[0].address == *address)
        });
        regions.map(|region| region.name.as_str()).collect()
    }
}

#[test]
fn measurements_overrule_the_map_and_jitter_changes_nothing() {
    let mut world = World::new();
    assert_eq!(world.answer(&[]), "a");
    world.measure("a", 60.0, 1);
    assert_eq!(world.answer(&[]), "a", "one sample is not enough");
    world.measure("a", 60.0, 19);
    world.measure("b", 20.0, 20);
    assert_eq!(world.answer(&[]), "b");
    for jitter in [3.0, -3.0].repeat(30) {
        world.now += Duration::from_secs(60);
        world.measure("b", 20.0 + jitter, 20);
        world.measure("c", 20.0 - jitter, 20);
        assert_eq!(world.answer(&[]), "b");
    }
    world.now += Duration::from_secs(86_400);
    assert_eq!(world.answer(&[]), "a", "the samples have expired");
}

#[test]
fn a_slow_last_mile_is_not_taken_for_distance() {
    for (ms, count) in [(100.0, 1), (100.0, 20), (900.0, 2)] {
        let mut world = World::new();
        world.measure("a", ms, count);
        assert_eq!([world.answer(&[]), world.answer(&["a"]), world.answer(&[])], ["a", "b", "a"], "{ms} ms");
    }
}

#[test]
fn a_very_slow_network_tries_one_other_region_and_keeps_the_better() {
    for (ms, expected) in [(30.0, "b"), (630.0, "a")] {
        let mut world = World::new();
        world.measure("a", 600.0, 3);
        assert_eq!(world.answer(&[]), "b");
        world.measure("b", ms, 1);
        assert_eq!(world.answer(&[]), expected);
    }
}

#[test]
fn without_a_location_only_a_fast_sample_beats_an_unmeasured_region() {
    let mut world = World { place: None, ..World::new() };
    for (region, ms, expected) in [("b", 900.0, "a"), ("a", 200.0, "c"), ("c", 300.0, "a")] {
        world.measure(region, ms, 1);
        assert_eq!(world.answer(&[]), expected, "after {region}");
    }
    let mut world = World { place: None, ..World::new() };
    world.measure("c", 20.0, 1);
    assert_eq!(world.answer(&[]), "c");
}

#[test]
fn the_next_healthy_region_supplies_ipv4_for_one_without() {
    let mut world = World::new();
    world.service.regions[0].entry_points[0].address = "2001:db8::1".parse().unwrap();
    assert_eq!([world.answer(&[]), world.answer(&["b"]), world.answer(&["b", "c"])], ["ab", "ac", "ab"]);
    for (lost, expected) in [(1, "ac"), (2, "a"), (0, "ab")] {
        world.service.regions[lost].entry_points[0].is_up = false;
        assert_eq!(world.answer(&[]), expected);
    }
}

#[test]
fn dead_and_drained_regions_are_given_only_as_a_last_resort() {
    let mut world = World::new();
    world.service.answers = 3;
    assert_eq!([world.answer(&[]), world.answer(&["b"])], ["abc", "ac"]);
    world.service.regions[0].entry_points[0].is_up = false;
    assert_eq!([world.answer(&["b"]), world.answer(&["b", "c"])], ["c", "bc"]);
    world.service.regions.iter_mut().for_each(|region| region.entry_points[0].is_up = false);
    assert_eq!([world.answer(&[]), world.answer(&["a"])], ["abc", "bc"]);
}

#[test]
fn a_region_that_has_only_ipv6_left_is_passed_over() {
    let mut world = World::new();
    let entry_points = &mut world.service.regions[0].entry_points;
    entry_points[0].is_up = false;
    entry_points.push(EntryPoint { address: "2001:db8::1".parse().unwrap(), is_up: true });
    assert_eq!(world.answer(&[]), "b");
}

#[test]
fn an_entry_point_is_down_after_two_failures_and_up_after_five_good_seconds() {
    let mut health = Health::default();
    let states = (0..).zip("+-+--+++-+++++++".chars()).map(|(second, result)| {
        health = health.after(result == '+', Duration::from_secs(second));
        if health.is_up() { '+' } else { '-' }
    });
    assert_eq!(states.collect::<String>(), "++++----------++");
}

#[test]
fn the_network_with_the_oldest_samples_makes_room() {
    let mut world = World::new();
    world.measure("a", 200.0, 20);
    assert_eq!(world.answer(&[]), "b");
    for index in 1..=100_000 {
        let sample =
            Sample { network: network(index), region: world.service.regions[0].name.clone(), ms: 1.0 };
        world.latencies.record(sample, Duration::from_secs(1));
    }
    assert_eq!((world.latencies.network_count(), world.answer(&[]).as_str()), (100_000, "a"));
}

#[test]
fn a_flood_is_limited_for_its_own_network_and_second() {
    use Verdict::{Answer, Drop, Truncate};
    let mut limiter = Limiter::new(0x9e37_79b9_7f4a_7c15);
    let queries = [(1, 0), (1, 0), (1, 0), (1, 0), (2, 0), (1, 1)];
    let verdicts =
        queries.map(|(source, second)| limiter.judge(network(source), 2, Duration::from_secs(second)));
    assert_eq!(verdicts, [Answer, Answer, Drop, Truncate, Answer, Answer]);
}

#[test]
fn a_node_that_is_behind_or_cut_off_undoes_no_drain() {
    let leader = Authority { has_leader: true, term: 2, is_leader: true };
    let follower = Authority { is_leader: false, ..leader };
    let mut cluster = Cluster::default();
    cluster.observe_drains(vec!["a".parse().unwrap()], leader, Duration::ZERO);
    let reports = [(follower, 1), (Authority { term: 9, ..Authority::default() }, 60), (follower, 60)];
    let counts = reports.map(|(authority, second)| {
        cluster.observe_drains(Vec::new(), authority, Duration::from_secs(second));
        cluster.drained.len()
    });
    assert_eq!(counts, [1, 1, 0]);
}
