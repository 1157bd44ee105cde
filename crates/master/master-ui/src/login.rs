//! Login links, and the session cookie that they are exchanged for.

use super::problem::Problem;
use super::visit::{SignedForm, Visit};
use super::{Ui, layout, text};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use cookie::{Cookie, SameSite};
use master_fs::FileSystem;
use master_service::ui_tokens::{self as tokens, Holder, Purpose};
use master_service::web::forward::leader_origin;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;
use rpc::security::web::Visitor;
use std::time::Duration;
use tonic::Status;
use types::{Principal, Proof};

/// Holds the address of the page that asked for a login. A link from the terminal cannot carry it.
const PAGE_COOKIE: &str = "goosefs-page";
const PAGE_COOKIE_LIFETIME: Duration = Duration::from_secs(600);

pub struct Session {
    pub holder: Holder,
    pub token: String,
}

impl Ui {
    /// Returns the valid session among the request's cookies, if there is one.
    pub async fn session(&self, visitor: &Visitor, headers: &HeaderMap) -> Option<Session> {
        let session = session_cookie(&self.services, headers)?;
        self.admits(visitor, &session.holder).await.then_some(session)
    }

    /// Returns whether a link or session is still valid. It ends with a logout, and with its holder's credential or
    /// superuser status. If there was no credential, it ends when authentication becomes required.
    async fn admits(&self, visitor: &Visitor, holder: &Holder) -> bool {
        if self.groups.table().is_disabled(&holder.user) || !tokens::has_valid_record(&self.services, holder) {
            return false;
        }
        let Some(credential) = &holder.credential else { return !visitor.must_authenticate() };
        let groups = self.groups.lookup(&holder.user).await.to_vec();
        let principal = Principal { user: holder.user.clone(), groups, proof: Proof::Claimed };
        self.services.caller(&principal).superuser && visitor.admit_holder(credential).await.is_ok()
    }
}

/// Returns the session of the first authentic cookie. It may have been ended.
fn session_cookie(fs: &FileSystem, headers: &HeaderMap) -> Option<Session> {
    let now = fs.shared().clock.unix();
    cookies(headers, &cookie_name(fs))
        .find_map(|token| Some(Session { holder: tokens::verify(&fs.key, Purpose::Session, &token, now)?, token }))
}

/// Returns the values of the request's cookies that have this name.
fn cookies(headers: &HeaderMap, name: &str) -> impl Iterator<Item = String> {
    // Other programs on this host may have set cookies that are not ASCII.
    let lines = headers.get_all(header::COOKIE).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    let named = lines.flat_map(Cookie::split_parse).flatten().filter(move |cookie| cookie.name() == name);
    named.map(|cookie| cookie.value().to_owned())
}

/// Handles `GET /login`. The redirect removes the token from the address bar.
pub async fn log_in(visit: Visit, headers: HeaderMap) -> Response {
    // The form accepts a whole link.
    let token = visit.query.token.trim().rsplit('=').next().unwrap_or_default();
    if token.is_empty() {
        return layout::page(&visit, None, &prompt("Log in"));
    }
    let (fs, now) = (&visit.ui.services, visit.shared().clock.unix());
    let mut holder = match tokens::verify(&fs.key, Purpose::Login, token, now) {
        Some(holder) if visit.ui.admits(&visit.visitor, &holder).await => holder,
        _ => return visit.deny("LogIn", "", Problem::InvalidLink).page(&visit, None),
    };
    // A cookie that travels in plaintext must not outlast the move to TLS.
    holder.credential.take_if(|_| !visit.visitor.is_https);
    visit.audit(&holder.user, "LogIn", "", None);
    let lifetime = visit.shared().config.ui.session_lifetime;
    let session = tokens::issue(&fs.key, Purpose::Session, &holder, now, lifetime);
    let mut changes = vec![set_cookie(&visit, &cookie_name(fs), &session, lifetime)];
    let requested = cookies(&headers, PAGE_COOKIE)
        .find_map(|value| layout::page_address(&percent_decode_str(&value).decode_utf8_lossy()));
    if requested.is_some() {
        changes.push(set_cookie(&visit, PAGE_COOKIE, "", Duration::ZERO));
    }
    (AppendHeaders(changes), Redirect::to(&requested.unwrap_or_default().to_string())).into_response()
}

