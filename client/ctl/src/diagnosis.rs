//! Why a cluster does not answer, and what to do next.
//!
//! A timeout alone does not tell a closed port from a lost quorum. So after one, each endpoint is
//! asked for its status, without credentials and with a demand for a leader: a member answers or
//! refuses that at once, whatever the state of its cluster. The findings are extra lines on
//! stderr; the `Error:` line stays etcdctl's, because scripts match it.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use quoin_client::proto::etcdserverpb::{StatusRequest, StatusResponse};
use quoin_client::proto::quoinapipb::{MovePhase, MoveStatusRequest, MoveStatusResponse};
use quoin_client::{Client, Config, Error, Rejection, ServerErrorKind, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::metrics::Metrics;

/// Asks endpoints what is wrong with them.
#[derive(Debug)]
pub(crate) struct Probe(Client);

/// What is wrong with one endpoint.
#[derive(Debug)]
struct Finding {
    cause: String,
    next_step: &'static str,
}

impl Probe {
    /// `None` if the endpoints or certificates are unusable, which the command itself reports.
    pub(crate) fn new(endpoints: Vec<String>, tls: Option<Tls>) -> Option<Self> {
        let mut config = Config::new(endpoints);
        config.require_leader = true;
        config.dial_timeout = DIAL_LIMIT;
        config.request_timeout = Some(PROBE_LIMIT);
        let builder = tls
            .into_iter()
            .fold(Client::builder(config), |b, tls| b.tls(tls));
        builder.for_inspection().build().ok().map(Self)
    }

    /// Lines with a cause for each endpoint that has a fault, and the next steps.
    pub(crate) async fn explain(&self) -> String {
        let findings = self.findings().await;
        if findings.is_empty()
            && let Some((_, lines)) = self.examine_move().await
        {
            return lines;
        }
        match findings.is_empty() {
            true => format!("Cause: the cluster has a leader, but did not answer in time\n{SLOW}"),
            false => render(&findings),
        }
    }

    /// For a command without a time limit: warns once if no endpoint works after `delay`.
    pub(crate) async fn warn_if_stuck(self, delay: Duration) {
        tokio::time::sleep(delay).await;
        let findings = self.findings().await;
        if findings.len() == self.0.endpoints().count() {
            let lines = render(&findings);
            crate::complain(&format!(
                "Warning: no endpoint works; still trying\n{lines}"
            ));
        } else if let Some((MovePhase::Seeding | MovePhase::Fenced, lines)) =
            self.examine_move().await
        {
            crate::complain(&format!("Warning: still trying\n{lines}"));
        }
    }

    /// The phase and its diagnosis, if a move holds calls up.
    async fn examine_move(&self) -> Option<(MovePhase, String)> {
        let status = match self.0.move_status(MoveStatusRequest {}).await {
            Ok(status) => status,
            // The metrics need no password.
            Err(Error::Server(_)) => MoveStatusResponse {
                phase: Metrics(self.0.metrics().await.ok()?).value("quoin_move_phase")? as i32,
                ..MoveStatusResponse::default()
            },
            Err(_) => return None,
        };
        let cause = match status.phase() {
            MovePhase::Seeding => "the cluster is copying its source",
            MovePhase::Cutting | MovePhase::Returning | MovePhase::Fenced => "a move holds writes",
            MovePhase::Following if !status.problem.is_empty() => {
                "the cluster cannot follow its source"
            }
            _ => return None,
        };
        Some((
            status.phase(),
            format!("Cause: {cause}\nNext: run 'quoinctl move status'"),
        ))
    }

    async fn findings(&self) -> Vec<Finding> {
        let findings = join_all(self.0.endpoints().map(|endpoint| self.examine(endpoint)));
        findings.await.into_iter().flatten().collect()
    }

    async fn examine(&self, endpoint: &str) -> Option<Finding> {
        let client = self.0.with_endpoints([endpoint]).ok()?;
        let (status, page, version) = tokio::join!(
            client.status(StatusRequest {}),
            client.metrics(),
            client.quoin_version()
        );
        // Such a member answers `Status`, and refuses other calls with a code that is retried.
        let of_quoin = status
            .as_ref()
            .ok()
            .filter(|_| matches!(version, Ok(Some(_))));
        if is_quarantined(&Metrics(page.unwrap_or_default()), of_quoin) {
            let cause = format!("{endpoint}: the member is quarantined, and serves no keys");
            let next_step = QUARANTINED;
            return Some(Finding { cause, next_step });
        }
        let error = match status.err()? {
            Error::Timeout {
                source: Some(cause),
                ..
            } => *cause,
            error => error,
        };
        let (cause, next_step) = match &error {
            _ if error.server_kind() == Some(ServerErrorKind::NoLeader) => {
                ("the member has no leader".to_owned(), NO_LEADER)
            }
            // A refusal for want of credentials comes from a member that works.
            Error::Server(server) if server.kind != ServerErrorKind::Other => return None,
            Error::Unreachable { source, .. } if source.code() != tonic::Code::DeadlineExceeded => {
                unreachable(source)
            }
            Error::Handshake {
                reason,
                rejection: Some(rejection),
                ..
            } if *rejection != Rejection::PlainText => (
                format!("the TLS handshake failed: {reason}"),
                match rejection {
                    Rejection::ClientCertificate => CLIENT_CERTIFICATE,
                    Rejection::MemberCertificate => MEMBER_CERTIFICATE,
                    _ => TLS_SETTINGS,
                },
            ),
            _ if is_peer_port(endpoint).await => {
                ("this looks like the port for peers".to_owned(), PEER_PORT)
            }
            Error::Handshake { reason, .. } => (reason.clone(), PROTOCOL),
            Error::Timeout { .. } | Error::Unreachable { .. } => {
                ("it accepts connections but is silent".to_owned(), SILENT)
            }
            _ => (crate::failure::describe(&error), PROTOCOL),
        };
        let cause = format!("{endpoint}: {cause}");
        Some(Finding { cause, next_step })
    }
}

/// `status` is that of a Quoin, and decides at a port without the page of `metrics`.
pub(crate) fn is_quarantined(metrics: &Metrics, status: Option<&StatusResponse>) -> bool {
    match metrics.value("quoin_state_digest_quarantined") {
        Some(value) => value > 0.0,
        None => status.is_some_and(has_own_corrupt_alarm),
    }
}

/// Shows a quarantine where the metrics are on another port.
fn has_own_corrupt_alarm(status: &StatusResponse) -> bool {
    let id = status.header.unwrap_or_default().member_id;
    let alarm = format!("memberID:{id} alarm:CORRUPT");
    status.errors.iter().any(|it| it.contains(&alarm))
}

fn unreachable(status: &tonic::Status) -> (String, &'static str) {
    let first: &dyn std::error::Error = status;
    let chain = std::iter::successors(Some(first), |error| error.source());
    let last = chain.last().unwrap_or(first);
    let next_step = match last.downcast_ref().map(std::io::Error::kind) {
        Some(ErrorKind::ConnectionRefused) => CLOSED,
        _ => NO_ROUTE,
    };
    (format!("cannot connect: {last}"), next_step)
}

/// Goes by the usual number, or by the member list that only etcd's peer port serves.
async fn is_peer_port(endpoint: &str) -> bool {
    if endpoint.trim_end_matches('/').ends_with(":2380") {
        return true;
    }
    let answer = tokio::time::timeout(DIAL_LIMIT, http_get(endpoint, "/members", 4096)).await;
    answer.is_ok_and(|body| body.is_ok_and(|body| body.contains("\"peerURLs\"")))
}

/// The start of the answer to a plain HTTP request, with its headers.
pub(crate) async fn http_get(url: &str, path: &str, bytes_max: u64) -> std::io::Result<String> {
    let address = url.strip_prefix("http://").unwrap_or(url);
    if address.contains("://") || address.starts_with("unix") {
        return Err(std::io::Error::other("not a plain http:// URL"));
    }
    let address = address.split('/').next().unwrap_or_default();
    let host = if address.starts_with(':') {
        "localhost"
    } else {
        ""
    };
    let mut socket = TcpStream::connect(format!("{host}{address}")).await?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}{address}\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    socket.take(bytes_max).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn render(findings: &[Finding]) -> String {
    let mut lines: Vec<_> = findings
        .iter()
        .map(|it| format!("Cause: {}", it.cause))
        .collect();
    for finding in findings {
        if !lines.iter().any(|line| line == finding.next_step) {
            lines.push(finding.next_step.to_owned());
        }
    }
    lines.join("\n")
}

const CLOSED: &str = "Next: check that the member runs, and that --endpoints names one of its \
    --listen-client-urls";
const NO_ROUTE: &str = "Next: check the address in --endpoints, and the network and firewalls on \
    the way";
const PEER_PORT: &str = "Next: put the member's client URL into --endpoints; its port is 2379 by \
    default";
const PROTOCOL: &str = "Next: check that this is a client port and not the port for peers, \
    and use https:// if and only if the member serves TLS there";
const MEMBER_CERTIFICATE: &str = "Next: give the CA of the member's certificate as --cacert. That \
    certificate must be valid now and name the host in --endpoints";
const CLIENT_CERTIFICATE: &str = "Next: give --cert and --key of a client certificate that is \
    valid now and signed by a CA in the member's --trusted-ca-file";
const TLS_SETTINGS: &str = "Next: read the reason in the member's log. It may want --cert and \
    --key, or other TLS versions or cipher suites";
const SILENT: &str = "Next: read the member's log. It may be paused or overloaded, or have started \
    without a majority of the members, which it waits for before it serves";
const NO_LEADER: &str = "Next: start or reconnect members until a majority is together. 'get \
    --consistency=s' reads meanwhile; if the majority is lost for good, see 'quoinctl recover \
    --help'";
const QUARANTINED: &str = "Next: put the other members into --endpoints, and run 'quoinctl \
    status', which names the repair";
const SLOW: &str = "Next: raise --command-timeout, and look for slow requests in the members' \
    logs. A write that timed out may still be applied";

/// How long a failed command is delayed for its diagnosis.
const PROBE_LIMIT: Duration = Duration::from_millis(1500);
/// Shorter than [`PROBE_LIMIT`], so that a silent host is reported as unreachable.
const DIAL_LIMIT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// The advice for a server that answers a TLS hello with this fatal alert.
    async fn advice_for_alert(alert: u8) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&[21, 3, 3, 0, 2, 2, alert]).await.unwrap();
            // Closing with unread bytes would reset the connection.
            let _ = socket.read_to_end(&mut Vec::new()).await;
        });
        // Without the probe's short limits, which a busy machine would exceed.
        let mut config = Config::new([endpoint]);
        config.dial_timeout = Duration::from_secs(60);
        config.request_timeout = None;
        let builder = Client::builder(config).tls(Tls::new().insecure_skip_verify());
        Probe(builder.build().unwrap()).explain().await
    }

    #[tokio::test]
    async fn the_advice_names_the_side_whose_certificate_was_rejected() {
        // unknown_ca, certificate_required and protocol_version (RFC 8446, section 6).
        for (alert, next_step) in [
            (48, CLIENT_CERTIFICATE),
            (116, CLIENT_CERTIFICATE),
            (70, TLS_SETTINGS),
        ] {
            let advice = advice_for_alert(alert).await;
            assert!(advice.starts_with("Cause: https://"), "{advice}");
            assert!(advice.ends_with(next_step), "{advice}");
        }
    }
}
