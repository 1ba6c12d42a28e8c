//! The URL of a store. It is stored in the metadata and shown to users, so it must not have a secret.

use crate::Result;
use object_store::path::Path;
use std::collections::BTreeMap;
use std::path::PathBuf;
use url::Url;

const OPTIONS: [&str; 4] = ["endpoint", "region", "sse", "sse_kms_key"];
const FORMS: &str = "write s3://BUCKET/PREFIX or file:///DIRECTORY";

pub(crate) enum Location {
    Directory(PathBuf),
    S3 { bucket: String, prefix: Path, options: BTreeMap<String, String> },
}

fn parse_url(text: &str) -> Result<Url> {
    let url = Url::parse(text).map_err(|error| format!("the URL is invalid ({error}); {FORMS}"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL must not have credentials; put them into tiering.credentials_file".to_owned());
    }
    if url.fragment().is_some() { Err("the URL has a #; write it as %23".to_owned()) } else { Ok(url) }
}

impl Location {
    pub(crate) fn parse(text: &str) -> Result<Location> {
        let url = parse_url(text)?;
        let options = BTreeMap::from_iter(url.query_pairs().into_owned());
        if let Some(key) = options.keys().find(|key| url.scheme() != "s3" || !OPTIONS.contains(&key.as_str()))
        {
            return Err(format!("the option {key:?} is unknown; s3:// takes {}", OPTIONS.join(", ")));
        }
        if let Some(endpoint) = options.get("endpoint") {
            check_endpoint(endpoint)?;
        }
        match (url.scheme(), url.host_str(), url.port()) {
            ("file", None, _) if text.starts_with("file:///") => {
                url.to_file_path().map(Location::Directory).map_err(|()| FORMS.to_owned())
            }
            ("s3", Some(bucket), None) if is_name(bucket) => {
                let prefix = Path::from_url_path(url.path()).map_err(|error| error.to_string())?;
                Ok(Location::S3 { bucket: bucket.to_owned(), prefix, options })
            }
            _ => Err(format!("{FORMS}; name another server than AWS with ?endpoint=http://HOST:PORT")),
        }
    }
}

/// Whether a bucket or a region can be part of a host name. The library panics on an invalid URL.
pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// An endpoint in its normal form.
pub(crate) fn check_endpoint(text: &str) -> Result<String> {
    let is_valid = |url: &Url| {
        ["http", "https"].contains(&url.scheme()) && url.query().is_none() && url.domain().is_none_or(is_name)
    };
    parse_url(text).ok().filter(is_valid).map(String::from).ok_or_else(|| {
        "the endpoint must be http://HOST:PORT or https://HOST:PORT, without credentials".to_owned()
    })
}

/// Checks a URL, and returns it in the form in which URLs are compared.
pub fn normalize_url(text: &str) -> Result<String> {
    Location::parse(text.trim())?;
    let mut url = parse_url(text)?;
    let path = url.path().trim_end_matches('/').to_owned();
    url.set_path(&path);
    Ok(url.into())
}

#[cfg(test)]
mod tests {
    use super::normalize_url;

    #[test]
    fn urls_are_normalized_and_secrets_are_refused_without_being_repeated() {
        assert_eq!(normalize_url("s3://logs/a/?region=eu-west-1").unwrap(), "s3://logs/a?region=eu-west-1");
        assert_eq!(normalize_url("file:///mnt/old logs/").unwrap(), "file:///mnt/old%20logs");
        for url in [
            "/mnt",
            "file://mnt/a",
            "file:a",
            "file:///a#b",
            "file:///a?region=x",
            "gs://b",
            "s3://",
            "s3://host:9000/b",
            "s3://b/a//c",
            "s3://id:hunter2@b",
            "s3://b?key=hunter2",
            "s3://b?endpoint=host:1",
            "s3://b?endpoint=http://id:hunter2@host",
        ] {
            assert!(!normalize_url(url).unwrap_err().contains("hunter2"), "{url}");
        }
    }
}
