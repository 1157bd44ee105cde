//! One request to the UI: its parameters, its session, and its access to the master's services.

use super::layout::Section;
use super::login::Session;
use super::problem::Problem;
use super::{Ui, text};
use axum::Form;
use axum::extract::rejection::FormRejection;
use axum::extract::{FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use axum::response::Response;
use master_service::audit_log::{Call, Failure, Interface};
use master_service::ui_tokens::{self as tokens, Purpose};
use master_shared::Shared;
use master_shared::error::Error;
use rpc::security::web::Visitor;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::Status;
use tonic::transport::server::TcpConnectInfo;
use types::{GfsPath, Principal, Proof};

/// The query parameters of all pages.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Parameters {
    pub path: String,
    /// A prefix of file names, or a part of setting keys.
    pub filter: String,
    /// The last name of the previous page.
    pub after: String,
    /// The index of the first block to show.
    pub block: usize,
    pub job: Option<u64>,
    pub period: String,
    /// Whether the page reloads itself. By default it does so only while it shows work in progress.
    pub live: Option<bool>,
    /// The address of the page that a filter applies to.
    pub page: String,
    pub token: String,
}

/// The body of every POST request.
#[derive(Deserialize)]
pub struct FormToken {
    token: String,
}

pub type SignedForm = Result<Form<FormToken>, FormRejection>;

pub struct Visit {
    pub ui: Arc<Ui>,
    pub uri: Uri,
    pub query: Parameters,
    pub session: Option<Session>,
    pub visitor: Arc<Visitor>,
    /// A proxy has received the request over HTTPS.
    pub is_behind_tls: bool,
    is_in_progress: AtomicBool,
}

impl FromRequestParts<Arc<Ui>> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, ui: &Arc<Ui>) -> Result<Visit, Response> {
        let visitor = Visitor::of(&parts.extensions);
        let visit = Visit {
            ui: ui.clone(),
            uri: parts.uri.clone(),
            query: Parameters::default(),
            session: ui.session(&visitor, &parts.headers).await,
            visitor,
            is_behind_tls: parts.headers.get("x-forwarded-proto").is_some_and(|protocol| protocol == "https"),
            is_in_progress: AtomicBool::new(false),
        };
        match Query::<Parameters>::try_from_uri(&parts.uri) {
            Ok(Query(query)) => Ok(Visit { query, ..visit }),
            Err(_) => Err(Problem::invalid_address().page(&visit, Section::at(parts.uri.path()))),
        }
    }
}

impl Visit {
    pub fn shared(&self) -> &Arc<Shared> {
        self.ui.services.shared()
    }

    /// Returns the `path` parameter, which defaults to the root.
    pub fn path(&self) -> Result<GfsPath, Error> {
        match self.query.path.as_str() {
            "" => Ok(GfsPath::root()),
            text => GfsPath::parse(text).map_err(|error| Error::Rejected(error.into())),
        }
    }

    /// Returns the address of this page with some parameters replaced. An empty value removes its parameter.
    pub fn link(&self, parameters: &[(&str, &str)]) -> String {
        text::link_keeping(self.uri.path(), self.uri.query(), parameters)
    }

    /// Records that the page shows work in progress.
    pub fn mark_in_progress(&self) {
        self.is_in_progress.store(true, Ordering::Relaxed);
    }

    /// Returns whether the page reloads itself.
    pub fn is_live(&self) -> bool {
        self.query.live.unwrap_or_else(|| self.is_in_progress.load(Ordering::Relaxed))
    }

    /// Returns whether the visitor may learn nothing about the cluster.
    pub fn is_locked_out(&self) -> bool {
        self.session.is_none() && self.visitor.must_authenticate()
    }

    /// Checks that this master may show `section` to this visitor.
    pub fn admit(&self, section: &Section) -> Result<(), Problem> {
        if self.is_locked_out() {
            return Err(self.deny("View", "", Problem::LoginRequired));
        }
        if section.needs_leader {
            self.shared().must_lead()?;
        }
        if section.needs_login && self.session.is_none() { Err(Problem::LoginRequired) } else { Ok(()) }
    }

    /// Returns the session's user. Only superusers obtain a login link, so the user acts as one.
    pub fn principal(&self) -> Result<Principal, Problem> {
        let user = self.session.as_ref().ok_or(Problem::LoginRequired)?.holder.user.clone();
        Ok(Principal { user, groups: vec![self.shared().config.supergroup.clone()], proof: Proof::Claimed })
    }

    /// Wraps a message as a request of the session's user.
    pub fn request<M>(&self, message: M) -> Result<tonic::Request<M>, Problem> {
        let mut request = tonic::Request::new(message);
        request.extensions_mut().insert(Arc::new(self.principal()?));
        request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr: Some(self.visitor.address) });
        Ok(request)
    }

    /// Issues the token that proves that a form was rendered for this session. Another site cannot read it.
    pub fn form_token(&self) -> Option<String> {
        let (session, shared) = (self.session.as_ref()?, self.shared());
        let lifetime = shared.config.ui.session_lifetime;
        let purpose = Purpose::Form(&session.token);
        let holder = tokens::Holder { credential: None, ..session.holder.clone() };
        Some(tokens::issue(&self.ui.services.key, purpose, &holder, shared.clock.unix(), lifetime))
    }

    /// Checks that a POST request comes from a form of `session`, and returns the form's token.
    pub fn check_form(&self, session: Option<&Session>, form: SignedForm) -> Result<String, Problem> {
        let session = session.ok_or(Problem::LoginRequired)?;
        let Form(FormToken { token }) = form.map_err(|_| Problem::ForeignForm)?;
        let now = self.shared().clock.unix();
        let verified = tokens::verify(&self.ui.services.key, Purpose::Form(&session.token), &token, now);
        verified.map(|_| token).ok_or(Problem::ForeignForm)
    }

    /// Records a request that was refused before it reached a service, and returns the refusal.
    pub fn deny(&self, operation: &'static str, path: &str, problem: Problem) -> Problem {
        if self.is_locked_out() {
            // The port limits the rate of these records, because anyone can cause them.
            self.visitor.refuse("", Status::unauthenticated(problem.failure().message));
            return problem;
        }
        let user = self.session.as_ref().map_or("", |session| session.holder.user.as_str());
        self.audit(user, operation, path, Some(problem.failure()));
        problem
    }

    /// Adds a record to the audit log. `path` may be empty.
    pub fn audit(&self, user: &str, operation: &'static str, path: &str, failure: Option<Failure<'_>>) {
        let mut call = Call::new(user, Some(self.visitor.address), Interface::Web, operation);
        call.paths(Some(path).filter(|path| !path.is_empty()));
        self.ui.services.audit_log.record(&call, |_| failure);
    }
}
