//! The filter field of a page.
//!
//! Browsers rewrite line breaks in form fields, and a path may hold one. The form therefore carries the page's encoded
//! address, and `GET /filter` redirects to it.

use super::problem::Problem;
use super::visit::Visit;
use super::{layout, text};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};

pub const PATH: &str = "/filter";

pub fn form(visit: &Visit, label: &str) -> Markup {
    html! {
        form.inline role="search" action=(PATH) {
            input type="hidden" name="page" value=(visit.link(&[("filter", ""), ("after", "")]));
            label for="filter" { (label) }
            input #filter name="filter" type="search" value=(visit.query.filter);
            button { "Filter" }
        }
    }
}

pub async fn apply(visit: Visit) -> Response {
    let Some(page) = layout::page_address(&visit.query.page) else {
        return Problem::invalid_address().page(&visit, None);
    };
    Redirect::to(&text::link_keeping(page.path(), page.query(), &[("filter", &visit.query.filter)])).into_response()
}
