//! Finds out whether faults were injected at all.
//!
//! **Problem.** An experiment passes easily if its fault reaches nobody. **Idea.** An action that
//! fails injects no fault. And `quorate chaos` counts what each toxic has done, so the experiment
//! queries it for every toxic that its method has created.

use super::declaration::{Activity, HttpRequest, Provider};
use super::provider;
use serde_json::Value;

/// Why an action with this output did nothing, if that is so.
pub(crate) fn failure(activity: &Activity, output: &Value) -> Option<String> {
    let status = output["status"].as_i64().unwrap_or(0);
    match activity.provider.as_ref().filter(|_| activity.kind == "action")? {
        Provider::Http { .. } if status >= 400 => {
            Some(format!("HTTP status {status}: {}", output["body"]))
        }
        Provider::Process { .. } if status != 0 => {
            let text = |name| output[name].as_str().map(str::trim).filter(|text| !text.is_empty());
            let text = text("stderr").or(text("stdout")).map(|text| format!(": {text}"));
            Some(format!("exit code {status}{}", text.unwrap_or_default()))
        }
        _ => None,
    }
}

/// The toxics that the method created, and that acted on no connection. Those of other servers are
/// not known.
pub(crate) async fn idle_faults(method: &[Activity]) -> Vec<String> {
    let mut idle = Vec::new();
    for (base, proxy) in method.iter().filter_map(created_toxic) {
        let request = HttpRequest {
            url: format!("{base}/effects"),
            timeout: Some(5.into()),
            ..HttpRequest::default()
        };
        let Ok(response) = provider::run(&Provider::Http(request)).await else { continue };
        let toxics = response["body"][&proxy].as_object().into_iter().flatten();
        let without_effect =
            toxics.filter(|(_, effects)| effects["connections"].as_u64() == Some(0));
        idle.extend(
            without_effect
                .map(|(toxic, _)| format!("the toxic {toxic} of {proxy} reached no connection")),
        );
    }
    idle.sort();
    idle.dedup();
    idle
}

/// The server and the proxy, if the activity creates a toxic: `http://HOST/proxies/PROXY/toxics`.
fn created_toxic(activity: &Activity) -> Option<(String, String)> {
    let Some(Provider::Http(HttpRequest { url, method, .. })) = &activity.provider else {
        return None;
    };
    let (base, rest) = url.split_once("/proxies/")?;
    let proxy = rest.trim_end_matches('/').strip_suffix("/toxics")?;
    (method.as_ref()?.eq_ignore_ascii_case("post")).then(|| (base.to_owned(), proxy.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::created_toxic;
    use crate::experiment::declaration::Activity;
    use serde_json::json;

    #[test]
    fn requests_that_create_toxics_are_recognized() {
        let check = |method, url, expect: Option<(&str, &str)>| {
            let activity = json!({ "name": "a", "provider": { "type": "http", "method": method, "url": url } });
            let activity: Activity = serde_json::from_value(activity).expect("valid");
            let expect = expect.map(|(base, proxy)| (base.to_owned(), proxy.to_owned()));
            assert_eq!(created_toxic(&activity), expect, "{method} {url}");
        };
        check("POST", "http://a:1/proxies/db/toxics", Some(("http://a:1", "db")));
        check("POST", "http://a:1/proxies/db/toxics/x", None);
        check("GET", "http://a:1/proxies/db/toxics", None);
        check("POST", "http://a:1/proxies", None);
    }
}
