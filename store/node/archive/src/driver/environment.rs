//! The settings for S3 that AWS's own tools use: variables, and the files in `~/.aws`.
//!
//! A variable takes precedence over the credentials file, and that over the config file.
//!
//! **Source:** "AWS SDKs and Tools Reference Guide", shared config and credentials files. A profile
//! must contain its keys: this module assumes no role, and starts no program.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// What the environment of this process says about S3. It has secrets, so it has no `Debug`.
pub struct Environment {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// A file with further certificate authorities, in PEM format.
    pub ca_bundle: Option<PathBuf>,
    /// `None` leaves them to the role of the instance or pod. An error says why the profile in
    /// `AWS_PROFILE` has none.
    pub credentials: Result<Option<Credentials>, String>,
    /// False for a server that refuses uploads with a checksum.
    pub sends_checksums: bool,
}

pub struct Credentials {
    pub access_key_id: String,
    pub secret_access_key: String,
    /// Only temporary credentials have one.
    pub session_token: Option<String>,
}

/// Returns the value of a setting, or the content of a file, by its name.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Environment {
    /// Reads the variables and the files. A file that cannot be read counts as empty.
    #[must_use]
    pub fn of_process() -> Environment {
        Environment::read(&|name| std::env::var(name).ok(), &|path| {
            std::fs::read_to_string(path).ok()
        })
    }

    fn read(variables: Lookup<'_>, files: Lookup<'_>) -> Environment {
        let variable = |name: &str| variables(name).filter(|value| !value.is_empty());
        let file = |variable_name: &str, default: &str| {
            let path = variable(variable_name).unwrap_or_else(|| format!("~/.aws/{default}"));
            let text = match (path.strip_prefix("~/"), variable("HOME")) {
                (Some(rest), Some(home)) => files(&format!("{home}/{rest}")),
                _ => files(&path),
            };
            text.unwrap_or_default()
        };

        let chosen = variable("AWS_PROFILE");
        let name = chosen.as_deref().unwrap_or("default");
        let config = file("AWS_CONFIG_FILE", "config");
        let mut profile = section(&config, &["profile", name]);
        if name == "default" {
            profile.extend(section(&config, &[name]));
        }
        profile.extend(section(&file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), &[name]));

        let setting = |names: &[&str], key: &str| {
            names.iter().find_map(|name| variable(name)).or_else(|| profile.get(key).cloned())
        };
        // The keys of a profile with a role only serve to assume that role.
        let of_profile = Credentials::read(&|key| profile.get(key).cloned())
            .filter(|_| !profile.contains_key("role_arn"));
        let credentials = match Credentials::read(&|key| variable(&key.to_uppercase())) {
            Some(of_variables) => Ok(Some(of_variables)),
            None if chosen.is_some() => of_profile.map(Some).ok_or_else(|| without_keys(name)),
            None if variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() => Ok(None),
            None => Ok(of_profile),
        };

        let checksums =
            setting(&["AWS_REQUEST_CHECKSUM_CALCULATION"], "request_checksum_calculation");
        Environment {
            endpoint: setting(
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
                "endpoint_url",
            ),
            region: setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region"),
            ca_bundle: setting(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from),
            credentials,
            sends_checksums: checksums
                .is_none_or(|when| !when.eq_ignore_ascii_case("when_required")),
        }
    }
}

impl Credentials {
    /// All parts come from one place, so a token never accompanies the key of another one.
    fn read(setting: Lookup<'_>) -> Option<Credentials> {
        Some(Credentials {
            access_key_id: setting("aws_access_key_id")?,
            secret_access_key: setting("aws_secret_access_key")?,
            session_token: setting("aws_session_token"),
        })
    }
}

fn without_keys(profile: &str) -> String {
    format!(
        "the profile {profile} in AWS_PROFILE does not exist, or has no access key of its own. For a \
         role or SSO, set the variables that `aws configure export-credentials --format env` prints"
    )
}

/// The settings of an INI file in the section whose title has these words.
fn section(text: &str, title: &[&str]) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    let mut is_inside = false;
    // A setting without a value begins a group, whose members are indented further.
    let mut group_indent = None;

    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = name.split_whitespace().eq(title.iter().copied());
            group_indent = None;
        }

        let is_skipped = !is_inside
            || line.starts_with(['#', ';'])
            || group_indent.is_some_and(|of_group| indent > of_group);
        let Some((key, value)) = line.split_once('=').filter(|_| !is_skipped) else { continue };
        group_indent = value.is_empty().then_some(indent);
        if !value.is_empty() {
            settings.insert(key.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::Environment;

    const CONFIG: &str = "
[default]
region = eu-west-1
s3 =
    region = nested
[profile  minio]
endpoint_url=https://minio
ca_bundle = /ca.pem
aws_access_key_id = replaced
[profile admin]
role_arn = arn:aws:iam::1:role/admin
";
    const CREDENTIALS: &str = "
[default]
aws_access_key_id = usual
# aws_session_token = old
aws_secret_access_key = a=b
[minio] ; a comment
  AWS_ACCESS_KEY_ID = minio\r
  aws_secret_access_key = c
  aws_session_token = token
[admin]
aws_access_key_id = source
aws_secret_access_key = d
";

    /// The settings that are present, separated by spaces.
    fn read(variables: &str) -> String {
        let variable = |name: &str| {
            let mut all = variables.split(' ').chain(["HOME=/home"]);
            all.find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let file = |path: &str| match path {
            "/home/.aws/config" => Some(CONFIG.to_owned()),
            "/home/.aws/credentials" | "/elsewhere" => Some(CREDENTIALS.to_owned()),
            _ => None,
        };
        let found = Environment::read(&variable, &file);

        let mut words = vec![found.endpoint, found.region];
        words.push(found.ca_bundle.map(|path| path.display().to_string()));
        match found.credentials {
            Ok(Some(keys)) => words.extend([
                Some(keys.access_key_id),
                Some(keys.secret_access_key),
                keys.session_token,
            ]),
            Ok(None) => {}
            Err(_) => words.push(Some("error".to_owned())),
        }
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn variables_precede_the_files_of_a_profile() {
        for (variables, expect) in [
            ("", "eu-west-1 usual a=b"),
            ("HOME=/nowhere", ""),
            ("HOME=/nowhere AWS_SHARED_CREDENTIALS_FILE=/elsewhere", "usual a=b"),
            ("AWS_PROFILE=minio", "https://minio /ca.pem minio c token"),
            ("AWS_PROFILE=minio AWS_CA_BUNDLE=/b AWS_REGION=r", "https://minio r /b minio c token"),
            (
                "AWS_PROFILE=minio AWS_ACCESS_KEY_ID=k AWS_SECRET_ACCESS_KEY=s",
                "https://minio /ca.pem k s",
            ),
            ("AWS_WEB_IDENTITY_TOKEN_FILE=/token", "eu-west-1"),
            ("AWS_PROFILE=admin", "error"),
            ("AWS_PROFILE=typo", "error"),
        ] {
            assert_eq!(read(variables), expect, "{variables}");
        }
    }
}
