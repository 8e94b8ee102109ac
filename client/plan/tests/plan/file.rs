//! Files and questions that are refused, and the page of odd ones.

use super::{TODAY, frozen};
use regent_plan::tables::Detail;
use regent_plan::{Data, EXAMPLE, file, page, plan, what_if};

const SHOP: &str = "cloud = \"aws\"\n[[group]]\nname = \"orders\"\ninstances = [\"us-east-1\", \"us-west-2\", \"eu-west-1\"]\n";

#[test]
fn a_wrong_file_is_refused_with_its_line() {
    let link = "[[link]]\nbetween = [\"us-east-1\", \"us-west-2\"]\n";
    let table = [
        (
            "wirtes = \"1MB/s\"".to_owned(),
            "shop.toml:5: group.wirtes: there is no such key: did you mean writes?",
        ),
        ("writes = \"1Mb/s\"".to_owned(), "shop.toml:5: group.writes: expected a rate"),
        ("writes = 5".to_owned(), "like \"1MB/s\" or \"100Mbit/s\", got \"5\""),
        ("mode = \"sync 3\"".to_owned(), "sync 3 needs 4 instances, and group orders has 3"),
        ("mode = \"bounded 9ms\"".to_owned(), "rpo must be between 10ms and 60s"),
        ("policy = \"hope\"".to_owned(), "expected block, proceed or degrade"),
        ("nodes = []".to_owned(), "move nodes to the top of the file"),
        ("[link]".to_owned(), "write each as a table [[link]]"),
        (
            "[[region]]\nname = \"Berlin\"\n[[group]]\nname = \"g\"\ninstances = [\"Berlin\"]".to_owned(),
            "of a-z",
        ),
        ("topology = 'hub'".to_owned(), "need mode = \"union\""),
        ("mode = 'union'\ntopology = 'hybrid'".to_owned(), "hybrid needs its direct links"),
        ("mode = 'union'\nhub = 'us-east-2'".to_owned(), "the union has no instance in us-east-2"),
        ("mode = 'union'\nelectorate = ['us-east-1']".to_owned(), "add one in us-west-2"),
        ("failover = 'manual'".to_owned(), "in exactly two regions"),
        ("burst = '1 Gbps'".to_owned(), "how long it lasts"),
        ("writes = '100-500 Mbps'".to_owned(), "choose one value of the range"),
        ("writes = '5 mb/s'".to_owned(), "both bits and bytes"),
        ("edges = ['US-East']".to_owned(), "can mean us-east-1, us-east-2"),
        ("edges = ['Dublin, Ohio']".to_owned(), "there is no region"),
        ("edges = ['Frankfrut']".to_owned(), "did you mean Frankfurt?"),
        ("[aims]\nbudget = '€3,700'".to_owned(), "convert it to USD"),
        ("[aims]\nbudget = '$3,700/year'".to_owned(), "USD per month"),
        ("[aims]\navailability = 0.9999".to_owned(), "the unit is missing"),
        ("[aims]\nrto = '1 5s'".to_owned(), "expected a time"),
        ("[[link]]\nbetween = ['Oregon', 'us-west-2']".to_owned(), "both names mean us-west-2"),
        ("[[service]]\nname = 'CDN'\ntraffic = '1TB'".to_owned(), "give both"),
        ("[[group]]\nnot even TOML\n".repeat(2_000), "at most 2000 groups, and this one has 2001"),
        ("cpus = 0".to_owned(), "group.cpus: expected at least 1"),
        ("ttl = \"500ms\"\nsuspicion = \"499ms\"".to_owned(), "suspicion must not be shorter than ttl"),
        ("electorate = [\"us-east-2\"]".to_owned(), "it has more nodes in us-east-2 than the design"),
        ("[aims]\nrto = \"-1s\"".to_owned(), "shop.toml:6: aims.rto: expected a time"),
        ("[aims]\nrto = \"1001d\"".to_owned(), "a time of at most 1000d"),
        ("[aims]\navailability = \"100.1%\"".to_owned(), "a share of at most 100%"),
        (
            "[aims]\nusers = [\"Atlantis\"]".to_owned(),
            "there is no continent \"Atlantis\". They are Africa, Europe",
        ),
        (
            "[[region]]\nname = \"pole\"\nplace = [90.1, 0]".to_owned(),
            "shop.toml:7: region.place: expected latitude",
        ),
        ("[[region]]\nname = \"east\"\nis = \"us-east1\"".to_owned(), "did you mean us-east-1?"),
        (
            "[[group]]\nname = \"orders\"\ninstances = [\"us-east-1\"]".to_owned(),
            "there are two groups orders",
        ),
        ("[[group]]\nname = \"other\"".to_owned(), "group.instances: expected 1 to 16 regions"),
        ("[[link]]\nbetween = [\"us-east-1\", \"us-east-1\"]".to_owned(), "expected two different regions"),
        (format!("{link}rtt = \"36.5ms\""), "light in fibre needs 36.6 ms"),
        (format!("{link}rtt = \"11s\""), "the limit is 10000 ms"),
        (format!("{link}via = \"us-east-1\""), "a hub is a third region"),
        (format!("{link}{link}"), "there are two links between"),
    ];
    for (more, expected) in table {
        let refusal = file::read("shop.toml", format!("{SHOP}{more}\n").as_bytes(), &frozen()).unwrap_err();
        assert!(refusal.0.len() == 1 && refusal.to_string().contains(expected), "{more}: {refusal}");
    }
    let at_the_limit =
        format!("{SHOP}{link}rtt = \"36.6ms\"\n[aims]\nrpo = 0\navailability = \"100 %\"\nbudget = 600");
    file::read("shop.toml", at_the_limit.as_bytes(), &frozen()).unwrap();
    for (text, expected) in [
        ("", "`regent plan --example` prints a file"),
        (&SHOP.replace("aws", "awz"), "The clouds are aws"),
        (&SHOP.replace("cloud", "# cloud"), "us-east-1 is a region of aws: put cloud = \"aws\" at the top"),
    ] {
        let refusal = file::read("shop.toml", text.as_bytes(), &frozen()).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn the_disk_lengthens_a_failover() {
    let [in_memory, on_disk] = ["0ms", "45ms"].map(|time| {
        let text = format!("{SHOP}promotion_io = '{time}'\n");
        let design = file::read("shop.toml", text.as_bytes(), &frozen()).unwrap();
        let answer = serde_json::to_value(plan(&design, &frozen(), TODAY)).unwrap();
        answer["groups"][0]["losses"][0]["gap_most_ms"].as_f64().unwrap()
    });
    assert!((on_disk - in_memory - 45.0).abs() < 1.0, "{in_memory} and {on_disk} ms");
}

#[test]
fn a_wrong_question_is_refused() {
    let table: [(&[&str], &str); 7] = [
        (&["lose"], "expected 'lose REGION"),
        (&["lose us-east-2"], "none of the regions that are there: us-east-1, us-west-2, eu-west-1"),
        (&["lose us-east-1", "lose us-east-1"], "there: us-west-2, eu-west-1"),
        (&["cut us-east-1 us-east-1"], "expected 'lose REGION"),
        (&["writes 10x"], "group orders has no `writes`"),
        (&["mode quorum 3"], "needs 4 instances"),
        (&["add us-east-1"; 14], "at most 16 instances"),
    ];
    for (questions, expected) in table {
        let mut design = file::read("shop.toml", SHOP.as_bytes(), &frozen()).unwrap();
        let questions: Vec<String> = questions.iter().map(ToString::to_string).collect();
        let refusal = what_if::apply(&mut design, &frozen(), &questions).unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn the_example_meets_its_aims_and_its_comments_are_valid() {
    let data = Data::shipped();
    assert!(plan(&file::read("shop.toml", EXAMPLE.as_bytes(), &data).unwrap(), &data, TODAY).is_met());
    let lines =
        EXAMPLE.lines().map(|line| if line.ends_with(':') { line } else { line.trim_start_matches("# ") });
    file::read("shop.toml", lines.collect::<Vec<_>>().join("\n").as_bytes(), &data).unwrap();
}

#[test]
fn the_page_loads_nothing_and_a_file_name_stays_text() {
    let text = format!("{SHOP}[[service]]\nname = '<script>'\n");
    let design = file::read("<script src=//x>\".toml", text.as_bytes(), &frozen()).unwrap();
    let plans = [plan(&design, &frozen(), TODAY), plan(&design, &frozen(), TODAY)];
    let html = page::page(&[design.clone(), design], &plans, Detail::Summary);
    assert!(html.contains("<h2>&lt;script src=//x&gt;&quot;.toml</h2>"), "{html}");
    assert_eq!(html.matches("<script").count(), 1);
    assert!(
        ["http:", "https:", "url(", "<link", "<img", "NaN"].iter().all(|word| !html.contains(word)),
        "{html}"
    );
}
