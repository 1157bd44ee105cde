//! The charts of throughput, hit ratio and savings.

use crate::chart::{self, Chart, Series};
use crate::text;
use crate::widgets::{Period, definition_list};
use master_background::savings::{Point, Report};
use master_shared::config::prices::FORMULA;
use maud::{Markup, html};

pub fn charts(report: &Report, series: &[Point], period: Period) -> Markup {
    let usage = &report.total.usage;
    let from_cache = |point: &Point| point.per_second(point.usage.cached_bytes);
    let from_store = |point: &Point| point.per_second(point.usage.store_read_bytes);
    let peak = series.iter().map(|point| from_cache(point).max(from_store(point))).fold(0.0, f64::max);
    let (unit, unit_bytes) = text::byte_unit(peak);
    let throughput = Chart {
        title: "Read throughput",
        unit: &format!("{unit}/s"),
        summary: &format!(
            "{} from the cache and {} from under stores in the last {}",
            text::bytes(usage.cached_bytes),
            text::bytes(usage.store_read_bytes),
            period.label
        ),
        period,
        top: None,
        series: &[
            Series {
                name: "Cache",
                colour: chart::CACHE,
                points: plot(series, |it| Some(from_cache(it) / unit_bytes)),
            },
            Series {
                name: "Store",
                colour: chart::STORE,
                points: plot(series, |it| Some(from_store(it) / unit_bytes)),
            },
        ],
    };
    let hit_ratio = Chart {
        title: "Hit ratio",
        unit: "% of bytes",
        summary: &format!("Hit ratio in the last {}: {}", period.label, text::percent(usage.cache_share())),
        period,
        top: Some(100.0),
        series: &[Series {
            name: "Cache",
            colour: chart::CACHE,
            points: plot(series, |point| point.usage.cache_share().map(|share| share * 100.0)),
        }],
    };
    let (currency, mut saved) = (&report.prices.currency, 0.0);
    let savings = Chart {
        title: "Estimated savings",
        unit: currency,
        summary: &format!("{} in the last {}", text::money(report.total.estimate.saved(), currency), period.label),
        period,
        top: None,
        series: &[Series {
            name: "Cumulative",
            colour: chart::MONEY,
            points: plot(series, |point| {
                saved += point.estimate.saved();
                Some(saved)
            }),
        }],
    };
    html! { (throughput.render()) (hit_ratio.render()) (savings.render()) }
}

pub fn formula(report: &Report) -> Markup {
    let estimate = &report.total.estimate;
    let money = |amount| html! { (text::money(amount, &report.prices.currency)) };
    html! {
        details.card.formula {
            summary { "How savings are estimated" }
            (definition_list(&[
                ("Store cost without the cache", money(estimate.without_cache)),
                ("Store cost with the cache", money(estimate.with_cache)),
                ("Cost of the cache", money(estimate.cache)),
                ("Estimated savings", money(estimate.saved())),
            ]))
            @if report.cross_zone_bytes > 0 {
                p {
                    "The cost with the cache includes " (money(report.prices.cross_zone_cost(report.cross_zone_bytes)))
                    " for " (types::size(report.cross_zone_bytes)) " that crossed zones."
                }
            }
            pre { (FORMULA.join("\n")) }
        }
    }
}

/// Places each value at the end of its interval.
fn plot(series: &[Point], mut value: impl FnMut(&Point) -> Option<f64>) -> Vec<(f64, Option<f64>)> {
    let now = series.last().map_or(0, |last| last.to.0);
    series.iter().map(|point| ((point.to.0 - now) as f64 / 1000.0, value(point))).collect()
}
