//! Draws charts as inline SVG. The style sheet recolours labels and grid lines for the dark theme.

pub mod hit_ratio_curve;

use super::widgets::Period;
use maud::{Markup, PreEscaped, html};
use plotters::prelude::*;

const SIZE: (u32, u32) = (400, 200);
const Y_LABELS: usize = 6;
const FILL_OPACITY: f64 = 0.14;

/// A series colour, legible on both themes, and the class of its legend.
#[derive(Clone, Copy)]
pub struct Colour(RGBColor, &'static str);

pub const CACHE: Colour = Colour(RGBColor(0x3b, 0x82, 0xf6), "cache");
pub const STORE: Colour = Colour(RGBColor(0xd9, 0x77, 0x06), "store");
pub const MONEY: Colour = Colour(RGBColor(0x10, 0xa3, 0x7f), "money");

pub struct Series {
    pub name: &'static str,
    pub colour: Colour,
    /// Seconds relative to now, and the value. `None` leaves a gap.
    pub points: Vec<(f64, Option<f64>)>,
}

pub struct Chart<'a> {
    pub title: &'a str,
    pub unit: &'a str,
    /// Replaces the picture for a screen reader.
    pub summary: &'a str,
    pub period: Period,
    /// The top of the axis, if it does not depend on the values.
    pub top: Option<f64>,
    pub series: &'a [Series],
}

impl Chart<'_> {
    pub fn render(&self) -> Markup {
        let mut svg = String::new();
        let drawn = self.draw(&mut svg);
        html! {
            figure.card.chart {
                figcaption {
                    h2 { (self.title) " " small { (self.unit) } }
                    @for series in self.series { span class={ "legend " (series.colour.1) } { (series.name) } }
                }
                @match drawn {
                    // The SVG holds only numbers and fixed labels.
                    Ok(()) => div role="img" aria-label=(self.summary) { (PreEscaped(&svg)) },
                    Err(error) => p { "Cannot draw the chart: " (error.to_string()) },
                }
            }
        }
    }

    fn draw(&self, svg: &mut String) -> Result<(), DrawingAreaErrorKind<std::io::Error>> {
        let (start, (bottom, top)) = (-f64::from(self.period.units), self.range());
        let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
        let mut chart = ChartBuilder::on(&area)
            .margin_top(10)
            .margin_right(18)
            .x_label_area_size(24)
            .y_label_area_size(label_area_width(bottom, top))
            .build_cartesian_2d(start..0.0, bottom..top)?;
        let ago =
            |x: &f64| if x.abs() < 0.01 { "now".to_owned() } else { format!("{x:.0} {}", self.period.unit_symbol) };
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .axis_style(TRANSPARENT)
            .x_labels(5)
            .y_labels(Y_LABELS)
            .x_label_formatter(&ago)
            .y_label_formatter(&|y: &f64| number(*y))
            .label_style(("sans-serif", 14))
            .draw()?;
        for Series { colour: Colour(colour, _), points, .. } in self.series {
            let place = |(seconds, value): &(f64, Option<f64>)| {
                value.map(|value| ((seconds / self.period.unit_seconds as f64).clamp(start, 0.0), value))
            };
            for run in points.split(|(_, value)| value.is_none()) {
                let run: Vec<(f64, f64)> = run.iter().filter_map(place).collect();
                match run[..] {
                    [] => {}
                    [only] => drop(chart.draw_series([Circle::new(only, 3, colour.filled())])?),
                    [(first, _), .., (last, _)] => {
                        let outline = [&run[..], &[(last, 0.0), (first, 0.0)]].concat();
                        chart.draw_series([Polygon::new(outline, colour.mix(FILL_OPACITY))])?;
                        chart.draw_series(LineSeries::new(run.iter().copied(), colour.stroke_width(2)))?;
                    }
                }
            }
        }
        area.present()
    }

    /// Returns a range that includes zero and is never empty.
    fn range(&self) -> (f64, f64) {
        let values = self.series.iter().flat_map(|series| &series.points).filter_map(|(_, value)| *value);
        let (low, high) = values
            .filter(|value| value.is_finite())
            .fold((0.0, 0.0), |(low, high): (f64, f64), value| (low.min(value), high.max(value)));
        if high - low < 1e-6 { (0.0, self.top.unwrap_or(1.0)) } else { (low * 1.1, self.top.unwrap_or(high * 1.1)) }
    }
}

/// Returns the pixels that the longest label of an axis needs.
fn label_area_width(bottom: f64, top: f64) -> u32 {
    const CHARACTER_PIXELS: u32 = 8;
    const PADDING_PIXELS: u32 = 16;
    let step = 10_f64.powf(((top - bottom) / Y_LABELS as f64).log10().floor());
    let ticks = [bottom, bottom + step, top - step, top].map(|value| number((value / step).round() * step));
    let characters = ticks.iter().map(String::len).fold(4, usize::max);
    PADDING_PIXELS + CHARACTER_PIXELS * u32::try_from(characters).expect("a label is short")
}

/// Formats a tick without trailing zeros.
fn number(value: f64) -> String {
    let text = format!("{value:.7}");
    match text.trim_end_matches('0').trim_end_matches('.') {
        "-0" => "0".to_owned(),
        text => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(values: &[Option<f64>]) -> String {
        let points = values.iter().zip(0..).map(|(value, n)| (f64::from(n) * 60.0 - 600.0, *value)).collect();
        let series = [Series { name: "Saved", colour: MONEY, points }];
        let chart = Chart { title: "", unit: "", summary: "", period: Period::named("1h"), top: None, series: &series };
        chart.render().into_string()
    }

    #[test]
    fn long_labels_get_more_space() {
        assert_eq!(label_area_width(0.0, 100.0), 48);
        assert_eq!(label_area_width(0.0, 0.000_25), 72);
        assert_eq!(label_area_width(-120_000.0, 0.0), 72);
    }

    #[test]
    fn draws_empty_negative_and_interrupted_series() {
        assert!(draw(&[]).contains("now") && !draw(&[None]).contains("<polygon"));
        assert!(draw(&[Some(-1.0), Some(-2.0)]).contains("-1.5"));
        let interrupted = draw(&[Some(1.0), Some(2.0), None, Some(3.0), None, Some(0.0), Some(1.0)]);
        assert_eq!((interrupted.matches("<polygon").count(), interrupted.matches("<circle").count()), (2, 1));
    }
}
