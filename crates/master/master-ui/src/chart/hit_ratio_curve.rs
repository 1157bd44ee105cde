//! Plots the estimated hit ratio against the size of the cache.

use super::{CACHE, FILL_OPACITY, MONEY, number};
use crate::text;
use maud::{Markup, PreEscaped, html};
use plotters::prelude::*;
use proto::admin::HitRatioAtSize;

const SIZE: (u32, u32) = (580, 220);

pub fn render(points: &[HitRatioAtSize]) -> Markup {
    let describe = |point: &HitRatioAtSize| {
        format!("{} at {}", text::percent(Some(point.hit_ratio)), text::bytes(point.capacity_bytes))
    };
    let summary = points.iter().map(describe).collect::<Vec<_>>().join(", ");
    let mut svg = String::new();
    let drawn = points.last().map(|largest| draw(points, largest.capacity_bytes as f64, &mut svg));
    html! {
        figure.card.chart {
            figcaption {
                h2 { "Hit ratio by cache size " small { "% of bytes" } }
                span class={ "legend " (MONEY.1) } { "Current size" }
                span class={ "legend " (CACHE.1) } { "Estimate" }
            }
            @match drawn {
                Some(Ok(())) => {
                    // The SVG holds only numbers and fixed labels.
                    div role="img" aria-label="Hit ratio by cache size" { (PreEscaped(&svg)) }
                    p.note { (summary) ". Workers simulate each size on their latest reads." }
                },
                Some(Err(error)) => p { "Cannot draw the chart: " (error.to_string()) },
                None => p.muted { "The workers have not served any reads yet." },
            }
        }
    }
}

fn draw(
    points: &[HitRatioAtSize],
    largest_bytes: f64,
    svg: &mut String,
) -> Result<(), DrawingAreaErrorKind<std::io::Error>> {
    let (unit, unit_bytes) = text::byte_unit(largest_bytes);
    let right = largest_bytes / unit_bytes;
    let place = |point: &HitRatioAtSize| (point.capacity_bytes as f64 / unit_bytes, point.hit_ratio * 100.0);
    let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
    let mut chart = ChartBuilder::on(&area)
        .margin_top(10)
        .margin_right(24)
        .x_label_area_size(24)
        .y_label_area_size(40)
        .build_cartesian_2d(0.0..right, 0.0..100.0)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .axis_style(TRANSPARENT)
        .x_labels(7)
        .y_labels(6)
        .x_label_formatter(&|x: &f64| format!("{} {unit}", number(*x)))
        .y_label_formatter(&|y: &f64| number(*y))
        .label_style(("sans-serif", 14))
        .draw()?;
    let line: Vec<(f64, f64)> = std::iter::once((0.0, 0.0)).chain(points.iter().map(place)).collect();
    chart.draw_series([Polygon::new([&line[..], &[(right, 0.0)]].concat(), CACHE.0.mix(FILL_OPACITY))])?;
    chart.draw_series(LineSeries::new(line, CACHE.0.stroke_width(2)))?;
    chart.draw_series(points.iter().map(|point| match point.capacity_percent {
        100 => Circle::new(place(point), 6, MONEY.0.filled()),
        _ => Circle::new(place(point), 4, CACHE.0.filled()),
    }))?;
    area.present()
}
