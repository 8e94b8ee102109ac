//! A primary with published tables, and mocks of the three purge APIs.

use crate::server::{LONG, Server, eventually, until};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use regent_daemon::{Daemon, Nodes};
use regent_purge::decide::outbox::PROBE;
use regent_purge::decide::view::{Primary, View};
use regent_purge::{Config, Purger, setup_sql};
use regent_runtime::lock::Lock;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, UnixStream};
use tokio_postgres::Client;

pub const TOKEN: &str = "token-that-must-stay-secret";
/// No purge is repeated during a test.
pub const NEVER: &str = "1h";
const TABLES: &str = r#"
    CREATE TABLE products (name text, id int PRIMARY KEY);
    CREATE SCHEMA sales;
    CREATE TABLE sales."It's $$" (a text, b int, PRIMARY KEY (b, a)) PARTITION BY LIST (b);
    CREATE TABLE sales.part PARTITION OF sales."It's $$" DEFAULT;"#;
pub const EVERYTHING: &str = "products products:* sales.It%27s%20%24%24 sales.It%27s%20%24%24:*";

pub async fn primary() -> (Server, Client) {
    let setup = setup_sql(&["Products".into(), r#"sales."It's $$""#.into()], Some("secret"));
    primary_after(&[TABLES, &setup, &setup].concat()).await
}

pub async fn primary_after(sql: &str) -> (Server, Client) {
    let (server, client) = Server::with_client("wal_level = logical").await;
    server.lease().open_until(1, until(LONG));
    let rules = "local all,replication postgres trust\nlocal all all scram-sha-256\n";
    std::fs::write(server.dir.path().join("data/pg_hba.conf"), rules).unwrap();
    server.set("");
    client.batch_execute(sql).await.unwrap();
    (server, client)
}

/// Names the server as the primary, at a TCP port in front of its Unix socket.
pub async fn view(server: &Server, epoch: u64) -> View {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let primary =
        Primary { name: "a".into(), address: listener.local_addr().unwrap().to_string(), system: None };
    let socket = server.dir.path().join(".s.PGSQL.5432");
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let Ok(mut server) = UnixStream::connect(&socket).await else { continue };
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    View { epoch, primary: Some(primary), ..View::default() }
}

pub fn config(server: &Server, settle: &str, caches: &[&Mock]) -> Config {
    let [file, token] = ["purge.toml", "token"].map(|name| server.dir.path().join(name));
    let mut text = format!(
        "group = 'g'\ndatabase = 'postgres'\npassword = 'secret'\nsettle = '{settle}'\nnodes = [{{ address = 'unused:1' }}]\n"
    );
    for Mock { kind, url, .. } in caches {
        text += &format!("[[caches]]\nkind = '{kind}'\nurl = '{url}'\ntoken_file = {token:?}\n");
    }
    std::fs::write(&token, TOKEN).unwrap();
    std::fs::write(&file, text).unwrap();
    Purger::load(&file).unwrap()
}

pub fn start(config: Config, view: &View) -> Purger {
    let purger = Purger::start(config, Nodes::default()).unwrap();
    purger.site().observe(&"g".parse().unwrap(), view.clone());
    purger
}

pub async fn until_status(purger: &Purger, text: &str) {
    eventually(text, async || purger.site().status().to_string().contains(text)).await;
}

pub struct Mock {
    kind: &'static str,
    url: String,
    purged: Mutex<Vec<String>>,
    /// The status of a response that confirms nothing.
    pub refusal: Mutex<Option<u16>>,
}

impl Mock {
    pub async fn start(kind: &'static str) -> Arc<Mock> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/purge", listener.local_addr().unwrap());
        let mock = Arc::new(Mock { kind, url, purged: Mutex::default(), refusal: Mutex::default() });
        tokio::spawn(mock.clone().serve(listener));
        mock
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let mock = self.clone();
            let service = service_fn(move |request| mock.clone().answer(request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> hyper::http::Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body: Value =
            serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or_default();
        if let Some(status) = *self.refusal.locked() {
            let body = format!(r#"{{"success":false,"errors":[{{"code":1134,"message":"{TOKEN}"}}]}}"#);
            let response = Response::builder().status(status);
            let response = if status == 403 { response } else { response.header("retry-after", "0") };
            return response.body(body.into());
        }
        let (method, header, scheme, tags, most) = match self.kind {
            "cloudflare" => ("POST", "authorization", "Bearer ", body["tags"].clone(), 100),
            "fastly" => ("POST", "fastly-key", "", body["surrogate_keys"].clone(), 256),
            _ => (
                "PURGE",
                "authorization",
                "Bearer ",
                head.headers["surrogate-key"].to_str().unwrap().split(' ').collect(),
                1000,
            ),
        };
        let tags: Vec<String> = serde_json::from_value(tags).unwrap();
        assert!(head.method == method && head.uri == "/purge" && tags.len() <= most);
        assert_eq!(head.headers[header], format!("{scheme}{TOKEN}"));
        self.purged.locked().extend(tags.into_iter().filter(|tag| tag != PROBE));
        Response::builder().header("regent-purged", "0").body(r#"{"success":true}"#.into())
    }

    pub async fn until_purged(&self, tag: &str, times: usize) {
        let what = format!("{} has purged {tag} {times} times", self.kind);
        eventually(&what, async || {
            self.purged.locked().iter().filter(|purged| *purged == tag).count() >= times
        })
        .await;
    }

    pub fn take(&self) -> BTreeSet<String> {
        self.purged.locked().drain(..).collect()
    }

    /// Waits for these tags, and for no others.
    pub async fn expect(&self, tags: &str) {
        for tag in tags.split(' ') {
            self.until_purged(tag, 1).await;
        }
        assert_eq!(self.take(), tags.split(' ').map(String::from).collect());
    }
}
