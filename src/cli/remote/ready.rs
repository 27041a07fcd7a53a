//! `jangada ready` is a health check for places without curl, such as the container image.

use std::time::Duration;

use clap::Args;
use jangada::client::Client;
use jangada_client::internal::prelude::*;
use tokio::time::{Instant, sleep};

use super::{ClientCommand, Failure, Screen, print_error};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Args)]
pub(crate) struct Ready {
    /// How long to wait for the servers to become ready
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = jangada_text::duration)]
    wait: Duration,
}

impl ClientCommand for Ready {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            let unready = client.unready_endpoints().await;
            if unready.is_empty() {
                return Ok(screen.show(&serde_json::json!({ "ready": true }), "ready".to_owned())?);
            }
            if began.elapsed() >= self.wait {
                for (endpoint, error) in unready {
                    print_error(&format!("jangada: {endpoint} is not ready: {error}"));
                }
                // Exit with 1, and not with `UNAVAILABLE`: Docker allows a health check only the
                // exit codes 0 and 1.
                return Err(Failure::AlreadyReported(super::FAILED));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
