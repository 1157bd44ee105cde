//! Attaches a [`Principal`] to each request, or rejects the request as unauthenticated.

use crate::auth::assertion::{AssertionRules, GroupCheck, Subject, effective_groups};
use crate::auth::channels::Channels;
use crate::auth::groups::Groups;
use crate::grpc::connect::CHANNEL_ID;
use crate::grpc::routes::GrpcResponse;
use crate::security::{Authenticated, Superusers, authenticated};
use crate::status::status;
use futures::future::BoxFuture;
use http::Request;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tower::{Layer, Service};
use types::{ErrorKind, Principal, Proof};

/// Methods that official clients call on channels that they never reauthenticate. With an unknown channel id these run
/// as the NOSASL user, unless [`IdentityRules::strict_channel`] is set. For all other methods, clients reauthenticate
/// after a rejection.
pub const TOLERANT_METHODS: [&str; 4] = [
    "/com.qcloud.cos.goosefs.grpc.block.WorkerManagerMasterClientService/GetWorkerInfoList",
    "/com.qcloud.cos.goosefs.grpc.metric.MetricsMasterClientService/MetricsHeartbeat",
    "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/ReadBlock",
    "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/WriteBlock",
];
pub(crate) const SASL_METHOD: &str = "/com.qcloud.cos.goosefs.grpc.sasl.SaslAuthenticationService/authenticate";
/// Methods that clients call before they can have completed a handshake.
const OPEN_METHODS: [&str; 2] =
    [SASL_METHOD, "/com.qcloud.cos.goosefs.grpc.version.ServiceVersionClientService/getServiceVersion"];

/// The authentication that a method requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    /// No authentication, because the method is called before the handshake.
    Unauthenticated,
    /// One of [`TOLERANT_METHODS`].
    Tolerant,
    Authenticated,
}

impl Access {
    pub(crate) fn of(path: &str) -> Access {
        if OPEN_METHODS.contains(&path) {
            Access::Unauthenticated
        } else if TOLERANT_METHODS.contains(&path) {
            Access::Tolerant
        } else {
            Access::Authenticated
        }
    }
}

/// Whether clients must identify themselves.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AuthType {
    /// Clients state a user name in a handshake. The name is not verified.
    Simple,
    /// The handshake is optional. A stated user name is trusted.
    NoSasl,
}

/// The rules that determine a caller's identity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IdentityRules {
    /// Whether clients must identify themselves.
    pub auth: AuthType,
    /// The user assumed for a client that has not done a handshake.
    pub nosasl_user: String,
    /// Whether unknown channel ids are rejected for [`TOLERANT_METHODS`] too.
    pub strict_channel: bool,
}

/// The Tower layer that identifies callers. Wrap it around the routes of every client-facing port.
#[derive(Clone)]
pub struct Identify {
    rules: Arc<IdentityRules>,
    channels: Arc<Channels>,
    groups: Arc<Groups>,
    /// `None` if asserted groups are ignored.
    assertions: Option<Arc<AssertionRules>>,
    superusers: Option<Arc<Superusers>>,
}

/// The service created by [`Identify`].
#[derive(Clone)]
pub struct IdentifyService<S> {
    identify: Identify,
    inner: S,
}

impl Identify {
    /// Creates the layer from the rules, the channel registry and the group cache. It is cheap to clone and can be
    /// shared between threads.
    pub fn new(rules: IdentityRules, channels: Arc<Channels>, groups: Arc<Groups>) -> Identify {
        Identify { rules: Arc::new(rules), channels, groups, assertions: None, superusers: None }
    }

    /// Gives principals the groups that proxy users assert, except `supergroup`. By default they are ignored.
    pub fn with_asserted_groups(self, supergroup: &str, check: GroupCheck) -> Identify {
        Identify { assertions: Some(Arc::new(AssertionRules { supergroup: supergroup.to_owned(), check })), ..self }
    }

    /// Refuses superusers and anonymous callers on plaintext connections while TLS is required. Such connections come
    /// from the exempt networks.
    pub fn with_superusers(self, superusers: Superusers) -> Identify {
        Identify { superusers: Some(Arc::new(superusers)), ..self }
    }

