//! The processes and files that one area is played on.
//!
//! Flags and steps can name these variables:
//! - `$url` and `$peer_url` of the first member, and `$tls_url`, a free port for TLS;
//! - `$unused_url` and `$other_unused_url`, which are held here and never answer;
//! - `$files`, a directory with `ca.crt`, `server.crt`, `server.key`, the secret `hmac.key`, and
//!   `NAME.key` and `NAME.pub` for the names `rsa`, `p256`, `p384`, `p521` and `ed25519`.

use std::{fs, io, net::TcpListener, path::Path};

use quoin_proto::grpc::health::v1::{HealthCheckRequest, health_client::HealthClient};
use quoin_tls::Credentials;
use rcgen::KeyPair;
use serde_json::Value;
use tempfile::TempDir;
use tonic::Code;

use super::{
    endpoint::Endpoint,
    expand::{Saved, substitute},
};
use crate::{
    Error, Result,
    certificates::{Authority, Profile},
    cluster::{Cluster, Options},
    ports, wait,
};

/// A cluster that starts with one member.
#[derive(Debug)]
pub struct Deployment {
    cluster: Cluster,
    /// The area's flags, with variables.
    flags: Vec<String>,
    variables: Saved,
    authority: Authority,
    tls_port: u16,
    files: TempDir,
    _unused: [TcpListener; 2],
}

impl Deployment {
    /// Starts one member of `binary` (Quoin by default) and waits until it serves.
    ///
    /// # Errors
    /// A file cannot be written, or the member does not start.
    pub async fn start(binary: Option<&Path>, flags: &[String]) -> Result<Self> {
        let cluster = Cluster::prepare(Options::new(1).binary(binary.map(Path::to_owned)))?;
        let files = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
        let authority = Authority::new(files.path(), "ca").map_err(Error::io("ca.crt"))?;
        authority
            .member("server")
            .map_err(Error::io("server.crt"))?;
        let (tls_port, unused, other) = (ports::free()?, ports::listen()?, ports::listen()?);
        let variables = [
            ("url", cluster.url(0)),
            ("peer_url", cluster.member(0)?.peer_url()),
            ("tls_url", format!("https://127.0.0.1:{tls_port}")),
            ("unused_url", format!("http://127.0.0.1:{}", unused.0)),
            ("other_unused_url", format!("http://127.0.0.1:{}", other.0)),
            ("files", files.path().display().to_string()),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), Value::from(value)));
        let mut deployment = Self {
            cluster,
            flags: flags.to_vec(),
            variables: variables.into(),
            authority,
            tls_port,
            files,
            _unused: [unused.1, other.1],
        };
        deployment.launch(0, &[])?;
        deployment.cluster.wait_ready().await?;
        Ok(deployment)
    }

    /// The variables listed in the module's documentation.
    #[must_use]
    pub fn variables(&self) -> Saved {
        self.variables.clone()
    }

    /// The endpoint for the words after `connect`: a member's position, or `tls` or `h2` and
    /// the common name of the client's certificate.
    ///
    /// # Errors
    /// The words are neither, or the certificate cannot be made.
    pub fn endpoint(&self, words: &str) -> Result<Endpoint> {
        let (kind, name) = words.split_once(' ').unwrap_or((words, ""));
        if !matches!(kind, "tls" | "h2") {
            let member = self.cluster.member(position(kind)?)?;
            return Ok(Endpoint::plain(&member.client_url()));
        }
        let issued = self.authority.issue("client", &Profile::client(name));
        let credentials = Credentials::load(issued.map_err(Error::io("client.crt"))?.settings());
        let credentials = credentials.map_err(|error| Error::malformed(name, error.to_string()))?;
        Ok(Endpoint {
            address: format!("127.0.0.1:{}", self.tls_port),
            tls: Some(credentials),
            is_http2: kind == "h2",
        })
    }

    /// Carries out the words after `member`: `restart` with further flags, `join` for a learner,
    /// `promote` for that learner, or `kill` and a position.
    ///
    /// # Errors
    /// The words are none of these, or the cluster does not follow.
    pub async fn change(&mut self, words: &str) -> Result<()> {
        match words.split(' ').collect::<Vec<_>>().as_slice() {
            ["restart", flags @ ..] => {
                self.cluster.terminate(0).await?;
                self.launch(0, flags)?;
                self.wait_answering(0).await
            }
            ["join"] => {
                let position = self.cluster.add_member(0, true).await?;
                self.launch(position, &[])?;
                self.wait_answering(position).await
            }
            ["promote"] => self.cluster.promote_member(0, 1).await.map(drop),
            ["kill", number] => self.cluster.kill(position(number)?),
            _ => Err(Error::malformed(words, "not a change of members")),
        }
    }

    fn launch(&mut self, position: usize, further: &[&str]) -> Result<()> {
        let flags = self
            .flags
            .iter()
            .map(String::as_str)
            .chain(further.iter().copied());
        let flags: Vec<_> = flags
            .map(|flag| substitute(flag, &self.variables))
            .collect();
        write_keys(self.files.path(), &flags.concat()).map_err(Error::io("keys"))?;
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        self.cluster.set_flags(position, &flags)?;
        self.cluster.start_member(position)
    }

    /// Waits for any answer to a health check, which needs no user and no vote.
    async fn wait_answering(&self, position: usize) -> Result<()> {
        let mut health = HealthClient::new(self.cluster.channel(position)?);
        let answered = wait::until("a member to answer", wait::DEADLINE, async || match health
            .check(HealthCheckRequest::default())
            .await
        {
            Err(status) if status.code() != Code::FailedPrecondition => Err(status),
            _ => Ok(()),
        });
        answered.await
    }
}

fn position(word: &str) -> Result<usize> {
    word.parse()
        .map_err(|_| Error::malformed(word, "not a member's position"))
}

/// Writes the signing keys that `flags` name and that do not exist yet.
fn write_keys(directory: &Path, flags: &str) -> io::Result<()> {
    fs::write(directory.join("hmac.key"), "conformance")?;
    let kinds = [
        ("rsa", &rcgen::PKCS_RSA_SHA256),
        ("p256", &rcgen::PKCS_ECDSA_P256_SHA256),
        ("p384", &rcgen::PKCS_ECDSA_P384_SHA384),
        ("p521", &rcgen::PKCS_ECDSA_P521_SHA512),
        ("ed25519", &rcgen::PKCS_ED25519),
    ];
    for (name, algorithm) in kinds {
        let private = directory.join(format!("{name}.key"));
        if flags.contains(&format!("/{name}.")) && !private.exists() {
            let key = KeyPair::generate_for(algorithm).map_err(io::Error::other)?;
            fs::write(private.with_extension("pub"), key.public_key_pem())?;
            fs::write(private, key.serialize_pem())?;
        }
    }
    Ok(())
}
