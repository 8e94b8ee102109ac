//! The functions that `regent union` has a primary call. Arguments and results are JSON, as described in their SQL.

use crate::database::json;
use crate::{Database, Error};
use serde_json::Value;

impl Database {
    pub async fn unshare_everywhere(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("unshare_everywhere", &arguments.to_string()).await
    }

    pub async fn set_rule(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("set_rule", &arguments.to_string()).await
    }

    pub async fn list_rejected(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("list_cases", &arguments.to_string()).await
    }

    pub async fn restore(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("restore_case", &arguments.to_string()).await
    }

    pub async fn dismiss(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("dismiss_cases", &arguments.to_string()).await
    }

    pub async fn inspect(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("inspect", &arguments.to_string()).await
    }

    pub async fn compare(&self, arguments: &Value) -> Result<Value, Error> {
        self.call("compare", &arguments.to_string()).await
    }

    pub async fn convert(&self, arguments: &Value) -> Result<Value, Error> {
        self.require_upgrade().await?;
        self.call("convert", &arguments.to_string()).await
    }

    pub async fn resume(&self, arguments: &Value) -> Result<Value, Error> {
        self.require_upgrade().await?;
        self.call("resume", &arguments.to_string()).await
    }

    pub(crate) async fn call(&self, function: &'static str, arguments: &str) -> Result<Value, Error> {
        json(
            &self.client,
            &format!("select to_jsonb(regent.{function}($1::text::jsonb))::text"),
            &[&arguments],
        )
        .await
    }
}
