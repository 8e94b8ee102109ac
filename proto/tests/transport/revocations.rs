//! What a revocation ends, and which revocation lists count.

use super::*;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckResponse;

#[tokio::test]
async fn a_revocation_ends_open_connections_and_refuses_new_ones() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR));
    let (address, mut connections) = serve(Some(one.clone())).await;
    let channel = Dialer::new(Some(two.clone())).to(&address, LIMITS, None).unwrap().connect().await;
    let mut connection = connections.recv().await.unwrap();
    let mut greeting = [0; 24];
    connection.read_exact(&mut greeting).await.unwrap();
    assert_eq!(cluster.authority.revoke("node.2", false).unwrap(), 1);
    let ended = tokio::time::timeout(Duration::from_secs(20), async {
        loop {
            let mut more = [0; 64];
            if let Err(error) = connection.read(&mut more).await {
                break error.to_string();
            }
        }
    });
    assert_eq!(ended.await.unwrap(), "the certificate of the peer has been revoked");
    assert!(connection.write(b"x").await.is_err());
    drop(channel);
    let refused = call(Some(two.clone()), Some(one.clone()), None).await.unwrap_err();
    assert!(refused.contains("revoked"), "{refused}");
    let refused = call(Some(one), Some(two), None).await.unwrap_err();
    assert!(refused.contains("revoked"), "{refused}");
}

/// Opens a call that lasts as long as its connection.
async fn lasting_call(channel: Channel) -> Streaming<HealthCheckResponse> {
    let call = HealthClient::new(channel).watch(HealthCheckRequest::default()).await;
    let mut call = call.unwrap().into_inner();
    call.message().await.unwrap().unwrap();
    call
}

/// Otherwise all nodes would close their connections with an agent at the same time when its former certificate is
/// revoked, and a primary would lose its lease.
#[tokio::test]
async fn connections_are_replaced_one_after_the_other_before_the_former_certificate_is_revoked() {
    let cluster = Cluster::new();
    let agent = cluster.issue("agent/east/orders/a", YEAR);
    let nodes = [cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR)];
    let (mut former, mut renewals) = (Vec::new(), Vec::new());
    for node in &nodes {
        let address = serve_health(Some(node.clone())).await;
        let target = Dialer::new(Some(agent.clone())).to(&address, LIMITS, None).unwrap();
        renewals.push(target.renewals());
        former.push(lasting_call(target.connect().await.unwrap()).await);
    }
    cluster.authority.renew("agent.orders.a", YEAR, true).unwrap();
    agent.look().unwrap();
    let replaced = async |renewals: &mut ReceiverStream<Channel>| {
        let channel = renewals.next().await.unwrap();
        (Instant::now(), lasting_call(channel).await)
    };
    let [one, two] = &mut renewals[..] else { panic!("two nodes") };
    let ((at_one, one), (at_two, two)) = tokio::join!(replaced(one), replaced(two));
    let between = at_one.max(at_two) - at_one.min(at_two);
    assert!(between > Duration::from_secs(1), "{between:?}");

    assert_eq!(cluster.authority.revoke("agent.orders.a", true).unwrap(), 1);
    for (node, former) in nodes.iter().zip(&mut former) {
        node.look().unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(20), former.message()).await.unwrap();
        assert!(!matches!(ended, Ok(Some(_))), "{ended:?}");
    }
    for mut present in [one, two] {
        let goes_on = tokio::time::timeout(Duration::from_millis(100), present.message()).await;
        assert!(goes_on.is_err(), "{goes_on:?}");
    }
}

/// Nodes that have got new certificates can have their former ones revoked together. An agent still needs a majority of
/// them.
#[tokio::test]
async fn a_process_leaves_revoked_nodes_one_after_the_other() {
    let cluster = Cluster::new();
    let agent = cluster.issue("agent/east/orders/a", YEAR);
    let mut calls = Vec::new();
    for node in ["node/east/1", "node/west/2"] {
        let address = serve_health(Some(cluster.issue(node, YEAR))).await;
        let target = Dialer::new(Some(agent.clone())).to(&address, LIMITS, None).unwrap();
        calls.push(lasting_call(target.connect().await.unwrap()).await);
    }
    for node in ["node.1", "node.2"] {
        assert_eq!(cluster.authority.revoke(node, false).unwrap(), 1);
    }
    agent.look().unwrap();
    let end = async |call: &mut Streaming<HealthCheckResponse>| {
        let ended = tokio::time::timeout(Duration::from_secs(20), call.message()).await.unwrap();
        assert!(!matches!(ended, Ok(Some(_))), "{ended:?}");
        Instant::now()
    };
    let [one, two] = &mut calls[..] else { panic!("two nodes") };
    let (one, two) = tokio::join!(end(one), end(two));
    let between = one.max(two) - one.min(two);
    assert!(between > Duration::from_secs(1), "{between:?}");
}

