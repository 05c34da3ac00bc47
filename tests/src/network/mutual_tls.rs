//! Mutual TLS for clusters of the harness: see [`Options::tls`](crate::cluster::Options::tls).
//!
//! One CA serves all clusters of a process, so that a bare `https://` URL is enough to reach a
//! member: [`channel`](crate::cluster::channel) presents the client certificate by itself.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::OnceLock,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use quoin_tls::{Credentials, Identity, Settings, Source, TlsStream};
use tokio::net::TcpStream;
use tonic::{codegen::Service, transport::Uri};

use crate::{Error, Result, certificates::Authority};

/// The PEM files of a cluster with mutual TLS. All certificates are for 127.0.0.1 and localhost.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The CA that issued everything.
    pub authority: PathBuf,
    /// A client's certificate. It has no common name, so it names no user.
    pub client_certificate: PathBuf,
    /// Its key.
    pub client_key: PathBuf,
    member_certificate: PathBuf,
    member_key: PathBuf,
}

impl TlsFiles {
    /// Writes the files into `folder`.
    pub(crate) fn write(folder: &Path) -> Result<Self> {
        let material = material().map_err(Error::io("certificates"))?;
        let write = |name: &str, content: &[u8]| {
            let path = folder.join(name);
            fs::write(&path, content).map_err(Error::io(name))?;
            Ok::<_, Error>(path)
        };
        Ok(Self {
            authority: write("ca.crt", &material.authority)?,
            client_certificate: write("client.crt", &material.client.0)?,
            client_key: write("client.key", &material.client.1)?,
            member_certificate: write("member.crt", &material.member.0)?,
            member_key: write("member.key", &material.member.1)?,
        })
    }

    /// The TLS flags of a member, for its client and peer ports. etcd takes them too.
    #[must_use]
    pub fn member_flags(&self) -> Vec<String> {
        let side = |prefix| {
            [
                format!("--{prefix}cert-file={}", self.member_certificate.display()),
                format!("--{prefix}key-file={}", self.member_key.display()),
                format!("--{prefix}trusted-ca-file={}", self.authority.display()),
                format!("--{prefix}client-cert-auth"),
            ]
        };
        [side(""), side("peer-")].concat()
    }

    /// The TLS flags of `quoinctl` and `etcdctl`.
    #[must_use]
    pub fn client_flags(&self) -> Vec<String> {
        vec![
            format!("--cacert={}", self.authority.display()),
            format!("--cert={}", self.client_certificate.display()),
            format!("--key={}", self.client_key.display()),
        ]
    }

    /// The same as settings.
    #[must_use]
    pub fn client_settings(&self) -> Settings {
        let (certificate, key) = (self.client_certificate.clone(), self.client_key.clone());
        Settings {
            identity: Some(Identity::new(certificate, key)),
            trusted_ca: Some(self.authority.clone().into()),
            ..Settings::default()
        }
    }
}

/// PEM texts; pairs are certificate and key.
struct Material {
    authority: Vec<u8>,
    member: (Vec<u8>, Vec<u8>),
    client: (Vec<u8>, Vec<u8>),
    credentials: Credentials,
}

fn material() -> io::Result<&'static Material> {
    static MATERIAL: OnceLock<io::Result<Material>> = OnceLock::new();
    let material = MATERIAL.get_or_init(issue).as_ref();
    material.map_err(|error| io::Error::other(error.to_string()))
}

/// The CA, a client's certificate and its key, in PEM, for every cluster of this process.
///
/// # Errors
/// They cannot be generated.
pub fn client_pems() -> io::Result<[&'static [u8]; 3]> {
    material().map(|it| [&it.authority[..], &it.client.0, &it.client.1])
}

fn issue() -> io::Result<Material> {
    let folder = tempfile::tempdir()?;
    let issuer = Authority::new(folder.path(), "harness")?;
    let member = issuer.member("member")?;
    let client = issuer.issue("client", &crate::certificates::Profile::client(""))?;
    let authority = fs::read(&issuer.certificate)?;
    let client = (fs::read(client.certificate)?, fs::read(client.key)?);
    let settings = Settings {
        identity: Some(Identity::new(
            Source::memory(&client.0),
            Source::memory(&client.1),
        )),
        trusted_ca: Some(Source::memory(&authority)),
        ..Settings::default()
    };
    Ok(Material {
        authority,
        member: (fs::read(member.certificate)?, fs::read(member.key)?),
        client,
        credentials: Credentials::load(settings).map_err(io::Error::other)?,
    })
}

/// Connects to `host:port` of a cluster with mutual TLS, offering the `alpn` protocols.
///
/// # Errors
/// The connection or the handshake fails.
pub async fn connect(host: &str, port: u16, alpn: &[&str]) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(material()?
        .credentials
        .connector(alpn)
        .connect(host, stream)
        .await?)
}

/// Gives tonic its connections by [`connect`].
pub(crate) struct Connect;

impl Service<Uri> for Connect {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(async move {
            let address = uri.host().zip(uri.port_u16());
            let (host, port) = address.ok_or(io::ErrorKind::InvalidInput)?;
            connect(host, port, &["h2"]).await.map(TokioIo::new)
        })
    }
}
