//! `POST /actions/…`: load, free, pin, unpin, refresh, cancel and retry.
//!
//! The operand is a query parameter, because browsers rewrite line breaks in form fields, and a file name may hold one.

use super::problem::{self, Problem};
use super::visit::{SignedForm, Visit};
use super::{layout, pages, text};
use axum::response::{IntoResponse, Redirect, Response};
use master_service::ui_tokens::form_operation;
use maud::{Markup, html};
use proto::admin::admin_server::Admin as _;
use proto::admin::jobs_server::Jobs as _;
use proto::admin::{CancelJobRequest, JobKind, PinRequest, RetryJobRequest, SubmitJobRequest};
use proto::convert::operation_id::to_admin;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Load,
    Free,
    Pin,
    Unpin,
    Refresh,
    Cancel,
    Retry,
}

impl Action {
    const ALL: [Action; 7] =
        [Action::Load, Action::Free, Action::Pin, Action::Unpin, Action::Refresh, Action::Cancel, Action::Retry];

    pub fn address(self) -> &'static str {
        match self {
            Action::Load => "/actions/load",
            Action::Free => "/actions/free",
            Action::Pin => "/actions/pin",
            Action::Unpin => "/actions/unpin",
            Action::Refresh => "/actions/refresh",
            Action::Cancel => "/actions/cancel",
            Action::Retry => "/actions/retry",
        }
    }

    /// Returns the operation as the audit log names it.
    fn operation(self) -> &'static str {
        match self {
            Action::Load | Action::Free => "SubmitJob",
            Action::Pin => "Pin",
            Action::Unpin => "Unpin",
            Action::Refresh => "ListEntries",
            Action::Cancel => "CancelJob",
            Action::Retry => "RetryJob",
        }
    }

    fn controls_job(self) -> bool {
        matches!(self, Action::Cancel | Action::Retry)
    }

    /// Renders a form that performs the action on `operand`, a path or a job id.
    pub fn form(self, visit: &Visit, operand: &str, button: &Markup) -> Markup {
        let parameter = if self.controls_job() { "job" } else { "path" };
        form(visit, &text::link(self.address(), &[(parameter, operand)]), button)
    }
}

/// Renders a form that carries the session's form token.
pub fn form(visit: &Visit, target: &str, button: &Markup) -> Markup {
    html! {
        form method="post" action=(target) {
            input type="hidden" name="token" value=[visit.form_token()];
            (button)
        }
    }
}

pub async fn perform(visit: Visit, form: SignedForm) -> Response {
    let Some(action) = Action::ALL.into_iter().find(|action| action.address() == visit.uri.path()) else {
        return Problem::no_such_page().page(&visit, None);
    };
    let done = match visit.check_form(visit.session.as_ref(), form) {
        Ok(token) => problem::with_page_timeout(Box::pin(run(&visit, action, &token))).await,
        Err(problem) => Err(visit.deny(action.operation(), &visit.query.path, problem)),
    };
    match done {
        Ok(next) => Redirect::to(&next).into_response(),
        Err(problem) => problem.page(&visit, Some(if action.controls_job() { &layout::JOBS } else { &layout::FILES })),
    }
}

/// Returns the address of the page that shows the result.
async fn run(visit: &Visit, action: Action, form_token: &str) -> Result<String, Problem> {
    visit.shared().must_lead()?;
    let path = visit.query.path.clone();
    let operation = Some(to_admin(form_operation(form_token, &visit.link(&[]))));
    let job = match action {
        Action::Refresh => {
            pages::files::listing::refresh(visit).await?;
            return Ok(text::link_keeping(layout::FILES.path, visit.uri.query(), &[]));
        }
        Action::Pin | Action::Unpin => {
            let request = PinRequest { path, pinned: action == Action::Pin, operation: None };
            visit.ui.admin.pin(visit.request(request)?).await?;
            return Ok(text::file_link(&visit.query.path));
        }
        Action::Load | Action::Free => {
            let kind = if action == Action::Load { JobKind::Load } else { JobKind::Free };
            let request =
                SubmitJobRequest { operation, kind: kind.into(), paths: vec![path], ..SubmitJobRequest::default() };
            visit.ui.jobs.submit_job(visit.request(request)?).await?
        }
        Action::Cancel => {
            let request = CancelJobRequest { id: visit.query.job.unwrap_or_default(), operation };
            visit.ui.jobs.cancel_job(visit.request(request)?).await?
        }
        Action::Retry => {
            let request = RetryJobRequest { id: visit.query.job.unwrap_or_default(), operation };
            visit.ui.jobs.retry_job(visit.request(request)?).await?
        }
    };
    Ok(text::job_link(job.get_ref().id))
}
