//! The maximum staleness that a client requests for its reads, over gRPC and HTTP.

use http::HeaderMap;
use std::time::Duration;

/// The name of the header, or of the metadata.
pub const HEADER: &str = "quorate-max-staleness-ms";

/// The maximum staleness that the headers request. 0 requests none.
///
/// # Errors
/// A description of the invalid header.
pub fn requested(headers: &HeaderMap) -> Result<Option<Duration>, String> {
    let Some(value) = headers.get(HEADER) else { return Ok(None) };
    match value.to_str().ok().and_then(|text| text.parse().ok()) {
        Some(ms) => Ok(Some(Duration::from_millis(ms)).filter(|max| !max.is_zero())),
        None => Err(format!("{HEADER}: {value:?} must be a number of milliseconds")),
    }
}

#[cfg(test)]
mod tests {
    use super::{HEADER, requested};
    use http::HeaderMap;
    use std::time::Duration;

    #[test]
    fn headers_request_a_number_of_milliseconds() {
        let requested = |value: &str| {
            requested(&HeaderMap::from_iter([(HEADER.parse().unwrap(), value.parse().unwrap())]))
        };
        assert_eq!(requested("10000"), Ok(Some(Duration::from_secs(10))));
        assert_eq!(requested("0"), Ok(None));
        for bad in ["", "-1", "10s", "1.5"] {
            assert!(requested(bad).unwrap_err().contains("milliseconds"), "{bad}");
        }
        assert_eq!(super::requested(&HeaderMap::new()), Ok(None));
    }
}