/// Returns the header that makes the next login lead to the page of this visit.
pub fn remember_page(visit: &Visit) -> (HeaderName, String) {
    set_cookie(visit, PAGE_COOKIE, &text::escape(&visit.link(&[])), PAGE_COOKIE_LIFETIME)
}

/// Handles `POST /logout`. The browser keeps its cookie if the session cannot be ended, so that the user can try again.
pub async fn log_out(visit: Visit, headers: HeaderMap, form: SignedForm) -> Response {
    let fs = &visit.ui.services;
    // A session that this master refuses now may be valid later or elsewhere, so it is ended too.
    if let Some(session) = session_cookie(fs, &headers)
        && let Err(problem) = Box::pin(end_session(&visit, &session, form)).await
    {
        return problem.page(&visit, None);
    }
    ([set_cookie(&visit, &cookie_name(fs), "", Duration::ZERO)], Redirect::to("/")).into_response()
}

async fn end_session(visit: &Visit, session: &Session, form: SignedForm) -> Result<(), Problem> {
    let form_token = visit.check_form(Some(session), form)?;
    let outcome = if visit.shared().leads() {
        let revoked = tokens::revoke(&visit.ui.services, &session.holder).await;
        revoked.inspect(|()| visit.audit(&session.holder.user, "LogOut", "", None)).map_err(|error| error.to_string())
    } else {
        forward_logout(&visit.ui, session, &form_token).await
    };
    outcome.map_err(|cause| Status::unavailable(format!("You are still logged in: {cause}")).into())
}

/// Repeats a logout at the leader. The browser cannot do that, because it keeps its cookies by host.
async fn forward_logout(ui: &Ui, session: &Session, form_token: &str) -> Result<(), String> {
    let request = Request::post("/logout")
        .header(header::COOKIE, format!("{}={}", cookie_name(&ui.services), session.token))
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(format!("token={form_token}").into())
        .map_err(|error| error.to_string())?;
    let response = ui.forwarder.send(leader_origin(&ui.services), request).await.map_err(|(_, cause)| cause)?;
    match response.status() {
        StatusCode::SEE_OTHER => Ok(()),
        status => Err(format!("the leader responded with {status}; retry")),
    }
}

/// Explains how to log in.
pub fn prompt(title: &str) -> Markup {
    html! {
        section.card.message {
            h1 { (title) }
            p { "Run this command as a superuser, and open the link that it prints:" }
            pre { "goosefs fsadmin ui" }
            form.inline action="/login" {
                label for="token" { "Or paste the link" }
                input #token name="token" type="password" autocomplete="off" required;
                button.primary { "Log in" }
            }
        }
    }
}

fn set_cookie(visit: &Visit, name: &str, value: &str, lifetime: Duration) -> (HeaderName, String) {
    let lifetime = cookie::time::Duration::try_from(lifetime).unwrap_or(cookie::time::Duration::MAX);
    // Lax, so that a link from a chat or an alert opens logged in. No GET request performs an action.
    let cookie = Cookie::build((name, value)).path("/").http_only(true).same_site(SameSite::Lax);
    let cookie = cookie.secure(visit.visitor.is_https || visit.is_behind_tls).max_age(lifetime);
    (header::SET_COOKIE, cookie.build().to_string())
}

/// Returns a cookie name that is specific to this cluster. Browsers share cookies between the ports of a host, which
/// may serve several clusters.
fn cookie_name(fs: &FileSystem) -> String {
    format!("goosefs-{:08x}", fs.key.group_id().0 >> 96)
}
