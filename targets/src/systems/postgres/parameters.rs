//! libpq's connection parameters, from a URL and the `PG*` variables.

use std::collections::BTreeMap;

use crate::systems::sql::url::{Environment, percent_decode, split_query, unknown_parameter_error};

/// Which code implements a parameter.
#[derive(Clone, Copy, Debug)]
enum ParameterSupport {
    /// The parameter is implemented by the module `login`.
    Login,
    /// The parameter is passed on to the driver `tokio_postgres`, which implements it.
    Driver,
    /// The parameter is not implemented. The listed values are accepted because they match what the
    /// client does anyway; all other values are rejected.
    Only(&'static [&'static str]),
}

use ParameterSupport::{Driver, Login, Only};

/// Every known parameter: its name, the environment variable that supplies its default, and which
/// code implements it.
const PARAMETERS: &[(&str, Option<&str>, ParameterSupport)] = &[
    ("host", Some("PGHOST"), Login),
    ("hostaddr", Some("PGHOSTADDR"), Login),
    ("port", Some("PGPORT"), Login),
    ("dbname", Some("PGDATABASE"), Login),
    ("user", Some("PGUSER"), Login),
    ("password", Some("PGPASSWORD"), Login),
    ("passfile", Some("PGPASSFILE"), Login),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT"), Login),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS"), Login),
    ("sslmode", Some("PGSSLMODE"), Login),
    ("sslrootcert", Some("PGSSLROOTCERT"), Login),
    ("sslcert", Some("PGSSLCERT"), Login),
    ("sslkey", Some("PGSSLKEY"), Login),
    ("sslnegotiation", Some("PGSSLNEGOTIATION"), Driver),
    ("channel_binding", Some("PGCHANNELBINDING"), Driver),
    ("options", Some("PGOPTIONS"), Driver),
    ("application_name", Some("PGAPPNAME"), Driver),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS"), Login),
    ("tcp_user_timeout", None, Driver),
    ("keepalives", None, Driver),
    ("keepalives_idle", None, Driver),
    ("keepalives_interval", None, Driver),
    ("keepalives_count", None, Driver),
    ("keepalives_retries", None, Driver),
    (
        "client_encoding",
        Some("PGCLIENTENCODING"),
        Only(&["UTF8", "UTF-8", "auto"]),
    ),
    (
        "gssencmode",
        Some("PGGSSENCMODE"),
        Only(&["disable", "prefer"]),
    ),
    ("requiressl", Some("PGREQUIRESSL"), Only(&["0"])),
    ("sslcertmode", Some("PGSSLCERTMODE"), Only(&["allow"])),
    ("sslcompression", Some("PGSSLCOMPRESSION"), Only(&["0"])),
    ("sslsni", Some("PGSSLSNI"), Only(&["1"])),
    (
        "ssl_min_protocol_version",
        Some("PGSSLMINPROTOCOLVERSION"),
        Only(&["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ),
    (
        "ssl_max_protocol_version",
        Some("PGSSLMAXPROTOCOLVERSION"),
        Only(&["TLSv1.3"]),
    ),
    ("require_auth", Some("PGREQUIREAUTH"), Only(&[])),
    ("requirepeer", Some("PGREQUIREPEER"), Only(&[])),
    ("service", Some("PGSERVICE"), Only(&[])),
    ("sslcrl", Some("PGSSLCRL"), Only(&[])),
    ("sslcrldir", Some("PGSSLCRLDIR"), Only(&[])),
    ("sslpassword", None, Only(&[])),
];

fn find_parameter(name: &str) -> Option<&'static str> {
    PARAMETERS.iter().map(|row| row.0).find(|it| *it == name)
}

/// The parameters that are set. It has no `Debug`, since it holds the password.
#[derive(Default)]
pub(super) struct ConnectionParameters {
    values: BTreeMap<&'static str, String>,
    /// The password. It is stored apart from the other parameters, since it need not be valid UTF-8.
    pub(super) password: Option<Vec<u8>>,
}

impl ConnectionParameters {
    /// Parses `postgres://USER:PASSWORD@HOST:PORT,…/DATABASE?NAME=VALUE&…`. The environment supplies
    /// what the URL leaves out.
    pub(super) fn parse(url: &str, environment: Environment<'_>) -> Result<Self, String> {
        let mut parameters = Self::default();
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let rest = parameters.take_credentials(rest)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        if hosts.contains('@') {
            return Err("the URL has more than one `@`; write `%40` in a password".into());
        }
        parameters.set_hosts(hosts)?;
        parameters.set_if_not_empty("dbname", percent_decode(database)?);
        parameters.apply_query_string(query)?;

        for (name, variable, support) in PARAMETERS {
            let mut source = *name;
            if let Some(variable) = variable.filter(|_| parameters.get(name).is_none()) {
                parameters.set_if_not_empty(name, environment(variable).unwrap_or_default());
                source = variable;
            }
            if let (Only(accepted), Some(value)) = (support, parameters.get(name))
                && !accepted.iter().any(|it| it.eq_ignore_ascii_case(value))
            {
                return Err(match accepted {
                    [] => format!("`{source}` is not supported"),
                    _ => format!("`{source}` is supported only as {}", accepted.join(" or ")),
                });
            }
        }
        if parameters.password.is_none() {
            parameters.password = parameters.values.remove("password").map(String::into_bytes);
        }
        Ok(parameters)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// The items of a comma-separated value.
    pub(super) fn get_list(&self, name: &str) -> Vec<&str> {
        let value = self.get(name);
        value.into_iter().flat_map(|it| it.split(',')).collect()
    }

    /// Builds the configuration of `tokio_postgres` from the parameters that it implements.
    pub(super) fn driver_config(&self) -> Result<tokio_postgres::Config, String> {
        let for_driver = PARAMETERS.iter().filter(|row| matches!(row.2, Driver));
        let pairs = for_driver.filter_map(|(name, ..)| {
            let value = self.get(name)?.replace('\\', r"\\").replace('\'', r"\'");
            let name = name.replace("keepalives_count", "keepalives_retries");
            Some(format!("{name}='{value}' "))
        });
        let config = pairs.collect::<String>().parse();
        let mut config: tokio_postgres::Config =
            config.map_err(|error| super::client::describe_error(&error))?;
        // The driver parses this as seconds, but libpq defines it in milliseconds.
        if let Some(timeout) = config.get_tcp_user_timeout().copied() {
            config.tcp_user_timeout(timeout / 1000);
        }
        Ok(config)
    }

    fn set_if_not_empty(&mut self, name: &'static str, value: String) {
        if !value.is_empty() {
            self.values.insert(name, value);
        }
    }

    /// Consumes `USER:PASSWORD@`, and returns the rest.
    fn take_credentials<'a>(&mut self, text: &'a str) -> Result<&'a str, String> {
        let Some((credentials, rest)) = text.split_once('@') else {
            return Ok(text);
        };
        // An `@` is ambiguous: it may end a password that contains `/` or `?`, or be part of a
        // query parameter's value. If a known parameter name precedes the `@`, assume that the URL
        // has no credentials.
        let mut pairs = credentials.split(['?', '&']).skip(1);
        if pairs.any(|it| {
            it.split_once('=')
                .and_then(|it| find_parameter(it.0))
                .is_some()
        }) {
            return Ok(text);
        }
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        self.set_if_not_empty("user", percent_decode(user)?);
        let password: Vec<u8> = percent_encoding::percent_decode_str(password).collect();
        self.password = Some(password).filter(|it| !it.is_empty());
        Ok(rest)
    }

    fn set_hosts(&mut self, text: &str) -> Result<(), String> {
        let (mut hosts, mut ports) = (Vec::new(), Vec::new());
        for item in text.split(',') {
            let (host, port) = match item.strip_prefix('[').and_then(|it| it.split_once(']')) {
                Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
                None => item.split_once(':').unwrap_or((item, "")),
            };
            hosts.push(percent_decode(host)?);
            ports.push(percent_decode(port)?);
        }
        self.set_if_not_empty("host", hosts.join(","));
        if ports.iter().any(|port| !port.is_empty()) {
            self.set_if_not_empty("port", ports.join(","));
        }
        Ok(())
    }

    /// Parameters override the rest of the URL. Repeated hosts and ports form a list.
    fn apply_query_string(&mut self, query: &str) -> Result<(), String> {
        let mut given: BTreeMap<&'static str, String> = BTreeMap::new();
        for (name, value) in split_query(query)? {
            let name = percent_decode(name)?;
            let value = percent_decode(value)?;
            // libpq reads both as `sslmode=require`. Unlike libpq, we keep an earlier `verify-*`
            // of the URL, since asking for TLS should not turn verification off.
            if matches!(
                (name.as_str(), value.as_str()),
                ("ssl", "true") | ("requiressl", "1")
            ) {
                let mode = given.entry("sslmode").or_default();
                if !mode.starts_with("verify-") {
                    "require".clone_into(mode);
                }
                continue;
            }
            if name == "ssl" {
                return Err("`ssl` is supported only as true; use `sslmode`".into());
            }
            let name = find_parameter(&name).ok_or_else(|| unknown_parameter_error(&name))?;
            match (name, given.get_mut(name)) {
                ("password", _) => self.password = Some(value.into_bytes()),
                ("host" | "hostaddr" | "port", Some(list)) => *list += &format!(",{value}"),
                _ => drop(given.insert(name, value)),
            }
        }
        for (name, value) in given {
            self.set_if_not_empty(name, value);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &[(&str, &str)]) -> Result<ConnectionParameters, String> {
        let variables = BTreeMap::from_iter(variables.iter().copied());
        ConnectionParameters::parse(url, &|name| variables.get(name).map(|it| (*it).to_owned()))
    }

    #[test]
    fn the_url_overrides_the_environment() {
        let variables = [("PGHOST", "e"), ("PGPORT", "7"), ("PGPASSWORD", "e")];
        for (url, host, port, password) in [
            ("postgres://", "e", "7", "e"),
            ("postgres://u:p%40/?x@h/d", "h", "7", "p@/?x"),
            ("postgres://a,[::1]:9/d", "a,::1", ",9", "e"),
            ("postgres://%2Frun:1", "/run", "1", "e"),
            ("postgres://h:1/d?password=a@b&port=2", "h", "2", "a@b"),
            ("postgres:///d?host=a&host=b", "a,b", "7", "e"),
        ] {
            let parsed = parse(url, &variables).unwrap();
            assert_eq!(parsed.get("host"), Some(host), "{url}");
            assert_eq!(parsed.get("port"), Some(port), "{url}");
            assert_eq!(parsed.password.unwrap(), password.as_bytes(), "{url}");
        }
    }

    #[test]
    fn errors_name_the_setting_and_never_a_value() {
        for (url, expected) in [
            ("postgres://u:secret@h?pasword=secret", "`pasword`"),
            ("postgres://h?sslpassword=secret", "`sslpassword`"),
            ("postgres://h?gssencmode=secret", "`gssencmode`"),
            ("postgres://h?password=a&secret", "no `=`"),
            ("postgres://u:a@secret@h", "%40"),
        ] {
            let error = parse(url, &[]).err().unwrap();
            assert!(
                error.contains(expected) && !error.contains("secret"),
                "{error}"
            );
        }
        let error = parse("postgres://h", &[("PGSSLCRL", "x")]).err().unwrap();
        assert_eq!(error, "`PGSSLCRL` is not supported");
    }

    #[test]
    fn ssl_true_requires_tls_and_keeps_verification() {
        for (query, mode) in [
            ("ssl=true", "require"),
            ("requiressl=1", "require"),
            ("sslmode=disable&ssl=true", "require"),
            ("ssl=true&sslmode=verify-ca", "verify-ca"),
            ("sslmode=verify-full&ssl=true", "verify-full"),
        ] {
            let parsed = parse(&format!("postgres://h?{query}"), &[]).unwrap();
            assert_eq!(parsed.get("sslmode"), Some(mode), "{query}");
        }
        assert!(parse("postgres://h?ssl=false", &[]).is_err());
    }

    #[test]
    fn values_reach_the_driver_unchanged() {
        let parsed = parse("postgres://h", &[("PGOPTIONS", r"-c a='b\ c'")]).unwrap();
        let config = parsed.driver_config().unwrap();
        assert_eq!(config.get_options(), Some(r"-c a='b\ c'"));
    }
}
