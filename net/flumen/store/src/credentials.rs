//! The choice of S3 credentials, without I/O. The library asks the instance metadata service when it has no
//! others, so no client is built before a source is chosen here.

use crate::Result;
use flumen_config::StoreCredentials;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// An access key.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
}

#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum Source {
    Key(Key),
    File { path: PathBuf, profile: String },
    WebIdentity { token_file: String, role: String },
    Instance,
    Task { path: String },
    Pod { url: String, token_file: String },
}

/// The key among variables or settings with upper-case names.
fn key_in(value: impl Fn(&str) -> Option<String>) -> Result<Option<Key>> {
    match ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(value) {
        all if all.iter().flatten().any(|text| text.contains(char::is_control)) => {
            Err("the access key has a control character; remove it".to_owned())
        }
        [Some(id), Some(secret), token] => Ok(Some(Key { id, secret, token })),
        [None, None, _] => Ok(None),
        _ => Err("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set; set both".to_owned()),
    }
}

pub(crate) fn choose(
    setting: StoreCredentials,
    file: Option<&Path>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Source> {
    let both = |one, other| variable(one).zip(variable(other));
    let from_file = |path: PathBuf| Source::File {
        path,
        profile: variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned()),
    };
    match (setting, file) {
        (StoreCredentials::Instance, _) => Ok(Source::Instance),
        (StoreCredentials::Container, _) => variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| Source::Task { path })
            .or_else(|| {
                both("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
                    .map(|(url, token_file)| Source::Pod { url, token_file })
            })
            .ok_or_else(|| {
                "tiering.credentials is container, but the AWS_CONTAINER_* variables are not set; give the \
                 container a role"
                    .to_owned()
            }),
        (StoreCredentials::Auto, Some(file)) => Ok(from_file(file.to_owned())),
        (StoreCredentials::Auto, None) => key_in(&variable)?
            .map(Source::Key)
            .or_else(|| variable("AWS_SHARED_CREDENTIALS_FILE").map(|path| from_file(path.into())))
            .or_else(|| {
                both("AWS_PROFILE", "HOME")
                    .map(|(_, home)| from_file(Path::new(&home).join(".aws/credentials")))
            })
            .or_else(|| {
                both("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN")
                    .map(|(token_file, role)| Source::WebIdentity { token_file, role })
            })
            .ok_or_else(|| {
                "the node has no S3 credentials; set tiering.credentials_file, or AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY, or tiering.credentials to instance or container"
                    .to_owned()
            }),
    }
}

/// Reads a profile of an AWS credentials file, or a file of variables.
pub(crate) fn parse_file(bytes: &[u8], profile: &str) -> Result<Key> {
    let text = flumen_model::text::decode(bytes).map_err(|invalid| invalid.to_string())?;
    let mut is_selected = true;
    let mut values = BTreeMap::new();
    for line in text.split(['\r', '\n']).map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            is_selected = section.trim().trim_start_matches("profile ") == profile;
        } else if let Some((name, value)) =
            line.trim_start_matches("export ").split_once('=').filter(|_| is_selected)
        {
            let value = value.split(" #").next().unwrap_or(value).trim().trim_matches(['"', '\'']);
            values.insert(name.trim().to_ascii_uppercase(), value.to_owned());
        }
    }
    key_in(|name| values.get(name).filter(|value| !value.is_empty()).cloned())?
        .ok_or_else(|| format!("its profile {profile} needs aws_access_key_id and aws_secret_access_key"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use StoreCredentials::{Auto, Container, Instance};

    const VARIABLES: [&str; 10] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SHARED_CREDENTIALS_FILE",
        "AWS_PROFILE",
        "HOME",
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_ROLE_ARN",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ];

    fn only(mask: u32) -> impl Fn(&str) -> Option<String> {
        move |name| {
            VARIABLES
                .iter()
                .position(|one| *one == name)
                .filter(|at| (mask >> at) & 1 == 1)
                .map(|at| at.to_string())
        }
    }

    #[test]
    fn no_combination_of_variables_selects_a_metadata_service() {
        for mask in 0..1 << VARIABLES.len() {
            assert!(matches!(
                choose(Auto, None, only(mask)),
                Err(_) | Ok(Source::Key(_) | Source::File { .. } | Source::WebIdentity { .. })
            ));
            assert!(matches!(
                choose(Container, None, only(mask)),
                Err(_) | Ok(Source::Task { .. } | Source::Pod { .. })
            ));
        }
        assert_eq!(choose(Instance, None, only(0)), Ok(Source::Instance));
    }

    #[test]
    fn the_sources_have_their_documented_order() {
        let file = |path: &str| Ok(Source::File { path: path.into(), profile: "3".into() });
        assert_eq!(choose(Auto, Some(Path::new("own")), only(!0)), file("own"));
        assert!(matches!(choose(Auto, None, only(!0)), Ok(Source::Key(_))));
        assert!(choose(Auto, None, only(!0 << 1)).unwrap_err().contains("set both"));
        assert_eq!(choose(Auto, None, only(!0 << 2)), file("2"));
        assert_eq!(choose(Auto, None, only(!0 << 3)), file("4/.aws/credentials"));
        assert!(matches!(choose(Auto, None, only(!0 << 4)), Ok(Source::WebIdentity { .. })));
        assert!(choose(Auto, None, only(!0 << 6)).unwrap_err().contains("no S3 credentials"));
    }

    #[test]
    fn key_files_work_as_people_save_them() {
        for text in [
            "\u{feff}[default]\r\n\
             aws_access_key_id = a # new\r\n\
             aws_secret_access_key=b=\r\n\
             [other]\r\n\
             aws_session_token=c",
            "export AWS_ACCESS_KEY_ID='a'\n#AWS_ACCESS_KEY_ID=old\nAWS_SECRET_ACCESS_KEY=\"b=\"\nAWS_SESSION_TOKEN=\n",
        ] {
            assert_eq!(
                parse_file(text.as_bytes(), "default"),
                Ok(Key { id: "a".into(), secret: "b=".into(), token: None })
            );
        }
        assert!(parse_file(b"[other]\naws_access_key_id=a\naws_secret_access_key=b", "default").is_err());
    }
}
