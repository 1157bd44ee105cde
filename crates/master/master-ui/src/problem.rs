//! The reasons for not showing a page, and the pages that explain them.

use super::layout::{self, Section};
use super::visit::Visit;
use super::{login, widgets};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use master_service::audit_log::Failure;
use master_service::web::origin;
use master_shared::error::Error;
use maud::{Markup, html};
use std::time::Duration;
use tonic::{Code, Status};
use types::ErrorKind;

const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub enum Problem {
    LoginRequired,
    InvalidLink,
    /// A form lacks its session's token, as one sent by another site does.
    ForeignForm,
    /// The address exists, but not for the method of the request.
    WrongMethod,
    Standby,
    Failed(Status),
}

impl From<Status> for Problem {
    fn from(status: Status) -> Problem {
        Problem::Failed(status)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Problem {
        if matches!(error, Error::NotLeader) { Problem::Standby } else { Problem::Failed(error.into()) }
    }
}

impl From<proto::admin::Failure> for Problem {
    fn from(failure: proto::admin::Failure) -> Problem {
        Problem::Failed(Status::new(Code::from(failure.code), failure.message))
    }
}

impl Problem {
    pub fn no_such_page() -> Problem {
        Problem::Failed(Status::not_found("There is no page at this address."))
    }

    pub fn invalid_address() -> Problem {
        Problem::Failed(Status::invalid_argument("This address has an invalid or repeated parameter."))
    }

    pub fn failure(&self) -> Failure<'_> {
        let (code, message) = match self {
            Problem::LoginRequired => (Code::Unauthenticated, "The request has no valid session."),
            Problem::InvalidLink => (Code::Unauthenticated, "This login link is invalid or has expired"),
            Problem::ForeignForm => (
                Code::PermissionDenied,
                "The request did not come from a page of this session, so nothing was changed. Reload the page and \
                 try again.",
            ),
            Problem::WrongMethod => {
                (Code::InvalidArgument, "This address cannot be used in this way, so nothing was changed.")
            }
            Problem::Standby => (Code::Unavailable, "This master is a standby"),
            Problem::Failed(status) => return status.into(),
        };
        Failure { code, message }
    }

    pub fn page(&self, visit: &Visit, section: Option<&Section>) -> Response {
        let Failure { code, message } = self.failure();
        let (status, title) = match rpc::kind_of(&Status::new(code, "")) {
            _ if matches!(self, Problem::WrongMethod) => (StatusCode::METHOD_NOT_ALLOWED, "Invalid request"),
            ErrorKind::Invalid => (StatusCode::BAD_REQUEST, "Invalid request"),
            ErrorKind::NotFound => (StatusCode::NOT_FOUND, "Not found"),
            ErrorKind::Denied | ErrorKind::Unauthenticated => (StatusCode::FORBIDDEN, "Not allowed"),
            ErrorKind::AlreadyExists | ErrorKind::Precondition | ErrorKind::Full => (StatusCode::CONFLICT, "Refused"),
            ErrorKind::Busy | ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Unimplemented => {
                (StatusCode::SERVICE_UNAVAILABLE, "Temporarily unavailable")
            }
            ErrorKind::Corrupt | ErrorKind::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "Internal error"),
        };
        let content = match self {
            Problem::LoginRequired => login::prompt("Log in to continue"),
            Problem::InvalidLink => login::prompt(message),
            Problem::Standby => standby(visit, section),
            Problem::ForeignForm | Problem::WrongMethod | Problem::Failed(_) => html! {
                section.card.message role="alert" {
                    h1 { (title) }
                    p { (widgets::message(message)) }
                    @let back = section.unwrap_or(&layout::OVERVIEW);
                    p { a href=(back.path) { "Go to " (back.title) } }
                }
            },
        };
        let resumes = matches!(self, Problem::LoginRequired) && Section::at(visit.uri.path()).is_some();
        (status, resumes.then(|| [login::remember_page(visit)]), layout::page(visit, section, &content)).into_response()
    }
}

/// Limits how long a page or an action waits, for example for an under store.
pub async fn with_page_timeout<T>(work: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    tokio::time::timeout(PAGE_TIMEOUT, work).await.unwrap_or_else(|_| {
        let message =
            format!("There was no result within {PAGE_TIMEOUT:?}. Check the under store, and reload the page.");
        Err(Status::deadline_exceeded(message).into())
    })
}

fn standby(visit: &Visit, section: Option<&Section>) -> Markup {
    let group = visit.shared().group();
    let leader = group.leader.filter(|leader| Some(*leader) != group.own_id);
    let leader = leader.and_then(|leader| widgets::master_origin(visit.shared(), &group, leader));
    let elected = visit.ui.services.shared_journal.members().into_iter().next();
    let leader = leader.or_else(|| elected.map(|member| origin(visit.shared(), &member.host, member.web_port)));
    let is_page = section.is_some_and(|section| section.path == visit.uri.path());
    let target = visit.uri.path_and_query().filter(|_| is_page).map_or("/", |target| target.as_str());
    html! {
        section.card.message {
            h1 { "This master is a standby" }
            @if let Some(leader) = leader {
                p { "The leader is " code { (leader) } "." }
                p { a.button.primary href={ (leader) (target) } { "Open the leader" } }
            } @else {
                p { "It does not know the leader's address, for example during an election. This command finds the leader and prints a link to it:" }
                pre { "goosefs fsadmin ui" }
                p { a href=(layout::MASTERS.path) { "Show the masters" } }
            }
        }
    }
}
