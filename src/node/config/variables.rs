//! Decides which variables of the environment are settings of a node, and which only look like settings.
//!
//! Kubernetes gives each container variables that are named after its services. For a service `quoral` these
//! are `QUORAL_SERVICE_HOST` and `QUORAL_PORT_7400_TCP_ADDR`, and for a service `quoral-node` there is
//! `QUORAL_NODE_PORT`. Such a variable must never keep a node from starting. But a misspelt setting must,
//! because otherwise the node would run without the setting, and nobody would notice.

/// The greatest number of typing mistakes in a name that still counts as a misspelt setting.
const MISTAKES_MAX: usize = 2;
/// In a short name fewer mistakes are allowed: one for this many characters.
const CHARACTERS_PER_MISTAKE: usize = 4;
/// The variables with which clients log in, without `QUORAL_`. A shell that starts a node may have them too.
pub(crate) const OF_CLIENTS: [&str; 7] =
    ["CA_FILE", "TLS", "TOKEN", "TOKEN_FILE", "CERT_FILE", "CERT_KEY_FILE", "KEY_FILE"];

/// Whether this is a variable in which Kubernetes or Docker says where a service is. `rest` is its name
/// without `QUORAL_`.
pub(crate) fn is_address_of_a_service(rest: &str, value: &str) -> bool {
    let name = format!("_{rest}");
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let words: Vec<&str> = name.split('_').collect();
    let names_a_port = words.windows(3).any(|part| {
        part[0] == "PORT" && part[1].parse::<u16>().is_ok() && ["TCP", "UDP", "SCTP"].contains(&part[2])
    });
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || (name.ends_with("_PORT") && is_url)
        || names_a_port
}

/// The variable of a real setting whose name is most similar to `rest`, with the number of typing mistakes
/// between the two.
fn nearest<'a>(rest: &str, known: impl Iterator<Item = &'a (&'a str, &'a str)>) -> Option<(usize, String)> {
    let rest = rest.to_lowercase();
    let mistakes = |(section, key): &(&str, &str)| {
        let full = strsim::damerau_levenshtein(&rest, &format!("{section}_{key}"));
        // People often leave out the section, as in QUORAL_DATA_DIR. A key of one word, such as `id`, is not
        // looked for without its section, because many other programs use such names.
        let alone = key.contains('_').then(|| strsim::damerau_levenshtein(&rest, key));
        (alone.unwrap_or(full).min(full), format!("QUORAL_{section}_{key}").to_uppercase())
    };
    known.map(mistakes).min()
}

/// The setting that was probably meant by a variable that names this `section`, but none of its keys.
pub(crate) fn nearest_in(section: &str, rest: &str, known: &[(&str, &str)]) -> Option<String> {
    nearest(rest, known.iter().filter(|(of, _)| *of == section)).map(|(_, name)| name)
}

/// The setting that was probably meant by a variable that names no section. Returns `None` if the name is not
/// similar enough, because then the variable may belong to something else.
pub(crate) fn misspelt(rest: &str, known: &[(&str, &str)]) -> Option<String> {
    let (mistakes, name) = nearest(rest, known.iter())?;
    (mistakes <= MISTAKES_MAX.min(rest.len() / CHARACTERS_PER_MISTAKE)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [(&str, &str); 4] =
        [("node", "id"), ("node", "data_dir"), ("storage", "cache_bytes"), ("log", "level")];

    #[test]
    fn what_a_platform_says_of_its_services_is_recognized() {
        for (rest, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "7400"),
            ("SERVICE_PORT_CLIENT", "7400"),
            ("PORT", "tcp://10.0.0.1:7400"),
            ("PORT_7400_TCP", "tcp://10.0.0.1:7400"),
            ("PORT_7400_TCP_PROTO", "tcp"),
            ("PORT_7401_UDP_PORT", "7401"),
            ("NODE_SERVICE_HOST", "10.0.0.1"),
            ("NODE_PORT", "tcp://10.0.0.1:7400"),
            ("LOG_PORT_7400_TCP_ADDR", "10.0.0.1"),
        ] {
            assert!(is_address_of_a_service(rest, value), "{rest}={value}");
        }
        for (rest, value) in
            [("LISTEN_PORT", "7400"), ("NODE_ID", "tcp"), ("NODE_PORTS", "tcp://x"), ("NODE_PORT_X_TCP", "")]
        {
            assert!(!is_address_of_a_service(rest, value), "{rest}={value}");
        }
    }

    #[test]
    fn a_misspelt_setting_is_told_from_another_name() {
        for (rest, meant) in [
            ("NOD_DATA_DIR", "QUORAL_NODE_DATA_DIR"),
            ("DATA_DIR", "QUORAL_NODE_DATA_DIR"),
            ("STORAGECACHE_BYTES", "QUORAL_STORAGE_CACHE_BYTES"),
            ("NODEID", "QUORAL_NODE_ID"),
            ("LOGLEVEL", "QUORAL_LOG_LEVEL"),
        ] {
            assert_eq!(misspelt(rest, &KNOWN).as_deref(), Some(meant), "{rest}");
        }
        for rest in ["", "ENDPOINTS", "KEYSPACE", "TIMEOUT", "VERSION", "NODES", "LEVEL", "HOME", "IMAGE_TAG"]
        {
            assert_eq!(misspelt(rest, &KNOWN), None, "{rest}");
        }
        assert_eq!(nearest_in("node", "NODE_DATADIR", &KNOWN).as_deref(), Some("QUORAL_NODE_DATA_DIR"));
    }
}
