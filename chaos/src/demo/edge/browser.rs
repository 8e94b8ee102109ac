//! A user of the shop, with one open HTTP connection.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use hyper::Response;
use regent_daemon::http::HttpClient;

use crate::cluster::http;

const PATIENCE: Duration = Duration::from_secs(15);

pub struct Browser(HttpClient);

pub struct Page {
    pub price: i64,
    pub is_hit: bool,
    pub ms: f64,
}

impl Browser {
    /// Makes a first request, which pays for the TCP handshake.
    pub async fn open(address: SocketAddr) -> anyhow::Result<Browser> {
        let mut browser = Browser(http::client(address, "/", PATIENCE)?);
        browser.get("/products/1").await?;
        Ok(browser)
    }

    pub async fn get(&mut self, path: &str) -> anyhow::Result<Page> {
        let start = Instant::now();
        let response = self.request("GET", path).await?;
        let ms = ms_since(start);
        let product: serde_json::Value = serde_json::from_str(response.body())?;
        let price = product["price"].as_i64().with_context(|| format!("{path} has no price: {product}"))?;
        Ok(Page { price, is_hit: response.headers().get("x-cache").is_some_and(|value| value == "hit"), ms })
    }

    /// Returns the latency in milliseconds.
    pub async fn set_price(&mut self, product: usize, price: i64) -> anyhow::Result<f64> {
        let start = Instant::now();
        self.request("PUT", &format!("/products/{product}/price/{price}")).await?;
        Ok(ms_since(start))
    }

    /// Returns the path of the order.
    pub async fn order(&mut self, product: usize) -> anyhow::Result<String> {
        let response = self.request("POST", &format!("/products/{product}/orders")).await?;
        Ok(format!("/orders/{}", response.body().trim()))
    }

    pub async fn request(&mut self, method: &str, path: &str) -> anyhow::Result<Response<String>> {
        let response = self.0.send_once(method, path).await;
        let (head, body) = response.with_context(|| format!("{method} {path}: no response"))?.into_parts();
        let text = String::from_utf8_lossy(&body).into_owned();
        ensure!(head.status.is_success(), "{method} {path}: {}: {}", head.status, text.trim());
        Ok(Response::from_parts(head, text))
    }
}

pub fn ms_since(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1e3
}