/// An expired list must not end the cluster. What it revokes stays revoked.
#[tokio::test]
async fn an_expired_revocation_list_stops_nothing_else() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR));
    cluster.issue("node/west/3", YEAR);
    let serial = |name: &str| {
        let all = cluster.authority.list().unwrap();
        u128::from_str_radix(&all.iter().find(|issued| issued.name == name).unwrap().serial, 16).unwrap()
    };
    let list = old_list(&cluster.issuer(cluster.key()), &[serial("node.3")]);
    std::fs::write(cluster.authority.revoked(), list).unwrap();
    assert!(one.look().unwrap());
    assert!(call(Some(two), Some(one.clone()), None).await.is_ok());
    let third = cluster.load("node.3", TlsMode::Required);
    assert!(call(Some(third), Some(one), None).await.unwrap_err().contains("revoked"));
}

/// It would end all connections. A list of an unknown authority stops nothing. While one authority replaces another,
/// both are trusted.
#[tokio::test]
async fn a_revocation_list_with_a_wrong_signature_is_refused() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let node = cluster.issue("node/east/1", YEAR);
    let files = cluster.files("node.1", TlsMode::Required);
    let read = |file: PathBuf| std::fs::read_to_string(file).unwrap();
    let [own_ca, other_ca] = [&cluster, &other].map(|of| read(of.authority.ca()));
    let [own, foreign] = [&cluster, &other].map(|of| read(of.authority.revoked()));
    let forged = old_list(&cluster.issuer(KeyPair::generate().unwrap()), &[]);
    let both = own_ca.clone() + &other_ca;
    for (ca, lists, is_accepted) in [
        (&own_ca, foreign.clone(), true),
        (&own_ca, forged.clone(), false),
        (&own_ca, own.clone() + &forged, false),
        (&own_ca, own.clone() + &foreign, true),
        (&both, own.clone() + &forged, false),
        (&both, own + &foreign, true),
        (&both, foreign, true),
    ] {
        let former = node.lists_newer_than(&[]);
        std::fs::write(&files.ca, ca).unwrap();
        std::fs::write(files.revoked.as_ref().unwrap(), lists).unwrap();
        let (looked, started) = (node.look().map(drop), Tls::load(files.clone()).map(drop));
        assert_eq!(looked, started);
        assert_eq!(looked.is_ok(), is_accepted, "{looked:?}");
        if let Err(error) = looked {
            let (error, file) = (error.to_string(), cluster.authority.revoked());
            let expected = format!("tls_revoked: {} is not signed by an authority in tls_ca", file.display());
            assert!(error.starts_with(&expected), "{error}");
            assert_eq!(node.lists_newer_than(&[]), former);
        }
    }
}

#[tokio::test]
async fn only_newer_lists_of_an_authority_are_taken_over() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let lists = |tls: &Tls| {
        tls.look().unwrap();
        tls.lists_newer_than(&[])
    };
    let one = cluster.issue("node/east/1", YEAR);
    let foreign = lists(&other.issue("node/east/1", YEAR));
    let first = lists(&one);
    cluster.authority.revoke("node.1", false).unwrap();
    let second = lists(&one);
    assert_ne!(first, second);
    let mut damaged = second.clone();
    *damaged[0].last_mut().unwrap() ^= 1;

    cluster.issue("node/west/2", YEAR);
    let without_a_list = || {
        let files = TlsFiles { revoked: None, ..cluster.files("node.2", TlsMode::Required) };
        let tls = Tls::load(files).unwrap();
        tls.remember_in(&cluster.state("node.2")).unwrap();
        tls
    };
    let two = without_a_list();
    let nothing = Vec::new();
    for (passed_on, expected) in [
        (&foreign, &nothing),
        (&damaged, &nothing),
        (&vec![b"no list".to_vec()], &nothing),
        (&first, &first),
        (&second, &second),
        (&first, &second),
    ] {
        two.take_over(passed_on);
        assert_eq!(lists(&two), *expected);
    }
    let refused = call(Some(one), Some(two), None).await.unwrap_err();
    assert!(refused.contains("revoked"), "{refused}");
    assert_eq!(lists(&without_a_list()), second, "the next start goes on with it");
}
