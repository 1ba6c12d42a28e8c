//! Settings as keys and values, with librdkafka's names where it has the same setting.

use crate::arguments::text;
use crate::handle;
use crate::status::Status;
use flumen_client::model::batch::Compression;
use flumen_client::model::limits::{BATCH_BYTES_HARD_MAX, PRODUCER_BATCHES_KEPT};
use flumen_client::model::{Code, Error, Result};
use flumen_client::nonblocking::{Client, Resolver};
use flumen_client::wire::Acks;
use flumen_client::{
    GroupSettings, OutOfRange, PasswordMechanism, ProducerSettings, Security, Servers, Settings, Start,
    WorkerSettings,
};
use std::ffi::{c_char, c_int};
use std::path::PathBuf;
use std::time::Duration;

/// Settings, from which any number of handles can be created.
#[derive(Default)]
pub struct flumen_config {
    servers: Option<Servers>,
    settings: Settings,
    resolver: Resolver,
    busy_poll: Duration,
    security: Option<Security>,
    /// The path that `security` was read from.
    credentials: Option<PathBuf>,
    /// Whether `security.protocol` demands TLS, and a login.
    protocol: Option<(bool, bool)>,
    mechanism: PasswordMechanism,
    username: Option<String>,
    password: Option<String>,
    producer: ProducerSettings,
    pub(crate) group_id: Option<String>,
    pub(crate) subscription: Option<String>,
    pub(crate) reading: GroupSettings,
    /// `enable.auto.commit=true` was set explicitly. It is the default only for a member.
    pub(crate) demands_auto_commit: bool,
    pub(crate) stops_at_events: bool,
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
const PROTOCOLS: [(&str, (bool, bool)); 3] =
    [("plaintext", (false, false)), ("ssl", (true, false)), ("sasl_ssl", (true, true))];
const RESETS: [(&str, (Start, OutOfRange)); 3] = [
    ("earliest", (Start::Earliest, OutOfRange::Earliest)),
    ("latest", (Start::Latest, OutOfRange::Latest)),
    ("error", (Start::Earliest, OutOfRange::Error)),
];

/// Other names that librdkafka has for a setting.
const ALIASES: [(&str, &str); 7] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("message.timeout.ms", "delivery.timeout.ms"),
    ("compression.codec", "compression.type"),
    ("max.in.flight.requests.per.connection", "max.in.flight"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("request.required.acks", "acks"),
];
const NATIVE_PORT: u16 = 9644;

impl handle::Value for flumen_config {}

impl flumen_config {
    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let millis = |min| number(value, min).map(|ms| Duration::from_millis(ms.into()));
        match ALIASES.iter().find(|(alias, _)| *alias == key).map_or(key, |(_, name)| name) {
            "bootstrap.servers" => self.servers = Some(servers(value)?),
            "client.id" => self.settings.client_id = value.to_owned(),
            "socket.connection.setup.timeout.ms" => self.settings.connect_timeout = millis(1)?,
            "request.timeout.ms" => self.settings.request_timeout = millis(1)?,
            "delivery.timeout.ms" => self.settings.delivery_timeout = millis(1)?,
            "retry.backoff.ms" => self.settings.backoff_min = millis(1)?,
            "retry.backoff.max.ms" => self.settings.backoff_max = millis(1)?,
            "busy.poll.us" => self.busy_poll = Duration::from_micros(number(value, 0)?.into()),
            "resolver" => self.resolver = resolver(value)?,
            "security.protocol" => self.protocol = Some(one_of(value, &PROTOCOLS)?),
            "credentials" => {
                self.security = Some(Security::from_file(value)?);
                self.credentials = std::path::absolute(value).ok();
            }
            "ssl.ca.location" => {
                self.security = Some(match &self.credentials {
                    Some(path) => Security::from_file_with_ca(path, value)?,
                    None => Security::tls(value)?,
                });
            }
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
            "enable.auto.commit" => {
                self.reading.auto_commit = one_of(value, &SWITCH)?;
                self.demands_auto_commit = self.reading.auto_commit;
            }
            "poll.stop.at.events" => self.stops_at_events = one_of(value, &SWITCH)?,
            "auto.offset.reset" => (self.reading.start, self.reading.out_of_range) = one_of(value, &RESETS)?,
            "max.poll.records" => self.worker.records_max = number(value, 1)?,
            "fetch.max.bytes" => self.worker.bytes_max = number(value, 1)?,
            _ => return Err(unknown(key)),
        }
        Ok(())
    }

