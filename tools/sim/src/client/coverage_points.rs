//! Rare situations that only a client can detect.

quorate_types::coverage_points! {
    DOUBT_SETTLED, "sim: a write with an unknown result got a response when it was repeated";
    REPEATED_ELSEWHERE, "sim: a write with an unknown result was repeated at another node, which responded";
    SESSION_LOST, "sim: a client's session had expired, and the client opened a new one";
    SESSION_LOST_IN_DOUBT, "sim: a client's session expired while the result of its write was unknown";
}