    /// Fails unless `principal` may make a request on a connection with this identity.
    pub(crate) fn check(&self, principal: &Principal, identity: Option<&Authenticated>) -> Result<(), Status> {
        if let Some(identity) = identity {
            return identity.check_live().and_then(|()| self.groups.check_enabled(&principal.user));
        }
        self.groups.check_enabled(&principal.user)?;
        match self.superusers.as_ref().filter(|superusers| superusers.security.is_required()) {
            Some(_) if principal.proof == Proof::Assumed => {
                Err(status(ErrorKind::Unauthenticated, "this cluster serves no anonymous callers; authenticate again"))
            }
            Some(superusers) if superusers.contains(&principal.user, &principal.groups) => {
                Err(status(ErrorKind::Denied, "a superuser must connect with TLS and a credential"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if the proxy user that opened the request's channel has been disabled since.
    fn check_proxy<B>(&self, request: &Request<B>) -> Result<(), Status> {
        if !self.groups.has_disabled_users() {
            return Ok(());
        }
        let proxy = request.headers().get(CHANNEL_ID).and_then(|id| self.channels.proxy_of(id.to_str().ok()?));
        proxy.map_or(Ok(()), |proxy| self.groups.check_enabled(&proxy))
    }

    /// Attaches the principal to `request`, and passes it to `inner`.
    fn forward<S, B>(
        &self,
        principal: Arc<Principal>,
        mut request: Request<B>,
        inner: &mut S,
    ) -> BoxFuture<'static, Result<GrpcResponse, Infallible>>
    where
        S: Service<Request<B>, Response = GrpcResponse, Error = Infallible>,
        S::Future: Send + 'static,
    {
        let identity = authenticated(request.extensions()).map(Arc::as_ref);
        if let Err(refusal) = self.check(&principal, identity).and_then(|()| self.check_proxy(&request)) {
            return Box::pin(std::future::ready(Ok(refusal.into_http())));
        }
        request.extensions_mut().insert(principal);
        Box::pin(inner.call(request))
    }

    /// Wraps `inner`, so that its requests carry a principal.
    pub fn wrap<S>(&self, inner: S) -> IdentifyService<S> {
        IdentifyService { identify: self.clone(), inner }
    }

    pub(crate) fn groups(&self) -> &Arc<Groups> {
        &self.groups
    }

    /// Builds the principal of a user whose groups are `mapped` according to this server.
    pub(crate) fn principal(&self, subject: Subject, mapped: &[String], proof: Proof) -> Arc<Principal> {
        let (Some(rules), Some(asserted)) = (&self.assertions, &subject.groups) else {
            return Arc::new(Principal { user: subject.user, groups: mapped.to_vec(), proof });
        };
        let mut groups = effective_groups(asserted, mapped, &rules.supergroup);
        if rules.check == GroupCheck::Local {
            groups = self.groups.table().unite(&subject.user, groups);
        }
        Arc::new(Principal { user: subject.user, groups, proof: Proof::Asserted })
    }

    /// Returns the user assumed for an unidentified caller of a method with this `access`, or `None` if the caller must
    /// authenticate.
    pub(crate) fn assumed_user(&self, access: Access) -> Option<&str> {
        let tolerant = access == Access::Tolerant && !self.rules.strict_channel;
        (tolerant || self.rules.auth == AuthType::NoSasl).then_some(self.rules.nosasl_user.as_str())
    }

    fn authenticate(&self, path: &str, channel_id: Option<&[u8]>) -> AuthOutcome {
        let access = Access::of(path);
        if access == Access::Unauthenticated {
            return AuthOutcome::Unauthenticated;
        }
        let channel_id = channel_id.and_then(|id| std::str::from_utf8(id).ok());
        if let Some(user) = channel_id.and_then(|id| self.channels.user_of(id)) {
            return AuthOutcome::User(Subject::from_text(&user), Proof::Claimed);
        }
        match self.assumed_user(access) {
            Some(user) => AuthOutcome::User(Subject { user: user.to_owned(), groups: None }, Proof::Assumed),
            None => AuthOutcome::Rejected(channel_id.is_some()),
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
enum AuthOutcome {
    Unauthenticated,
    User(Subject, Proof),
    /// The flag is whether the request had a channel id.
    Rejected(bool),
}

fn unauthenticated_error(had_id: bool) -> Status {
    let message = if had_id {
        "the channel id of this call is unknown here: the server restarted or the handshake ended; authenticate again"
    } else {
        "this call carries no channel id: do the SASL handshake first, or connect to a server with \
         goosefs.security.authentication.type=NOSASL"
    };
    status(ErrorKind::Unauthenticated, message)
}

impl<S> Layer<S> for Identify {
    type Service = IdentifyService<S>;
    fn layer(&self, inner: S) -> IdentifyService<S> {
        self.wrap(inner)
    }
}

impl<S, B> Service<Request<B>> for IdentifyService<S>
where
    S: Service<Request<B>, Response = GrpcResponse, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Send + 'static,
{
    type Response = GrpcResponse;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<GrpcResponse, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let channel_id = request.headers().get(CHANNEL_ID).map(http::HeaderValue::as_bytes);
        let outcome = match authenticated(request.extensions()) {
            Some(identity) => AuthOutcome::User(identity.effective_subject(), Proof::Claimed),
            None => self.identify.authenticate(request.uri().path(), channel_id),
        };
        match outcome {
            AuthOutcome::Unauthenticated => Box::pin(self.inner.call(request)),
            AuthOutcome::Rejected(had_id) => Box::pin(async move { Ok(unauthenticated_error(had_id).into_http()) }),
            AuthOutcome::User(subject, proof) => match self.identify.groups.cached(&subject.user) {
                Some(groups) => {
                    self.identify.forward(self.identify.principal(subject, &groups, proof), request, &mut self.inner)
                }
                None => {
                    let (identify, mut inner) = (self.identify.clone(), self.inner.clone());
                    Box::pin(async move {
                        let groups = identify.groups.lookup(&subject.user).await;
                        identify.forward(identify.principal(subject, &groups, proof), request, &mut inner).await
                    })
                }
            },
        }
    }
}

/// Returns the principal of a request that passed through [`Identify`] or arrived over the native protocol. Errors:
/// UNAUTHENTICATED if `extensions` has no `Arc<Principal>`.
pub fn caller(extensions: &http::Extensions) -> Result<&Arc<Principal>, Status> {
    extensions.get().ok_or_else(|| unauthenticated_error(false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    const TOLERANT: &str = TOLERANT_METHODS[2];
    const STRICT: &str = "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService/GetStatus";

    #[test]
    fn identity_depends_on_auth_type_method_and_channel() {
        for (auth, strict_channel, path, id, expected) in [
            (AuthType::Simple, false, STRICT, Some("known"), "ann"),
            (AuthType::Simple, true, STRICT, Some("known"), "ann"),
            (AuthType::Simple, false, TOLERANT, Some("known"), "ann"),
            (AuthType::Simple, false, TOLERANT, Some("unknown"), "nobody?"),
            (AuthType::Simple, false, TOLERANT, None, "nobody?"),
            (AuthType::Simple, true, TOLERANT, Some("unknown"), "refused"),
            (AuthType::Simple, false, STRICT, Some("unknown"), "refused"),
            (AuthType::Simple, false, STRICT, None, "refused"),
            (AuthType::Simple, true, OPEN_METHODS[0], None, "anybody"),
            (AuthType::Simple, true, OPEN_METHODS[1], None, "anybody"),
            (AuthType::Simple, false, &TOLERANT.to_lowercase(), None, "refused"),
            (AuthType::Simple, false, &format!("{TOLERANT}/"), None, "refused"),
            (AuthType::NoSasl, false, STRICT, None, "nobody?"),
            (AuthType::NoSasl, true, STRICT, Some("unknown"), "nobody?"),
            (AuthType::NoSasl, false, STRICT, Some("known"), "ann"),
        ] {
            let channels = Channels::in_memory();
            let _ann = channels.register("known", "ann").expect("the channel id is unused");
            let rules = IdentityRules { auth, nosasl_user: "nobody".into(), strict_channel };
            let identify = Identify::new(rules, channels, Groups::system(Arc::new(SystemClock)));
            let actual = match identify.authenticate(path, id.map(str::as_bytes)) {
                AuthOutcome::Unauthenticated => "anybody".to_owned(),
                AuthOutcome::User(subject, Proof::Claimed) => subject.user,
                AuthOutcome::User(subject, _) => format!("{}?", subject.user),
                AuthOutcome::Rejected(_) => "refused".to_owned(),
            };
            assert_eq!(actual, expected, "{auth:?} strict={strict_channel} {path} {id:?}");
        }
    }
}
