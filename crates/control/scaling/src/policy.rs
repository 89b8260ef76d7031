//! Decides how many jobs a process type needs. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use flynn_types::scaling::Autoscale;

/// Jobs are added once the load has been too high in this many samples in a row, so one burst adds none.
const SAMPLES_TO_RISE: usize = 2;
/// Jobs are removed only if no sample of this period has needed them.
const FALL_WINDOW: Duration = Duration::from_secs(300);
/// At most half of the jobs are removed within this time.
const FALL_INTERVAL: Duration = Duration::from_secs(60);
/// A load this close above the target adds no job. A steady load would otherwise cross the target all the time.
const TOLERANCE: f64 = 1.1;
/// Samples that are further apart than this say nothing about the time between them.
const MAX_GAP_DURATION: Duration = Duration::from_secs(30);

/// The load of all jobs of a process type together. `None` stands for a missing figure.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) requests: Option<f64>,
    pub(crate) cpu_percent: Option<f64>,
    pub(crate) queue: Option<f64>,
}

/// The recent past of one process type under one rule.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The time of each sample, and the jobs that it needed.
    needs: VecDeque<(Duration, u32)>,
    /// Since when no figure has been missing.
    complete_since: Option<Duration>,
    count: u32,
    count_since: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) count: u32,
    pub(crate) reason: String,
}

/// Returns a sentence about the first figure that the rule needs and that is missing.
pub(crate) fn missing_figure(rule: &Autoscale, figures: &Figures) -> Option<&'static str> {
    if rule.requests.is_some() && figures.requests.is_none() {
        Some("its requests are unknown: it has no HTTP route, or a router does not report")
    } else if rule.cpu.is_some() && figures.cpu_percent.is_none() {
        Some("the CPU time of a job is unknown: its host does not answer")
    } else if rule.queue.is_some() && figures.queue.is_none() {
        Some("its queue is unknown: the app must report the length at least every two minutes")
    } else {
        None
    }
}

/// Adds a sample to the history, and returns the new count if `current` should change. `now` only ever grows.
pub(crate) fn decide(
    rule: &Autoscale,
    history: &mut History,
    figures: &Figures,
    current: u32,
    now: Duration,
) -> Option<Decision> {
    let need = highest_need(rule, figures, current);
    history.record(now, need.count, current, missing_figure(rule, figures).is_none());
    if current == 0 {
        return None;
    }

    let mut decision = if history.lasting_need() > current {
        Decision { count: history.lasting_need(), reason: need.reason }
    } else if let Some(peak) = history.peak_if_settled(now).filter(|peak| *peak < current) {
        let reason = format!("less load for {} minutes, and now {}", FALL_WINDOW.as_secs() / 60, need.reason);
        Decision { count: peak.max(current / 2), reason }
    } else {
        Decision { count: current, reason: format!("the rule has min={} and max={}", rule.min, rule.max) }
    };
    decision.count = decision.count.clamp(rule.min, rule.max);
    (decision.count != current).then_some(decision)
}

/// Returns the jobs that the known figures need.
fn highest_need(rule: &Autoscale, figures: &Figures, current: u32) -> Decision {
    let mut highest = Decision { count: 0, reason: String::new() };
    for (target, figure, unit) in [
        (rule.requests, figures.requests, "requests in flight"),
        (rule.cpu, figures.cpu_percent, "% of a core"),
        (rule.queue, figures.queue, "entries in the queue"),
    ] {
        let (Some(target), Some(figure)) = (target, figure) else { continue };
        let jobs = figure / f64::from(target);
        let mut count = jobs.ceil() as u32;
        if jobs <= f64::from(current) * TOLERANCE {
            count = count.min(current);
        }
        if count >= highest.count {
            highest = Decision { count, reason: format!("{figure:.0} {unit}, at a target of {target} for each job") };
        }
    }
    highest
}

impl History {
    fn record(&mut self, now: Duration, need: u32, count: u32, is_complete: bool) {
        if self.needs.back().is_some_and(|(time, _)| now - *time > MAX_GAP_DURATION) {
            *self = Self::default();
        }

        self.needs.retain(|(time, _)| now - *time <= FALL_WINDOW);
        self.needs.push_back((now, need));
        self.complete_since = is_complete.then(|| self.complete_since.unwrap_or(now));
        if count != self.count {
            self.count = count;
            self.count_since = now;
        }
    }

