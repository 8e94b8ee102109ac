//! The role that instances connect to each other as: its rights, and a change of its password.

use regent_agent::postgres::*;
use regent_proto::v1;

use super::agent_slots::{Agent, knows, status};
use super::fake::{Inner, Node};
use super::fixture::*;
use super::rejoin::diverged;
use super::replication::heard;

const REVOKE: &str = "revoke all on database postgres from public; \
    revoke usage on language plpgsql from public; \
    revoke execute on function pg_sleep(double precision), pg_control_system(), pg_control_checkpoint() \
    from public";

/// Operators take rights away from `PUBLIC`. The agent has given them to its role as well.
#[tokio::test(flavor = "multi_thread")]
async fn instances_need_no_rights_of_public() {
    let (_bench, a, b) = diverged().await;
    sql(&b, REVOKE).await;
    let lacks = async || b.replication_role().await.unwrap().unwrap().lacks;
    assert_eq!(lacks().await, Vec::<String>::new());
    b.checkpoint().await.unwrap();
    assert!(matches!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::Rewound { .. }));
    start_standby(&a, &b).await;

    assert!(heard(&b, &a, "a").await.unwrap() > Lsn(0));

    sql(&b, "revoke connect on database postgres from regent_replication").await;
    let grants = lacks().await;
    assert_eq!(grants, ["GRANT CONNECT ON DATABASE postgres TO \"regent_replication\""]);
    sql(&b, &grants.join("; ")).await;
    assert_eq!(lacks().await, Vec::<String>::new());
}

/// The agents of both instances have started with a new password in their configuration.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_reaches_the_role_when_no_standby_needs_the_old_one() {
    let (bench, a, b) = primary_and_standby().await;
    reconfigure(&a, "log_statement = 'all'").await;
    let renewed = |server: &Server| {
        let mut settings = server.settings().clone();
        settings.replication_password = Some(Secret("a \"new\" one".into()));
        Server::new(settings).unwrap()
    };
    let (new_a, new_b) = (renewed(&a), renewed(&b));
    new_b.adopt().await.unwrap();
    assert!(new_b.ask(&at(&a)).await.is_ok() && new_b.uses_former_password());

    let told = |is_current: bool| {
        let mut status = status(5, &["a", "b"]);
        let b = &mut status.groups[0].instances[1];
        (b.role, b.heard_ms_ago) = (v1::Role::Standby.into(), Some(0));
        b.knows_password = Some(is_current);
        status
    };
    let memory = in_memory();
    let node = Node::start(Inner { status: told(true), ..Inner::default() }).await;
    let _agent = Agent::of(&new_a, &bench, &node, memory.path());
    knows(&node, told(true)).await;
    let is_current = async |server: &Server| server.replication_role().await.unwrap().unwrap().knows_password;
    assert_eq!(is_current(&new_a).await, Some(false), "an agent has the old password");
    knows(&node, told(false)).await;
    until("the role has the new password", || async { is_current(&new_a).await == Some(true) }).await;
    assert_eq!(is_current(&a).await, Some(false));
    until("the standby has the role as it is now", || async { is_current(&new_b).await == Some(true) }).await;
    assert!(b.ask(&at(&a)).await.is_err());
    assert_eq!(new_b.query_upstream(&at(&a), "select 1").await.unwrap(), "1");
    assert!(new_b.ask(&at(&a)).await.is_ok() && !new_b.uses_former_password());
    new_b.follow(&at(&a)).await.unwrap();
    sql(&a, "select pg_terminate_backend(pid) from pg_stat_replication").await;
    sql(&a, "insert into t values (1)").await;
    shows_rows(&b, 1).await;
    let log = std::fs::read_to_string(&a.settings().log_file).unwrap();
    assert!(log.contains("insert into t") && !log.contains("new\" one") && !log.contains("SCRAM-SHA-256$"));
}
