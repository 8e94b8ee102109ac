//! An example web application for an edge site. It knows two ports of its local proxy, and tags its responses for the
//! cache. It has no code for invalidation, and for a failover it only takes RG002 as a success.
//!
//! | Request | Response |
//! |---|---|
//! | `GET /products/7` | The product as JSON, cached for an hour |
//! | `GET /products/7/report` | The same from a query that takes a second |
//! | `PUT /products/7/price/1250` | Sets the price in cents |
//! | `POST /products/7/orders` | The number of a new order, which survives the loss of its region |
//! | `GET /orders/1` | The order as JSON, from the primary |

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use regent_proto::lock::Lock;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, NoTls, Row};

use crate::workload::application::RESULT_LOST;

pub const SCHEMA: &str = "CREATE TABLE products (id int PRIMARY KEY, name text NOT NULL, price int NOT NULL);
    INSERT INTO products SELECT id, 'Product ' || id, 1000 FROM generate_series(1, 10000) id;
    CREATE TABLE orders (id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, product int NOT NULL, price int NOT NULL);
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN PERFORM set_config('regent.durability', 'cross_region', true); RETURN NULL; END $$;
    CREATE TRIGGER keep BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON orders
        FOR EACH STATEMENT EXECUTE FUNCTION keep()";
const ORDER: &str = "SELECT to_json(orders)::text FROM orders WHERE id = $1";
const NEW_ORDER: &str =
    "INSERT INTO orders (product, price) SELECT id, price FROM products WHERE id = $1 RETURNING id::text";
const PRODUCT: &str = "SELECT to_json(products)::text FROM products WHERE id = $1";
const REPORT: &str = "SELECT to_json(products)::text FROM products, pg_sleep(1) WHERE id = $1";
const SET_PRICE: &str = "UPDATE products SET price = $2 WHERE id = $1 RETURNING id";
const POOL_SIZE: usize = 4;

pub struct Shop {
    reads: Pool,
    writes: Pool,
}

impl Shop {
    pub fn new(reads: Config, writes: Config) -> Arc<Shop> {
        Arc::new(Shop { reads: Pool::new(reads), writes: Pool::new(writes) })
    }

    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let shop = self.clone();
            let service = service_fn(move |request: Request<_>| shop.clone().respond(request.map(drop)));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }

    async fn respond(self: Arc<Self>, request: Request<()>) -> Result<Response<String>, Infallible> {
        let result = self.route(request.method(), request.uri().path()).await;
        Ok(result.unwrap_or_else(|error| {
            let is_bad_number = error.is::<std::num::ParseIntError>();
            let status =
                if is_bad_number { StatusCode::BAD_REQUEST } else { StatusCode::SERVICE_UNAVAILABLE };
            plain(status, &format!("{error:#}"))
        }))
    }

    async fn route(&self, method: &Method, path: &str) -> anyhow::Result<Response<String>> {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match (method.as_str(), parts.as_slice()) {
            ("GET", ["products", id]) => self.show(PRODUCT, id.parse()?).await,
            ("GET", ["products", id, "report"]) => self.show(REPORT, id.parse()?).await,
            ("PUT", ["products", id, "price", price]) => self.set_price(id.parse()?, price.parse()?).await,
            ("POST", ["products", id, "orders"]) => self.at_primary(NEW_ORDER, id.parse()?).await,
            ("GET", ["orders", id]) => self.at_primary(ORDER, id.parse()?).await,
            _ => Ok(plain(StatusCode::NOT_FOUND, "try /products/7")),
        }
    }

    async fn at_primary(&self, sql: &str, id: i32) -> anyhow::Result<Response<String>> {
        let mut response = match self.writes.query(sql, &[id]).await? {
            Some(row) => plain(StatusCode::OK, row.get(0)),
            None => plain(StatusCode::NOT_FOUND, "no such number"),
        };
        response.headers_mut().insert("Cache-Control", "no-store".try_into()?);
        Ok(response)
    }

    async fn set_price(&self, id: i32, price: i32) -> anyhow::Result<Response<String>> {
        let is_saved = match self.writes.query(SET_PRICE, &[id, price]).await {
            // An update that finds no row has nothing to commit.
            Err(error) if has_committed(&error) => true,
            row => row?.is_some(),
        };
        Ok(if is_saved {
            plain(StatusCode::OK, "saved")
        } else {
            plain(StatusCode::NOT_FOUND, "no such product")
        })
    }

    /// A missing product has its tag too, so that an insert purges the 404.
    async fn show(&self, sql: &str, id: i32) -> anyhow::Result<Response<String>> {
        let row = self.reads.query(sql, &[id]).await?;
        Ok(Response::builder()
            .status(if row.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND })
            .header("Content-Type", "application/json")
            .header("Cache-Control", "max-age=0, s-maxage=3600")
            .header("Surrogate-Key", format!("products:{id}"))
            .body(format!("{}\n", row.as_ref().map_or("null", |row| row.get(0))))?)
    }
}

/// The network can lose the rows of a statement and still deliver its commit.
fn has_committed(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(tokio_postgres::Error::code).is_some_and(|code| code.code() == RESULT_LOST)
}

fn plain(status: StatusCode, text: &str) -> Response<String> {
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = status;
    response
}

/// A login at a distant primary takes several round trips, so connections are reused.
struct Pool {
    config: Config,
    idle: Mutex<Vec<Client>>,
    permits: Semaphore,
}

impl Pool {
    fn new(config: Config) -> Pool {
        Pool { config, idle: Mutex::default(), permits: Semaphore::new(POOL_SIZE) }
    }

    /// Takes one round trip: the statement is not prepared first.
    async fn query(&self, sql: &str, values: &[i32]) -> anyhow::Result<Option<Row>> {
        let _permit = self.permits.acquire().await?;
        let idle = self.idle.locked().pop();
        let client = match idle {
            Some(client) if !client.is_closed() => client,
            _ => {
                let (client, connection) = self.config.connect(NoTls).await?;
                tokio::spawn(connection);
                client
            }
        };
        let parameters: Vec<_> =
            values.iter().map(|value| (value as &(dyn ToSql + Sync), Type::INT4)).collect();
        let rows = client.query_typed(sql, &parameters).await;
        self.idle.locked().push(client);
        Ok(rows?.pop())
    }
}
