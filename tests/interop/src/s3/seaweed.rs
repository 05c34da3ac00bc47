//! A SeaweedFS on the loopback address, with one bucket and one identity, over HTTP and HTTPS.

use std::path::{Path, PathBuf};
use std::{fs, io, process::Command, sync::Arc};

use quoin_archive::{Storage, storage};
use quoin_tests::{http, ports::Reservation, process::Process};
use quoin_tls::{Credentials, Identity, Settings};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use tempfile::TempDir;

use crate::programs::{STEP_DEADLINE, find_or_install, spawn, wait_for};
use crate::{Error, Result};

pub(super) const SECRET: &str = "right-secret-of-the-interop-case";
const KEY_ID: &str = "quoin";

/// Each has an HTTP port and a gRPC port.
const SERVICES: [&str; 4] = ["s3", "filer", "master", "volume"];

pub(super) struct Seaweed {
    process: Process,
    command: Command,
    /// In the order of `SERVICES`.
    ports: Vec<[Reservation; 2]>,
    pub(super) https_port: Reservation,
    folder: TempDir,
}

impl Seaweed {
    /// Returns when the bucket `backups` takes objects.
    pub(super) async fn start() -> Result<Self> {
        let programs = find_or_install("seaweedfs", &["weed"], &["seaweedfs=4.18"])?;
        let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
        let path = folder.path().display();
        let identities = serde_json::json!({"identities": [{
            "name": KEY_ID,
            "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
            "actions": ["Read", "Write", "List"],
        }]});
        fs::write(format!("{path}/s3.json"), identities.to_string())
            .map_err(Error::io("s3.json"))?;
        write_certificate(folder.path()).map_err(Error::io("a certificate"))?;
        let https_port = Reservation::new()?;
        let mut command = Command::new(programs.join("weed"));
        command.args([
            "-logtostderr",
            "server",
            "-s3",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=256",
            "-volume.max=64",
            "-volume.preStopSeconds=0",
            "-s3.port.iceberg=0",
            &format!("-dir={path}"),
            &format!("-s3.config={path}/s3.json"),
            &format!("-s3.port.https={}", https_port.port()),
            &format!("-s3.cert.file={path}/s3.crt"),
            &format!("-s3.key.file={path}/s3.key"),
            &format!("-s3.localSocket={path}/s3.sock"),
            &format!("-filer.localSocket={path}/filer.sock"),
        ]);
        let mut ports = Vec::new();
        for service in SERVICES {
            let [http, grpc] = Reservation::pair()?;
            command.arg(format!("-{service}.port={}", http.port()));
            command.arg(format!("-{service}.port.grpc={}", grpc.port()));
            ports.push([http, grpc]);
        }
        let mut process = spawn("weed", &command, folder.path())?;
        let create = async || http::send(ports[1][0].port(), "POST", "/buckets/backups/", "").await;
        wait_for("the bucket", &mut process, create).await?;
        let mut server = Self {
            process,
            command,
            ports,
            https_port,
            folder,
        };
        server.wait_writable().await?;
        Ok(server)
    }

    pub(super) async fn stop(&mut self) -> Result<()> {
        self.process.terminate()?;
        self.process.wait_ended(STEP_DEADLINE).await.map(drop)
    }

    pub(super) async fn start_again(&mut self) -> Result<()> {
        self.process = spawn("weed", &self.command, self.folder.path())?;
        self.wait_writable().await
    }

    pub(super) fn certificate(&self) -> PathBuf {
        self.folder.path().join("s3.crt")
    }

    /// The settings of a proxy's two sides: the server's identity, and trust in it.
    pub(super) fn tls(&self) -> Result<[Credentials; 2]> {
        let identity = Identity {
            certificate: self.certificate().into(),
            key: self.folder.path().join("s3.key").into(),
        };
        let load = |identity, trusted_ca| {
            Credentials::load(Settings {
                identity,
                trusted_ca,
                ..Settings::default()
            })
            .map_err(|error| Error::malformed(self.certificate(), error.to_string()))
        };
        Ok([
            load(Some(identity), None)?,
            load(None, Some(self.certificate().into()))?,
        ])
    }

    /// The URL of `place`, which is a bucket and a prefix.
    pub(super) fn url(&self, place: &str) -> String {
        let port = self.ports[0][0].port();
        format!("s3://{place}?endpoint=http://127.0.0.1:{port}")
    }

    pub(super) fn storage(&self, place: &str) -> Result<Arc<dyn Storage>> {
        let url = self.url(place).parse();
        let url = url.map_err(|error| Error::malformed(place, format!("{error}")))?;
        storage::open_with(&url, &variables(SECRET)).map_err(Error::io(place))
    }

    async fn wait_writable(&mut self) -> Result<()> {
        let storage = self.storage("backups")?;
        let probe = move || {
            let mut upload = storage.create("probe")?;
            upload.write_all(b"probe")?;
            upload.finish()
        };
        // On another thread, because the scenario's load shares this task.
        let written = async || {
            let result = tokio::task::spawn_blocking(probe.clone()).await;
            result
                .unwrap_or_else(|error| Err(error.into()))
                .map_err(Error::io("a probe"))
        };
        wait_for("S3 to take objects", &mut self.process, written).await
    }
}

impl Drop for Seaweed {
    /// Removes the sockets that `weed` creates outside its folder.
    fn drop(&mut self) {
        for (service, [_, grpc]) in SERVICES.iter().zip(&self.ports) {
            let port = grpc.port();
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
        }
    }
}

/// Self-signed and a CA, as `openssl req -x509` makes it.
fn write_certificate(folder: &Path) -> io::Result<()> {
    let mut fields = CertificateParams::new(["127.0.0.1".to_owned()]).map_err(io::Error::other)?;
    fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().map_err(io::Error::other)?;
    let certificate = fields.self_signed(&key).map_err(io::Error::other)?;
    fs::write(folder.join("s3.crt"), certificate.pem())?;
    fs::write(folder.join("s3.key"), key.serialize_pem())
}

/// The environment of a client. It hides the developer's own AWS settings, and the CA roots.
pub(super) fn variables(secret: &str) -> Vec<(String, String)> {
    let variables = [
        ("AWS_ACCESS_KEY_ID", KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", secret),
        ("AWS_SESSION_TOKEN", ""),
        ("AWS_PROFILE", ""),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ("SSL_CERT_FILE", "/dev/null"),
        ("SSL_CERT_DIR", ""),
        ("NO_PROXY", "127.0.0.1"),
    ];
    variables
        .map(|(name, value)| (name.into(), value.into()))
        .into()
}
