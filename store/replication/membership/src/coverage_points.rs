//! Rare situations that a long simulation run must reach.

quorate_types::coverage_points! {
    CONFIGURATION_CHANGED, "members: a leader changed the configuration of its group";
    LEARNER_PROMOTED, "members: a learner was promoted";
    LEARNER_REMOVED, "members: a learner was removed";
}
