//! The clients of `object_store`, by URL.

use crate::credentials::{self, Key, Source};
use crate::location::{Location, check_endpoint, is_name};
use crate::{Result, directory};
use bytes::{Bytes, BytesMut};
use flumen_config::{Config, StoreCredentials};
use flumen_engine::tiered::DOCUMENT_BYTES_MAX;
use flumen_engine::tiering::{LIST_NAMES_MAX, Progress, StoreError};
use flumen_tuning::Root;
use flumen_tuning::service::ExpectedMounts;
use futures_lite::{StreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientOptions, GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt, RetryConfig};
use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The credentials are read again after this time.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(600);
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;
/// No server can listen here. It replaces the library's default unless instance credentials are configured.
const NO_METADATA_SERVICE: &str = "http://127.0.0.1:0";
/// The library's errors that name no remedy. They have no type of their own, and only the wording of a
/// message depends on them.
const ADVICE: [(&str, &str); 3] = [
    (
        "Read-only file system",
        "; under systemd, restart the node if the folder was missing at its start. Otherwise list the folder in \
         tiering.folders, run `sudo flumen service install`, and restart the node",
    ),
    ("No CA certificates", "; install the package ca-certificates, or set SSL_CERT_FILE"),
    (
        "CaUsedAsEndEntity",
        "; the store presents a CA's certificate as its own, so give it one with basicConstraints=CA:FALSE",
    ),
];

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// The innermost cause of an error. The outer ones repeat the URL.
fn cause(error: impl std::error::Error) -> String {
    let text = std::iter::successors(error.source(), |error| error.source())
        .last()
        .map_or_else(|| error.to_string(), ToString::to_string);
    // The rest of an error document can repeat the request's session token.
    let field = |name| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let advice = ADVICE.iter().find(|(symptom, _)| text.contains(symptom)).map_or("", |(_, advice)| advice);
    field("Code")
        .map_or_else(|| text.clone(), |code| format!("{code}: {}", field("Message").unwrap_or_default()))
        .replace(char::is_control, " ")
        + advice
}

struct OpenBucket {
    bucket: Bucket,
    source: Option<Source>,
    checked: Instant,
}

pub(crate) struct Buckets {
    setting: StoreCredentials,
    file: Option<PathBuf>,
    open: Mutex<BTreeMap<String, OpenBucket>>,
}

impl Buckets {
    pub(crate) fn new(config: &Config) -> Buckets {
        Buckets {
            setting: config.tiering_credentials,
            file: config.tiering_credentials_file.clone(),
            open: Mutex::default(),
        }
    }

    pub(crate) fn open(&self, url: &str) -> Result<Bucket> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, one| one.checked.elapsed() < IDLE_MAX);
        if let Some(one) = open.get(url).filter(|one| one.checked.elapsed() < RELOAD_INTERVAL) {
            return Ok(one.bucket.clone());
        }
        let location = Location::parse(url)?;
        if let Location::Directory(root) = &location {
            require_mount(&Root::system(), root)?;
        }
        let source = matches!(location, Location::S3 { .. }).then(|| self.source()).transpose()?;
        let bucket = match (open.remove(url).filter(|old| old.source == source), location) {
            (Some(old), _) => old.bucket,
            (None, Location::Directory(root)) => {
                let store = LocalFileSystem::new_with_prefix(&root)
                    .map_err(|error| format!("{}; create or mount the directory", cause(error)))?;
                Bucket {
                    store: Arc::new(store.with_fsync(true)),
                    without_bulk_delete: None,
                    prefix: Path::default(),
                    root: Some(root),
                }
            }
            (None, Location::S3 { bucket, prefix, options }) => {
                let builder = with_credentials(s3(&bucket, &options, source.as_ref())?, source.clone())?;
                let without_bulk_delete =
                    Some(builder.clone().with_disable_bulk_delete(true).build().map_err(cause)?);
                Bucket {
                    store: Arc::new(builder.build().map_err(cause)?),
                    without_bulk_delete,
                    prefix,
                    root: None,
                }
            }
        };
        open.insert(url.to_owned(), OpenBucket { bucket: bucket.clone(), source, checked: Instant::now() });
        Ok(bucket)
    }

    /// The credentials, with a file replaced by its key.
    fn source(&self) -> Result<Source> {
        let source = credentials::choose(self.setting, self.file.as_deref(), variable)?;
        let mut bytes = Vec::new();
        let Source::File { path, profile } = source else { return Ok(source) };
        let read = std::fs::File::open(&path)
            .and_then(|file| file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(cause);
        let key = read.and_then(|_| credentials::parse_file(&bytes, &profile));
        key.map(Source::Key)
            .map_err(|why| format!("failed to read the credentials in {}: {why}", path.display()))
    }
}

