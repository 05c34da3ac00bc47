//! The call context: the caller's credential, deadline and connection.
//!
//! The router builds it once from the request's headers and hands it to the handler. The
//! credential stays available beside the identity, because a stream and a linearizable read
//! identify their caller again after the auth state has changed.

use std::{fmt, sync::Arc};

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use quoin_base::{budget::Client, connection::ConnectionInfo};
use quoin_state::auth::{self, AuthStore, Identity};
use tokio::time::Instant;
use tonic::{Request, Status};

use super::{grpc::deadline, notes::Notes, status};

/// Context of one call. Cheap to clone. The default is an anonymous call without a deadline.
#[derive(Debug, Clone, Default)]
pub(crate) struct Call {
    pub(super) credential: Credential,
    /// The user that the credential named when the router admitted the call; `None` for an
    /// anonymous call, for a method that identifies its caller per message, and while
    /// authentication is not enforced.
    pub(super) identity: Option<Identity>,
    /// From `grpc-timeout`.
    pub(super) deadline: Option<Instant>,
    /// The client sent `hasleader: true`, and wants an error where no leader is known.
    pub(super) requires_leader: bool,
    /// `None` for a call made inside the process.
    pub(super) connection: Option<Arc<ConnectionInfo>>,
    /// The caller's W3C trace context.
    pub(super) traceparent: Option<HeaderValue>,
    /// `Some` for a call that is audited or traced.
    pub(super) notes: Option<Arc<Mutex<Notes>>>,
}

/// The caller's proof of identity.
#[derive(Clone, Default)]
pub(super) enum Credential {
    #[default]
    Anonymous,
    /// A simple token or a JWT, not verified yet.
    Token(HeaderValue),
    /// A user whose identity is established: by a client certificate, or by a token that was
    /// valid when a long-running call began. The user's current permissions apply.
    User(Arc<str>),
}

impl Call {
    /// Reads the context from request headers. With `trusts_certificates`
    /// (`--client-cert-auth`), a certificate's common name identifies a caller without a token.
    ///
    /// # Errors
    /// `grpc-timeout` or `client-api-version` is malformed.
    pub(super) fn new(
        headers: &HeaderMap,
        connection: Arc<ConnectionInfo>,
        trusts_certificates: bool,
    ) -> Result<Self, Status> {
        let mut call = Self::default();
        let (mut token, mut authorization, mut is_from_gateway) = (None, None, false);
        // One pass over a handful of headers is cheaper than a lookup for each name.
        for (name, value) in headers {
            match name.as_str() {
                "token" => token = token.or(Some(value)),
                "authorization" => authorization = authorization.or(Some(value)),
                "grpcgateway-accept" => is_from_gateway = true,
                "traceparent" => call.traceparent = Some(value.clone()),
                "hasleader" => call.requires_leader |= value == "true",
                "grpc-timeout" => call.deadline = deadline::from_header(value)?,
                "client-api-version" if std::str::from_utf8(value.as_bytes()).is_err() => {
                    return Err(status::invalid_client_api_version());
                }
                _ => {}
            }
        }
        // A browser presents its certificate to any page that asks, so the gateway ignores it.
        let by_certificate = trusts_certificates && !is_from_gateway;
        call.credential = match (token.or(authorization), &connection.common_name) {
            (Some(token), _) => Credential::Token(token.clone()),
            (None, Some(name)) if by_certificate => Credential::User(Arc::clone(name)),
            (None, _) => Credential::Anonymous,
        };
        call.connection = Some(connection);
        Ok(call)
    }

    /// A call made inside the process as `user`.
    pub(crate) fn as_user(user: &str) -> Self {
        Self {
            credential: Credential::User(user.into()),
            ..Self::default()
        }
    }

    /// The context that the router attached to a request for a generated service.
    pub(crate) fn of<M>(request: &Request<M>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// The user on whose behalf a replicated command is proposed.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The account that this call's bytes are charged to.
    pub(crate) fn client(&self) -> Client {
        let user = match (&self.identity, &self.credential) {
            (Some(identity), _) => Some(&identity.user),
            (None, Credential::User(user)) => Some(user),
            (None, Credential::Anonymous | Credential::Token(_)) => None,
        };
        Client {
            user: user.map_or(0, |user| xxhash_rust::xxh3::xxh3_64(user.as_bytes())),
            connection: self.connection.as_ref().map_or(0, |info| info.id),
        }
    }

    /// The client's address, for logs.
    pub(crate) fn remote(&self) -> Option<std::net::SocketAddr> {
        self.connection.as_ref()?.remote
    }

    /// Replaces a token by the user it names, so that the call outlives the token.
    pub(super) fn pin(&mut self, identity: Option<Identity>) {
        if let Some(identity) = identity {
            self.credential = Credential::User(identity.user);
        }
    }

    /// The user that an authentic credential names, whatever its auth revision.
    ///
    /// # Errors
    /// The token is unknown, expired or malformed.
    pub(super) fn named_user(&self, store: &AuthStore) -> Result<Option<Identity>, auth::Error> {
        if !store.is_enforced() {
            return Ok(None);
        }
        let revision = store.revision();
        if let Some(known) = self.identity().filter(|known| known.revision == revision) {
            return Ok(Some(known.clone()));
        }
        match &self.credential {
            Credential::Anonymous => Ok(None),
            Credential::User(user) => Ok(Some(store.identity_of(user.clone()))),
            Credential::Token(header) => {
                let token = header.to_str().map_err(|_| auth::Error::InvalidToken)?;
                let token = token.strip_prefix("Bearer ").unwrap_or(token);
                store.resolve(token).map(Some)
            }
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => formatter.write_str("Anonymous"),
            Self::Token(_) => formatter.write_str("Token"),
            Self::User(name) => write!(formatter, "User({name:?})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(headers: &[(&'static str, &'static str)], trusts_certificates: bool) -> String {
        let pair = |(name, value): &(&'static str, &'static str)| {
            let name = http::HeaderName::from_static(name);
            (name, HeaderValue::from_static(value))
        };
        let connection = Arc::new(ConnectionInfo {
            common_name: Some("alice".into()),
            ..ConnectionInfo::default()
        });
        let headers = headers.iter().map(pair).collect();
        let call = Call::new(&headers, connection, trusts_certificates).unwrap();
        assert!(!format!("{call:?}").contains("secret"));
        match call.credential {
            Credential::Token(token) => token.to_str().unwrap().to_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_token_comes_before_authorization_and_both_before_the_certificate() {
        let both = [("authorization", "secret2"), ("token", "secret1")];
        assert_eq!(credential(&both, true), "secret1");
        assert_eq!(credential(&both[..1], true), "secret2");
        assert_eq!(credential(&[], true), "User(\"alice\")");
        assert_eq!(credential(&[], false), "Anonymous");
        assert_eq!(credential(&[("grpcgateway-accept", "")], true), "Anonymous");
    }
}
