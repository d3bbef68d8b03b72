//! HTTP requests, with or without TLS, as a user would send them.

use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

/// What a server has answered.
#[derive(Debug)]
pub struct HttpAnswer {
    /// 0: there was no answer.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// What follows them.
    pub body: String,
}

impl HttpAnswer {
    /// The body, which must be JSON.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.body).with_context(|| format!("not JSON: {self:?}"))
    }
}

/// Runs `curl` with a URL and more arguments.
pub fn curl(url: &str, arguments: &[&str]) -> Result<HttpAnswer> {
    let output = Command::new("curl")
        .args(["--silent", "--include", "--max-time", "30", "--header", "Expect:", url])
        .args(arguments)
        .output()
        .context("cannot run curl")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Ok(HttpAnswer { status, head: head.to_owned(), body: body.to_owned() })
}