    /// Returns the jobs that each of the last samples has needed.
    fn lasting_need(&self) -> u32 {
        let last = self.needs.iter().rev().take(SAMPLES_TO_RISE).map(|(_, need)| *need);
        last.min().filter(|_| self.needs.len() >= SAMPLES_TO_RISE).unwrap_or(0)
    }

    /// Returns the highest need of the window, unless it is too early to remove jobs.
    fn peak_if_settled(&self, now: Duration) -> Option<u32> {
        let is_settled = now - self.complete_since? >= FALL_WINDOW && now - self.count_since >= FALL_INTERVAL;
        self.needs.iter().map(|(_, need)| *need).max().filter(|_| is_settled)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const RULE: &str = "min=1 max=10 requests=20";

    /// Takes a sample every two seconds, with each load for its number of seconds. Returns the time and the count of each change.
    fn changes(rule: &str, mut count: u32, loads: &[(u64, Option<f64>)]) -> Vec<(u64, u32)> {
        let rule = rule.parse().unwrap();
        let mut history = History::default();
        let mut changes = Vec::new();
        let samples = loads.iter().flat_map(|(seconds, load)| (0..seconds / 2).map(|_| *load));
        for (requests, second) in samples.zip((0..).step_by(2)) {
            let figures = Figures { requests, ..Figures::default() };
            if let Some(decision) = decide(&rule, &mut history, &figures, count, Duration::from_secs(second)) {
                count = decision.count;
                changes.push((second, count));
            }
        }
        changes
    }

    #[test]
    fn a_tenfold_load_gets_its_jobs_at_once_and_loses_them_slowly() {
        let loads = [(10, Some(20.0)), (10, Some(200.0)), (900, Some(0.0))];
        assert_eq!(changes(RULE, 1, &loads), [(12, 10), (320, 5), (382, 2), (444, 1)]);
    }

    #[test]
    fn neither_one_burst_nor_a_load_around_the_target_changes_anything() {
        assert_eq!(changes(RULE, 1, &[(2, Some(500.0)), (600, Some(1.0))]), []);
        assert_eq!(changes(RULE, 2, &[(20, Some(43.0)), (200, Some(18.0))].repeat(5)), []);
    }

    #[test]
    fn a_missing_figure_keeps_the_jobs_but_another_figure_can_add_some() {
        assert_eq!(changes(RULE, 6, &[(3600, None)]), []);
        assert_eq!(changes(RULE, 2, &[(200, Some(0.0)), (2, None), (400, Some(0.0))]), [(502, 1)]);
        assert_eq!(changes("max=9 requests=20 queue=5", 1, &[(4, Some(60.0)), (3600, Some(0.0))]), [(2, 3)]);
    }

    #[test]
    fn new_bounds_apply_at_once_but_a_stopped_app_stays_stopped() {
        assert_eq!(changes("min=3 max=4 cpu=70%", 1, &[(10, None)]), [(0, 3)]);
        assert_eq!(changes("min=3 max=4 cpu=70%", 9, &[(10, None)]), [(0, 4)]);
        assert_eq!(changes(RULE, 0, &[(10, Some(500.0))]), []);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_typed_rule_is_refused_or_stored_without_loss(words in "( +(min|max|requests|cpu|queue|ü)=[0-9]{0,3}%?){0,3}") {
            if let Ok(rule) = format!("{RULE}{words}").parse::<Autoscale>() {
                prop_assert!(1 <= rule.min && rule.min <= rule.max);
                prop_assert_eq!(rule.to_string().parse(), Ok(rule));
            }
        }

        #[test]
        fn any_load_keeps_the_bounds_and_the_pace(
            loads in prop::collection::vec((2..500_u64, prop::option::weighted(0.9, 0.0..300.0)), 1..10),
        ) {
            let (mut time_before, mut before) = (0, 5);
            for (time, count) in changes(RULE, before, &loads) {
                prop_assert!((1..=10).contains(&count) && count >= before / 2);
                prop_assert!(count > before || time - time_before >= FALL_INTERVAL.as_secs());
                (time_before, before) = (time, count);
            }
        }

        #[test]
        fn a_typed_rule_is_refused_or_reads_back_as_it_is_stored(
            text in "(max=[0-9]{1,2} )?((min|requests|cpu|queue)=[0-9]{1,2}%? |.{0,3}){1,3}",
        ) {
            if let Ok(rule) = text.parse::<Autoscale>() {
                prop_assert_eq!(rule.to_string().parse(), Ok(rule));
            }
        }
    }
}
