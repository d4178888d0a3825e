//! `quorate saga service`: what `service://NAME` stands for in definitions.

use super::api::{Sagas, escaped};
use http::Method;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::{print_columns, print_json};
use serde_json::{Value, json};
use std::time::Duration;

const PATH: &str = "/v1/sagas/services";

#[derive(clap::Subcommand, Debug)]
pub(super) enum Command {
    /// Set the URL that service://NAME stands for, for the whole cluster
    ///
    /// Running sagas use it within a second. With access control, this also allows sagas to call
    /// its host.
    #[command(after_help = "Examples:
  quorate saga service apply payment https://payments:8443
  quorate saga service apply events kafka://broker-1:9092,broker-2:9092")]
    Apply {
        /// The name in definitions
        name: String,
        /// The URL of an HTTP service, of Kafka or of Redis
        url: String,
    },
    /// List the services
    #[command(after_help = "Example:\n  quorate saga service list")]
    List,
    /// Delete a service; its sagas wait until it is set again
    #[command(after_help = "Example:\n  quorate saga service delete payment")]
    Delete {
        /// The name in definitions
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

impl Command {
    pub(super) async fn run(&self, api: &Sagas, is_json: bool) -> Result<(), Failure> {
        let change = async |method, name: &str, body: String| {
            api.send::<Value>(method, &format!("{PATH}/{}", escaped(name)), &body, Duration::ZERO)
                .await
        };
        let response = match self {
            Command::Apply { name, url } => {
                change(Method::PUT, name, json!({ "url": url }).to_string()).await?
            }
            Command::List => api.get(PATH).await?,
            Command::Delete { name, confirmation } => {
                confirmation
                    .ask(&format!("This deletes the service {name}. Sagas that call it wait."))?;
                change(Method::DELETE, name, String::new()).await?
            }
        };

        match self {
            _ if is_json => print_json(&response)?,
            Command::Apply { name, url } => println!("service://{name} is {url}"),
            Command::List => print_list(&response),
            Command::Delete { name, .. } => println!("service://{name} has no URL now"),
        }
        Ok(())
    }
}

fn print_list(list: &Value) {
    let mut rows = vec![["NAME", "URL", "REMARK"].map(str::to_owned)];
    for service in list["services"].as_array().into_iter().flatten() {
        let text = |field: &str| service[field].as_str().unwrap_or_default().to_owned();
        let remark =
            if service["restored"] == true { "from another cluster: set it again" } else { "" };
        rows.push([text("name"), text("url"), remark.to_owned()]);
    }
    print_columns(&rows);
}
