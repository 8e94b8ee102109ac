//! One ordinary client connection. It has no timeout and never reconnects, so it shows what a driver at its
//! defaults gets.

use std::net::SocketAddr;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_postgres::error::DbError;
use tokio_postgres::{AsyncMessage, Client, Error, NoTls, SimpleQueryRow};

use super::Account;
use super::connection::rows;

/// Dropping it closes the socket, even during a statement.
pub struct PlainSession {
    pub client: Client,
    notices: mpsc::UnboundedReceiver<DbError>,
    driver: JoinHandle<()>,
}

impl PlainSession {
    pub async fn open(address: SocketAddr, account: &Account) -> Result<PlainSession, Error> {
        let (client, mut connection) = account.login(address).connect(NoTls).await?;
        let (sender, notices) = mpsc::unbounded_channel();
        let driver = tokio::spawn(async move {
            while let Some(Ok(message)) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(notice) = message {
                    let _ = sender.send(notice);
                }
            }
        });
        Ok(PlainSession { client, notices, driver })
    }

    pub async fn run(&self, sql: &str) -> Result<Vec<SimpleQueryRow>, Error> {
        Ok(rows(self.client.simple_query(sql).await?))
    }

    /// The first column of the first row; empty if there is none.
    pub async fn value(&self, sql: &str) -> Result<String, Error> {
        Ok(self.run(sql).await?.first().and_then(|row| row.get(0)).unwrap_or_default().to_owned())
    }

    /// The notices and warnings since the last call.
    pub fn take_notices(&mut self) -> Vec<DbError> {
        std::iter::from_fn(|| self.notices.try_recv().ok()).collect()
    }
}

impl Drop for PlainSession {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
