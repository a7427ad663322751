//! A plot of the latency distribution, and of throughput and latency over time.

use std::error::Error;
use std::path::Path;

use electrode_load::bench::Recorder;
use plotters::prelude::*;

const SIZE: (u32, u32) = (900, 1000);

/// Draws all plots into an SVG file.
pub(super) fn draw(path: &Path, recorder: &Recorder) -> Result<(), Box<dyn Error>> {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        area.fill(&WHITE)?;
        let parts = area.split_evenly((3, 1));
        draw_latencies(&parts[0], recorder)?;
        draw_throughput(&parts[1], recorder)?;
        draw_p99(&parts[2], recorder)?;
        area.present()?;
    }
    // The file is written at the end in one go, so that it never has only a part of the picture.
    std::fs::write(path, svg)?;
    Ok(())
}

type Area<'a> = DrawingArea<SVGBackend<'a>, plotters::coord::Shift>;

fn draw_latencies(area: &Area<'_>, recorder: &Recorder) -> Result<(), Box<dyn Error>> {
    let latencies = &recorder.latencies;
    let microseconds = |nanoseconds: u64| nanoseconds as f64 / 1e3;
    let low = microseconds(latencies.min().max(1));
    let high = microseconds(latencies.max()).max(low * 1.01);
    let mut chart = ChartBuilder::on(area)
        .caption("share of requests answered within", ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(52)
        .build_cartesian_2d((low..high).log_scale(), 0.0..100.0)?;
    chart
        .configure_mesh()
        .x_desc("latency, microseconds")
        .y_desc("%")
        .draw()?;
    let total = latencies.len().max(1) as f64;
    let mut seen = 0;
    let points = latencies.iter_recorded().map(|value| {
        seen += value.count_since_last_iteration();
        (
            microseconds(value.value_iterated_to()),
            seen as f64 / total * 100.0,
        )
    });
    let points: Vec<(f64, f64)> = points.collect();
    chart.draw_series(LineSeries::new(points, &BLUE))?;
    Ok(())
}

fn draw_throughput(area: &Area<'_>, recorder: &Recorder) -> Result<(), Box<dyn Error>> {
    let width = recorder.throughput.width().as_secs_f64();
    let steps = recorder.throughput.steps();
    // The end of the run cuts the last step short, which would look like a drop.
    let whole = steps.len().saturating_sub(1).max(1).min(steps.len());
    let points = steps[..whole].iter().enumerate().map(|(index, step)| {
        let rate = step.replies as f64 / width;
        ((index as f64 + 0.5) * width, rate)
    });
    let end = recorder.elapsed.as_secs_f64();
    draw_over_time(area, end, "throughput", "requests/s", points.collect())
}

/// Draws a horizontal line for each second. Seconds without a reply have no latency; the line goes
/// on to the next.
fn draw_p99(area: &Area<'_>, recorder: &Recorder) -> Result<(), Box<dyn Error>> {
    let width = recorder.seconds.width().as_secs_f64();
    let end = recorder.elapsed.as_secs_f64();
    let steps = recorder.seconds.steps().iter().enumerate();
    let points = steps
        .filter(|(_, step)| step.replies > 0)
        .flat_map(|(index, step)| {
            let (begin, latency) = (index as f64 * width, step.p99 as f64 / 1e3);
            [(begin, latency), ((begin + width).min(end), latency)]
        });
    let caption = "99th percentile of each second's latencies";
    draw_over_time(area, end, caption, "microseconds", points.collect())
}

/// Draws points of (seconds, value). All such plots end with the run, so that their times are below
/// each other.
fn draw_over_time(
    area: &Area<'_>,
    end: f64,
    caption: &str,
    unit: &str,
    points: Vec<(f64, f64)>,
) -> Result<(), Box<dyn Error>> {
    let highest = points.iter().map(|(_, value)| *value).fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(area)
        .caption(caption, ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(52)
        .build_cartesian_2d(0.0..end.max(0.1), 0.0..highest * 1.1)?;
    chart
        .configure_mesh()
        .x_desc("seconds")
        .y_desc(unit)
        .draw()?;
    chart.draw_series(LineSeries::new(points, &RED))?;
    Ok(())
}