    /// The producer's settings. The Rust client would name its own fields in these errors.
    pub(crate) fn producer(&self) -> Result<ProducerSettings> {
        let ProducerSettings { idempotence, acks, batches_in_flight_max, batch_bytes, .. } = self.producer;
        if idempotence && acks == Acks::None {
            Err(wrong("acks=0 needs enable.idempotence=false"))
        } else if idempotence && batches_in_flight_max > PRODUCER_BATCHES_KEPT {
            Err(wrong(format!(
                "with enable.idempotence, max.in.flight must be at most {PRODUCER_BATCHES_KEPT}"
            )))
        } else if batch_bytes > BATCH_BYTES_HARD_MAX {
            Err(wrong(format!("batch.size must be at most {BATCH_BYTES_HARD_MAX}")))
        } else {
            Ok(self.producer.clone())
        }
    }

    fn check_protocol(&self, security: &Security) -> Result<()> {
        Err(wrong(match self.protocol {
            Some((true, _)) if !security.has_tls() => "security.protocol demands TLS; set ssl.ca.location",
            Some((_, true)) if !security.has_credentials() => {
                "security.protocol demands a login; set sasl.username and sasl.password"
            }
            Some((false, _)) if security.has_tls() => {
                "security.protocol is plaintext, but ssl.ca.location or credentials is set; remove one"
            }
            _ => return Ok(()),
        }))
    }

    pub(crate) fn client(&self) -> Status<Client> {
        let security = match (self.security.clone(), &self.username, &self.password) {
            (security, None, None) => security.unwrap_or_else(Security::plaintext),
            (Some(security), Some(user), Some(password)) => {
                security.with_password_using(self.mechanism, user, password)
            }
            _ => return Err(wrong("a login needs sasl.username, sasl.password and ssl.ca.location").into()),
        };
        self.check_protocol(&security)?;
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

fn unknown(key: &str) -> Error {
    let remedy = match key {
        "ssl.certificate.location" | "ssl.key.location" => "name the file in the client.toml of credentials",
        "queue.buffering.max.kbytes" | "queue.buffering.max.messages" => "use buffer.memory, in bytes",
        "retries" | "message.send.max.retries" => "delivery.timeout.ms limits the retries",
        "session.timeout.ms" | "max.poll.interval.ms" => "a member must poll or call keep_alive within 45 s",
        "group.instance.id" => "static membership needs a Kafka client",
        _ => "docs/reference/c-client.md lists them",
    };
    wrong(format!("there is no such setting; {remedy}"))
}

fn servers(value: &str) -> Result<Servers> {
    let complete = |server: &str| {
        let is_host = server.ends_with(']')
            || !(server.contains(':') || server.bytes().all(|byte| byte.is_ascii_digit()));
        if is_host { format!("{server}:{NATIVE_PORT}") } else { server.to_owned() }
    };
    Vec::from_iter(value.split(',').map(str::trim).map(complete)).join(",").parse()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_port_gets_the_native_one() {
        assert_eq!(
            servers("a, [::1],10.0.0.3,b:1").unwrap().to_string(),
            "a:9644,[::1]:9644,10.0.0.3:9644,b:1"
        );
        assert!(["", "9644", "::1", "a,,b"].iter().all(|wrong| servers(wrong).is_err()));
    }

    #[test]
    fn contradictions_are_reported_with_the_names_of_the_settings() {
        let mut config = flumen_config::default();
        config.set("max.in.flight.requests.per.connection", "6").unwrap();
        assert!(config.producer().unwrap_err().message.contains("max.in.flight"));
        config.set("metadata.broker.list", "a").unwrap();
        config.set("security.protocol", "PLAINTEXT").unwrap();
        assert!(config.client().is_ok());
        config.set("security.protocol", "SASL_SSL").unwrap();
        assert!(format!("{:?}", config.client().unwrap_err()).contains("ssl.ca.location"));
    }
}
