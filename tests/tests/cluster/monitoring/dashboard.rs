//! Runs the shipped dashboard's queries as Grafana does.

use std::ops::RangeInclusive;

use serde_json::Value;

use super::prometheus::{Prometheus, Series};
use super::read;

pub(super) struct Dashboard<'a> {
    prometheus: &'a Prometheus,
    panels: Vec<Value>,
    /// Each variable with its `$`, and its value.
    variables: Vec<(String, String)>,
}

impl<'a> Dashboard<'a> {
    /// Selects the `chosen` values. Other variables have their default: all values if possible, or else the first.
    pub(super) async fn open(prometheus: &'a Prometheus, chosen: &[(&str, &str)]) -> Dashboard<'a> {
        let json: Value = serde_json::from_str(&read("deploy/grafana/headwater.json")).unwrap();
        let panels = json["panels"].as_array().unwrap().clone();
        let mut dashboard =
            Dashboard { prometheus, panels, variables: vec![("$__rate_interval".into(), "15s".into())] };
        for variable in json["templating"]["list"].as_array().unwrap() {
            let Some(query) = variable["query"]["query"].as_str() else { continue };
            let query = dashboard.expand(query);
            let (selector, label) = query["label_values(".len()..query.len() - 1].rsplit_once(", ").unwrap();
            let options = prometheus.label_values(selector, label).await;
            let name = variable["name"].as_str().unwrap();
            let value = match chosen.iter().find(|(chosen, _)| *chosen == name) {
                Some((_, value)) => options.iter().find(|option| option == value).expect(value).clone(),
                None if variable["includeAll"] == true => {
                    variable["allValue"].as_str().map_or_else(|| options.join("|"), String::from)
                }
                None => options.first().cloned().unwrap_or_default(),
            };
            // In front, so that `$cluster_id` is replaced before `$cluster`.
            dashboard.variables.insert(0, (format!("${name}"), value));
        }
        dashboard
    }

    fn expand(&self, query: &str) -> String {
        self.variables.iter().fold(query.into(), |query, (name, value)| query.replace(name, value))
    }

    fn queries(&self, panel: &Value) -> Vec<String> {
        let targets = panel["targets"].as_array().unwrap();
        targets.iter().map(|target| self.expand(target["expr"].as_str().unwrap())).collect()
    }

    /// What the first panel with this title shows now.
    pub(super) async fn shows(&self, title: &str) -> Vec<f64> {
        let panel = self.panels.iter().find(|panel| panel["title"] == title).expect(title);
        numbers(self.prometheus.now(&self.queries(panel)[0]).await)
    }

    /// Asserts that every query has had data, and only plausible values.
    pub(super) async fn assert_plausible(&self) {
        let mut faults = Vec::new();
        for panel in &self.panels {
            let title = panel["title"].as_str().unwrap();
            let range = plausible(title, panel["fieldConfig"]["defaults"]["unit"].as_str().unwrap());
            for query in self.queries(panel) {
                let values = numbers(self.prometheus.so_far(&query).await);
                if let Some(value) = values.iter().find(|value| !range.contains(value)) {
                    faults.push(format!("{title} shows {value}: {query}"));
                } else if values.is_empty() {
                    faults.push(format!("{title} has no data: {query}"));
                }
            }
        }
        assert!(faults.is_empty(), "{faults:#?}");
    }
}

/// The values that Grafana draws. It leaves a gap for NaN, which is the quantile of an idle histogram.
fn numbers(series: Vec<Series>) -> Vec<f64> {
    series.into_iter().flat_map(|series| series.values).filter(|value| !value.is_nan()).collect()
}

/// What a panel can show for three nodes that store a few small entries per second.
fn plausible(title: &str, unit: &str) -> RangeInclusive<f64> {
    match (title, unit) {
        ("RW", _) => 0.0..=1.0,
        ("ROs attached", _) => 0.0..=2.0,
        ("Epoch", _) => 1.0..=1e8,
        ("Memory", _) => 0.0..=1e14,
        (_, "percentunit") => 0.0..=1.0,
        (_, "s") => 0.0..=600.0,
        (_, "bytes" | "Bps") => 0.0..=1e7,
        (_, "short" | "reqps") => 0.0..=1e4,
        _ => panic!("{title} has the unknown unit {unit}"),
    }
}