/// Refuses to start a store on the system disk in place of a drive that is not mounted. One that already has
/// objects there stays usable.
fn require_mount(root: &Root, folder: &std::path::Path) -> Result<()> {
    match ExpectedMounts::read(root).missing(folder) {
        Some(point) if !has_entries(&root.path(folder)) => Err(format!(
            "the folder belongs on the drive at {}, which is not mounted; mount it",
            point.display()
        )),
        _ => Ok(()),
    }
}

fn has_entries(folder: &std::path::Path) -> bool {
    std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}

fn s3(bucket: &str, options: &BTreeMap<String, String>, source: Option<&Source>) -> Result<AmazonS3Builder> {
    #[expect(deprecated, reason = "all TLS here uses ring")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let option = |name, variables: &[&str]| {
        options.get(name).cloned().or_else(|| variables.iter().find_map(|name| variable(name)))
    };
    let endpoint = option("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
        .map(|text| check_endpoint(&text))
        .transpose()?;
    let region = option("region", &["AWS_REGION", "AWS_DEFAULT_REGION"]);
    if region.as_ref().is_some_and(|region| !is_name(region)) {
        return Err("the region is invalid; write it as in eu-west-1".to_owned());
    }
    let is_plain = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http:"));
    // The same client fetches other kinds of credentials, possibly over TLS.
    let needs_no_tls = is_plain && matches!(source, Some(Source::Key(_)));
    // The engine has the timeouts, and repeats what still fails.
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_checksum_algorithm(Checksum::SHA256)
        .with_client_options(
            ClientOptions::new()
                .with_allow_http(is_plain)
                .with_no_system_certificates(needs_no_tls)
                .with_timeout_disabled(),
        )
        .with_retry(RetryConfig { max_retries: 2, ..RetryConfig::default() });
    let sse = option("sse", &[]).or_else(|| options.get("sse_kms_key").map(|_| "aws:kms".to_owned()));
    let settings = [
        ("aws_endpoint", endpoint),
        ("aws_region", region),
        ("aws_server_side_encryption", sse),
        ("aws_sse_kms_key_id", option("sse_kms_key", &[])),
        ("aws_endpoint_url_sts", variable("AWS_ENDPOINT_URL_STS")),
        ("aws_role_session_name", variable("AWS_ROLE_SESSION_NAME")),
    ];
    for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        builder = builder.with_config(key.parse().map_err(cause)?, value);
    }
    Ok(builder)
}

fn with_credentials(builder: AmazonS3Builder, source: Option<Source>) -> Result<AmazonS3Builder> {
    let metadata = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT")
        .or((source != Some(Source::Instance)).then(|| NO_METADATA_SERVICE.to_owned()));
    let builder = metadata.into_iter().fold(builder, AmazonS3Builder::with_metadata_endpoint);
    Ok(match source {
        Some(Source::Key(Key { id, secret, token })) => token
            .into_iter()
            .fold(builder.with_access_key_id(id).with_secret_access_key(secret), AmazonS3Builder::with_token),
        Some(Source::WebIdentity { token_file, role }) => {
            builder.with_config(S3Key::WebIdentityTokenFile, token_file).with_config(S3Key::RoleArn, role)
        }
        Some(Source::Task { path }) => builder.with_config(S3Key::ContainerCredentialsRelativeUri, path),
        Some(Source::Pod { url, token_file }) => builder
            .with_config(S3Key::ContainerCredentialsFullUri, url)
            .with_config(S3Key::ContainerAuthorizationTokenFile, token_file),
        Some(Source::Instance) => builder,
        Some(Source::File { .. }) | None => return Err("the credentials were not read".to_owned()),
    })
}

