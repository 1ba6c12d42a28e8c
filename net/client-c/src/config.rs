//! Settings as keys and values, with librdkafka's names where it has the same setting.

use crate::arguments::text;
use crate::handle;
use crate::status::Status;
use flumen_client::model::batch::Compression;
use flumen_client::model::{Code, Error, Result};
use flumen_client::nonblocking::{Client, Resolver};
use flumen_client::wire::Acks;
use flumen_client::{
    GroupSettings, OutOfRange, PasswordMechanism, ProducerSettings, Security, Servers, Settings, Start,
    WorkerSettings,
};
use std::ffi::{c_char, c_int};
use std::time::Duration;

/// Settings, from which any number of handles can be created.
#[derive(Default)]
pub struct flumen_config {
    servers: Option<Servers>,
    settings: Settings,
    resolver: Resolver,
    busy_poll: Duration,
    security: Option<Security>,
    mechanism: PasswordMechanism,
    username: Option<String>,
    password: Option<String>,
    pub(crate) producer: ProducerSettings,
    pub(crate) group_id: Option<String>,
    pub(crate) subscription: Option<String>,
    pub(crate) reading: GroupSettings,
    pub(crate) worker: WorkerSettings,
}

const SWITCH: [(&str, bool); 2] = [("true", true), ("false", false)];
const ACKS: [(&str, Acks); 4] =
    [("all", Acks::Quorum), ("-1", Acks::Quorum), ("1", Acks::Leader), ("0", Acks::None)];
const CODECS: [(&str, Compression); 5] = [
    ("none", Compression::None),
    ("gzip", Compression::Gzip),
    ("snappy", Compression::Snappy),
    ("lz4", Compression::Lz4),
    ("zstd", Compression::Zstd),
];
const MECHANISMS: [(&str, PasswordMechanism); 3] = [
    ("SCRAM-SHA-256", PasswordMechanism::ScramSha256),
    ("SCRAM-SHA-512", PasswordMechanism::ScramSha512),
    ("PLAIN", PasswordMechanism::Plain),
];
const RESETS: [(&str, (Start, OutOfRange)); 3] = [
    ("earliest", (Start::Earliest, OutOfRange::Earliest)),
    ("latest", (Start::Latest, OutOfRange::Latest)),
    ("error", (Start::Earliest, OutOfRange::Error)),
];

impl flumen_config {
    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let millis = |min| number(value, min).map(|ms| Duration::from_millis(ms.into()));
        match key {
            "bootstrap.servers" => self.servers = Some(value.parse()?),
            "client.id" => self.settings.client_id = value.to_owned(),
            "socket.connection.setup.timeout.ms" => self.settings.connect_timeout = millis(1)?,
            "request.timeout.ms" => self.settings.request_timeout = millis(1)?,
            "delivery.timeout.ms" => self.settings.delivery_timeout = millis(1)?,
            "retry.backoff.ms" => self.settings.backoff_min = millis(1)?,
            "retry.backoff.max.ms" => self.settings.backoff_max = millis(1)?,
            "busy.poll.us" => self.busy_poll = Duration::from_micros(number(value, 0)?.into()),
            "resolver" => self.resolver = resolver(value)?,
            "credentials" => self.security = Some(Security::from_file(value)?),
            "ssl.ca.location" => self.security = Some(Security::tls(value)?),
            "sasl.mechanism" => self.mechanism = one_of(value, &MECHANISMS)?,
            "sasl.username" => self.username = Some(value.to_owned()),
            "sasl.password" => self.password = Some(value.to_owned()),
            "acks" => self.producer.acks = one_of(value, &ACKS)?,
            "enable.idempotence" => self.producer.idempotence = one_of(value, &SWITCH)?,
            "linger.ms" => self.producer.linger = millis(0)?,
            "batch.size" => self.producer.batch_bytes = number(value, 1)? as usize,
            "compression.type" => self.producer.compression = one_of(value, &CODECS)?,
            "max.in.flight" => self.producer.batches_in_flight_max = number(value, 1)? as usize,
            "buffer.memory" => self.producer.buffer_bytes_max = number(value, 1)? as usize,
            "group.id" => self.group_id = Some(value.to_owned()),
            "subscription.name" => self.subscription = Some(value.to_owned()),
            "enable.auto.commit" => self.reading.auto_commit = one_of(value, &SWITCH)?,
            "auto.offset.reset" => (self.reading.start, self.reading.out_of_range) = one_of(value, &RESETS)?,
            "max.poll.records" => self.worker.records_max = number(value, 1)?,
            "fetch.max.bytes" => self.worker.bytes_max = number(value, 1)?,
            _ => return Err(wrong("there is no such setting; docs/c-client.md lists them")),
        }
        Ok(())
    }

    pub(crate) fn client(&self) -> Status<Client> {
        let security = match (self.security.clone(), &self.username, &self.password) {
            (security, None, None) => security.unwrap_or_else(Security::plaintext),
            (Some(security), Some(user), Some(password)) => {
                security.with_password_using(self.mechanism, user, password)
            }
            _ => return Err(wrong("a login needs sasl.username, sasl.password and ssl.ca.location").into()),
        };
        let servers = self
            .servers
            .as_ref()
            .or(security.servers())
            .ok_or_else(|| wrong("bootstrap.servers is not set"))?;
        // Handles of one configuration must not retry in step.
        let settings = Settings { seed: Settings::default().seed, ..self.settings.clone() };
        Ok(Client::new(servers.clone(), settings)
            .with_security(security)
            .with_resolver(self.resolver.clone())
            .with_busy_poll(self.busy_poll))
    }
}

pub(crate) fn wrong(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidSetting, message)
}

fn number(value: &str, min: u32) -> Result<u32> {
    value
        .trim()
        .parse()
        .ok()
        .filter(|number| *number >= min)
        .ok_or_else(|| wrong(format!("use a whole number from {min} to {}", u32::MAX)))
}

fn one_of<T: Copy>(value: &str, choices: &[(&str, T)]) -> Result<T> {
    let chosen =
        choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value.trim())).map(|(_, choice)| *choice);
    chosen.ok_or_else(|| {
        wrong(format!("use one of {}", Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ")))
    })
}

fn resolver(value: &str) -> Result<Resolver> {
    let server = |text: &str| {
        text.trim().parse().map_err(|_| wrong("use dns, system, or a list of name servers as IP:port"))
    };
    match value {
        "dns" => Ok(Resolver::Dns),
        "system" => Ok(Resolver::System),
        _ => value.split(',').map(server).collect::<Result<_>>().map(Resolver::NameServers),
    }
}

/// Creates the default settings.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_config_new(out: *mut *mut flumen_config) -> c_int {
    // SAFETY: the header's contract.
    unsafe { handle::create(out, || Ok(flumen_config::default())) }
}

/// Changes a setting for the handles that are created afterwards. A setting that names a file reads it now.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_config_set(
    config: *mut flumen_config,
    key: *const c_char,
    value: *const c_char,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe {
        handle::with(config, |config| {
            let (key, value) = (text(key, "the key")?, text(value, "the value")?);
            Ok(config.set(key, value).map_err(|error| wrong(format!("failed to set {key:?}: {error}")))?)
        })
    }
}

/// Frees settings. The handles that were created from them remain valid. Null is ignored.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn flumen_config_free(config: *mut flumen_config) {
    // SAFETY: the header's contract.
    unsafe { handle::free(config) }
}
