//! Login links, and the session cookie that they are exchanged for.

use super::problem::Problem;
use super::visit::{SignedForm, Visit};
use super::{Ui, layout};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Redirect, Response};
use cookie::{Cookie, SameSite};
use master_fs::FileSystem;
use master_service::ui_tokens::{self as tokens, Holder, Purpose};
use maud::{Markup, html};
use rpc::security::web::Visitor;
use std::time::Duration;
use types::{Principal, Proof};

pub struct Session {
    pub user: String,
    pub token: String,
}

impl Ui {
    /// Returns the valid session among the request's cookies, if there is one.
    pub async fn session(&self, visitor: &Visitor, headers: &HeaderMap) -> Option<Session> {
        let (holder, token) = session_cookie(&self.services, headers)?;
        self.admits(visitor, &holder).await.then_some(Session { user: holder.user, token })
    }

    /// Returns whether a link or session is still valid. It ends with its holder's credential or superuser status. If
    /// there was no credential, it ends when authentication becomes required.
    async fn admits(&self, visitor: &Visitor, holder: &Holder) -> bool {
        if self.groups.table().is_disabled(&holder.user) {
            return false;
        }
        let Some(credential) = &holder.credential else { return !visitor.must_authenticate() };
        let groups = self.groups.lookup(&holder.user).await.to_vec();
        let principal = Principal { user: holder.user.clone(), groups, proof: Proof::Claimed };
        self.services.caller(&principal).superuser && visitor.admit_holder(credential).await.is_ok()
    }
}

/// Returns the holder and the token of the first authentic session cookie.
fn session_cookie(fs: &FileSystem, headers: &HeaderMap) -> Option<(Holder, String)> {
    let (name, now) = (cookie_name(fs), fs.shared().clock.unix());
    // Other programs on this host may have set cookies that are not ASCII.
    let lines = headers.get_all(header::COOKIE).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    lines.flat_map(Cookie::split_parse).flatten().filter(|cookie| cookie.name() == name).find_map(|cookie| {
        Some((tokens::verify(&fs.key, Purpose::Session, cookie.value(), now)?, cookie.value().to_owned()))
    })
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
    redirect_with_cookie(&visit, &headers, session, lifetime)
}

/// Handles `POST /logout`.
pub async fn log_out(visit: Visit, headers: HeaderMap, form: SignedForm) -> Response {
    match visit.check_form(form) {
        Ok(()) | Err(Problem::LoginRequired) => redirect_with_cookie(&visit, &headers, String::new(), Duration::ZERO),
        Err(problem) => problem.page(&visit, None),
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

fn redirect_with_cookie(visit: &Visit, headers: &HeaderMap, value: String, lifetime: Duration) -> Response {
    let is_behind_tls = headers.get("x-forwarded-proto").is_some_and(|protocol| protocol == "https");
    let lifetime = cookie::time::Duration::try_from(lifetime).unwrap_or(cookie::time::Duration::MAX);
    // Lax, so that a link from a chat or an alert opens logged in. No GET request performs an action.
    let cookie =
        Cookie::build((cookie_name(&visit.ui.services), value)).path("/").http_only(true).same_site(SameSite::Lax);
    let cookie = cookie.secure(visit.visitor.is_https || is_behind_tls).max_age(lifetime);
    ([(header::SET_COOKIE, cookie.build().to_string())], Redirect::to("/")).into_response()
}

/// Returns a cookie name that is specific to this cluster. Browsers share cookies between the ports of a host, which
/// may serve several clusters.
fn cookie_name(fs: &FileSystem) -> String {
    format!("goosefs-{:08x}", fs.key.group_id().0 >> 96)
}
