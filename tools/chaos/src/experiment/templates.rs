//! Experiments for failures that are often forgotten.

/// The name and the text of each one.
pub const TEMPLATES: [(&str, &str); 9] = [
    ("slow-dependency", include_str!("../../templates/slow-dependency.yaml")),
    ("bad-instance", include_str!("../../templates/bad-instance.yaml")),
    ("malformed-message", include_str!("../../templates/malformed-message.yaml")),
    ("herd-after-recovery", include_str!("../../templates/herd-after-recovery.yaml")),
    ("exhausted-descriptors", include_str!("../../templates/exhausted-descriptors.yaml")),
    ("exhausted-pool", include_str!("../../templates/exhausted-pool.yaml")),
    ("lost-zone", include_str!("../../templates/lost-zone.yaml")),
    ("full-disk", include_str!("../../templates/full-disk.yaml")),
    ("clock-skew", include_str!("../../templates/clock-skew.yaml")),
];

#[cfg(test)]
mod tests {
    use super::TEMPLATES;
    use crate::experiment::declaration::Experiment;

    #[test]
    fn every_template_is_valid() {
        for (name, text) in TEMPLATES {
            // Required settings come from the environment.
            let experiment = Experiment::parse(text, |_| Some("1".to_owned()));
            let experiment = experiment.unwrap_or_else(|error| panic!("{name}: {error}"));
            assert!(!experiment.title.is_empty() && !experiment.method.is_empty());
        }
    }
}