/// An open store.
#[derive(Clone)]
pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// For an S3 server that lacks DeleteObjects.
    without_bulk_delete: Option<AmazonS3>,
    prefix: Path,
    /// Set for a directory.
    root: Option<PathBuf>,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(cause)?.map_err(cause)
}

impl Bucket {
    fn path(&self, key: &str) -> Path {
        self.prefix.parts().chain(Path::from(key).parts()).collect()
    }

    pub(crate) async fn put(self, key: String, parts: Vec<Bytes>) -> Result<()> {
        if let Some(root) = self.root.clone() {
            // The library would create a missing folder, on the disk that has the mount point of its share.
            let found = blocking(move || std::fs::metadata(root)).await;
            found.map_err(|cause| format!("{cause}; create or mount the directory"))?;
        }
        self.store.put(&self.path(&key), parts.into_iter().collect()).await.map_err(cause)?;
        let Some(root) = self.root else { return Ok(()) };
        blocking(move || directory::close_to_others(&root, &key)).await
    }

    pub(crate) async fn get(
        self,
        key: String,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> Result<Bytes, StoreError> {
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        let found = self.store.get_opts(&self.path(&key), options).await.map_err(|error| match error {
            object_store::Error::NotFound { .. } => StoreError::NotFound(cause(error)),
            _ => StoreError::Other(cause(error)),
        })?;
        let size = found.range.end.saturating_sub(found.range.start);
        let too_large = || Err(StoreError::Other("the response is too large".to_owned()));
        if size > DOCUMENT_BYTES_MAX.into() {
            return too_large();
        }
        let GetResultPayload::Stream(mut pieces) = found.payload else {
            return Ok(found.bytes().await.map_err(cause)?);
        };
        let mut bytes = BytesMut::with_capacity(size as usize);
        while let Some(piece) = pieces.try_next().await.map_err(cause)? {
            if bytes.len() + piece.len() > size as usize {
                return too_large();
            }
            bytes.extend_from_slice(&piece);
            progress.advance();
        }
        Ok(bytes.freeze())
    }

    pub(crate) async fn size(self, key: String) -> Result<Option<u64>> {
        match self.store.head(&self.path(&key)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => found.map(|found| Some(found.size)).map_err(cause),
        }
    }

    pub(crate) async fn list(self, folder: String, after: String) -> Result<Vec<(String, u64)>> {
        if let Some(root) = self.root {
            return blocking(move || directory::list(&root.join(folder), &after)).await;
        }
        let objects = match after.is_empty() {
            true => self.store.list(Some(&self.path(&folder))),
            false => self
                .store
                .list_with_offset(Some(&self.path(&folder)), &self.path(&format!("{folder}/{after}"))),
        };
        let names = objects.take(LIST_NAMES_MAX).map(|object| {
            object.map(|object| (object.location.filename().unwrap_or_default().to_owned(), object.size))
        });
        let names: Vec<_> = names.try_collect().await.map_err(cause)?;
        Ok(names.into_iter().filter(|(name, _)| *name > after).collect())
    }

    pub(crate) async fn folders(self, folder: String) -> Result<Vec<String>> {
        let found = self.store.list_with_delimiter(Some(&self.path(&folder))).await.map_err(cause)?;
        Ok(found.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(crate) async fn delete(self, keys: Vec<String>) -> Result<()> {
        if let Some(root) = self.root {
            return blocking(move || keys.iter().try_for_each(|key| directory::delete(&root, key))).await;
        }
        let delete_in = |store: &dyn ObjectStore, keys: &[String]| {
            let paths = Vec::from_iter(keys.iter().map(|key| Ok(self.path(key))));
            let mut results = store.delete_stream(stream::iter(paths).boxed());
            async move {
                let is_gone = |error: &_| matches!(error, object_store::Error::NotFound { .. });
                results
                    .try_for_each(|result| result.err().filter(|error| !is_gone(error)).map_or(Ok(()), Err))
                    .await
                    .map_err(cause)
            }
        };
        // Servers refuse DeleteObjects in many ways. A single deletion shows whether that was the cause.
        match (delete_in(&*self.store, &keys).await, &self.without_bulk_delete) {
            (Err(_), Some(store)) if !keys.is_empty() => {
                delete_in(store, &keys[..1]).await?;
                delete_in(store, &keys[1..]).await
            }
            (result, _) => result,
        }
    }
}
