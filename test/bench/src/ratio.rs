//! The ratio of two programs' figures, with its confidence interval.

use std::fmt;

/// The factors of Student's t-distribution for 95 %, by degrees of freedom from 1 on. The last one serves all later ones.
const T_FACTORS: [f64; 15] =
    [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14, 2.13];

/// The geometric mean of the ratios of all rounds. A slow phase of the machine affects both figures of a round, and cancels out.
pub(crate) struct Ratio {
    pub(crate) mean: f64,
    /// `None` after a single round.
    interval: Option<(f64, f64)>,
}

impl Ratio {
    pub(crate) fn of(ours: &[f64], theirs: &[f64]) -> Self {
        let logs: Vec<_> = ours.iter().zip(theirs).map(|(ours, theirs)| (ours / theirs).ln()).collect();
        let count = logs.len() as f64;
        let mean = logs.iter().sum::<f64>() / count;

        let variance = logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0);
        let factor = T_FACTORS.iter().take(logs.len().saturating_sub(1)).next_back();
        let margin = factor.map(|factor| factor * (variance / count).sqrt());
        Self { mean: mean.exp(), interval: margin.map(|margin| ((mean - margin).exp(), (mean + margin).exp())) }
    }

    /// Judges by the mean, and says if the interval leaves the result open.
    pub(crate) fn verdict(&self, meets_goal: impl Fn(f64) -> bool) -> String {
        let verdict = if meets_goal(self.mean) { "ok" } else { "MISSED" };
        let is_open = self.interval.is_some_and(|(low, high)| meets_goal(low) != meets_goal(high));
        if is_open { format!("{verdict}, within the noise") } else { verdict.to_owned() }
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} ×", self.mean)?;
        self.interval.map_or(Ok(()), |(low, high)| write!(f, " ({low:.2} to {high:.2})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_round_of_both_programs_widens_no_interval() {
        let ratio = Ratio::of(&[2.0, 20.0, 4.0], &[1.0, 10.0, 2.0]);
        assert_eq!(ratio.to_string(), "2.00 × (2.00 to 2.00)");
        assert_eq!(ratio.verdict(|ratio| ratio <= 1.5), "MISSED");
    }

    #[test]
    fn rounds_that_disagree_leave_the_result_open() {
        let ratio = Ratio::of(&[1.0, 2.0, 4.0], &[2.0; 3]);
        assert_eq!(ratio.to_string(), "1.00 × (0.18 to 5.59)");
        assert_eq!(ratio.verdict(|ratio| ratio <= 1.5), "ok, within the noise");
    }
}
