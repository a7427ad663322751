//! Numbers with their units, for tables and for the axes of charts.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Count,
    PerSecond,
    Bytes,
    Microseconds,
    /// An age, for which less than a second doesn't matter.
    Milliseconds,
}

impl Unit {
    /// The largest multiple of the unit that isn't above this value, and its symbol.
    fn multiple(self, value: f64) -> (f64, &'static str) {
        let multiples: &[(f64, &str)] = match self {
            Unit::Count => &[(1.0, ""), (1e3, "k"), (1e6, "M"), (1e9, "G")],
            Unit::PerSecond => &[(1.0, "/s"), (1e3, "k/s"), (1e6, "M/s")],
            Unit::Bytes => &[
                (1.0, " B"),
                (1024.0, " KiB"),
                (1_048_576.0, " MiB"),
                (1_073_741_824.0, " GiB"),
                (1_099_511_627_776.0, " TiB"),
            ],
            Unit::Microseconds => &[(1e3, " ms"), (1e6, " s")],
            Unit::Milliseconds => &[(1e3, " s"), (6e4, " min"), (3.6e6, " h")],
        };
        let fitting = multiples.iter().rfind(|(size, _)| *size <= value);
        *fitting.unwrap_or(&multiples[0])
    }

    /// `5,746`, `1.25 ms` or `312 MiB`; a dash for no value.
    pub(super) fn show(self, value: Option<f64>) -> String {
        match (self, value) {
            (_, None) => "–".to_owned(),
            (Unit::Count | Unit::PerSecond, Some(value)) => with_commas(value.round() as u64),
            (Unit::Milliseconds, Some(value)) => {
                let (size, symbol) = self.multiple(value);
                format!("{}{symbol}", (value / size).ceil())
            }
            (_, Some(value)) => self.show_as(value, value),
        }
    }

    /// A value with three digits, in the multiple that suits `scale`.
    pub(super) fn show_as(self, value: f64, scale: f64) -> String {
        let (size, symbol) = self.multiple(scale);
        let value = value / size;
        let precision = match value {
            ..1.0 => 1000.0,
            ..10.0 => 100.0,
            ..100.0 => 10.0,
            _ => 1.0,
        };
        format!("{}{symbol}", (value * precision).round() / precision)
    }

    /// The end of an axis that has room for this value. It is round, and so is its half.
    pub(super) fn axis_end(self, value: f64) -> f64 {
        let value = value.max(match self {
            Unit::Count | Unit::PerSecond | Unit::Bytes => 2.0,
            Unit::Microseconds => 100.0,
            Unit::Milliseconds => 4000.0,
        });
        let (size, _) = self.multiple(value);
        let power = size * 10f64.powf((value / size).log10().floor());
        let ends = [1.0, 2.0, 4.0, 6.0, 8.0].map(|step| step * power);
        (ends.into_iter().find(|end| *end >= value)).unwrap_or(10.0 * power)
    }
}

fn with_commas(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", with_commas(thousands), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_axes_are_round_in_their_own_unit() {
        for (unit, value, shown, end) in [
            (Unit::PerSecond, 5746.0, "5,746", "6k/s"),
            (Unit::Count, 2_000_017.0, "2,000,017", "4M"),
            (Unit::Count, 0.0, "0", "2"),
            (Unit::Bytes, 327_000_000.0, "312 MiB", "400 MiB"),
            (Unit::Microseconds, 1254.0, "1.25 ms", "2 ms"),
            (Unit::Microseconds, 42.0, "0.042 ms", "0.1 ms"),
            (Unit::Milliseconds, 1300.0, "2 s", "4 s"),
            (Unit::Milliseconds, 500_000.0, "9 min", "10 min"),
        ] {
            assert_eq!(unit.show(Some(value)), shown);
            let top = unit.axis_end(value);
            assert_eq!(unit.show_as(top, top), end);
        }
    }
}
