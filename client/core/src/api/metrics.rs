//! A member's metrics, read over the connection that carries the calls.

use std::time::Duration;

use http::{Request, Uri};
use http_body_util::{BodyExt as _, Limited};
use tonic::{Status, body::Body};
use tower_service::Service as _;

use crate::{Client, Error};

const METRICS_BYTES_MAX: usize = 16 << 20;

impl Client {
    /// The page `/metrics` of the member in use, in Prometheus' text format. It needs no login.
    ///
    /// # Errors
    /// No member answered in time, or its port does not serve the page over HTTP/2, as etcd's
    /// without TLS does not. The request is not repeated.
    pub async fn metrics(&self) -> Result<String, Error> {
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let read = tokio::time::timeout(limit, self.read_metrics()).await;
        read.map_err(|_| Error::Timeout {
            limit,
            source: self.core.balancer.dial_failure().map(Box::new),
        })?
    }

    async fn read_metrics(&self) -> Result<String, Error> {
        let mut connection = self.core.balancer.connection().await?;
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = Uri::from_static("/metrics");
        let response = connection.call(request).await;
        let broken = |error| Error::Connection {
            endpoint: connection.endpoint().to_owned(),
            source: Status::from_error(error),
        };
        let response = response.map_err(broken)?;
        if !response.status().is_success() || response.headers().contains_key("grpc-status") {
            let what = "this port does not serve /metrics to this client";
            return Err(Error::Malformed { what });
        }
        let page = Limited::new(response.into_body(), METRICS_BYTES_MAX)
            .collect()
            .await;
        Ok(String::from_utf8_lossy(&page.map_err(broken)?.to_bytes()).into_owned())
    }
}
