//! The variables that Kubernetes injects for every service in a pod's namespace.

/// Whether a variable describes a service. `name` is in lower case and lacks the prefix `headwater_`.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |word: &str| matches!(word, "tcp" | "udp" | "sctp");
    let is_port = |word: &str| word.parse::<u16>().is_ok();
    match &*Vec::from_iter(name.split('_')) {
        [.., "service", "host"] => true,
        words if words.windows(2).any(|pair| pair == ["service", "port"]) => true,
        [.., "port", port, protocol] | [.., "port", port, protocol, "proto" | "port" | "addr"]
            if is_port(port) && is_protocol(protocol) =>
        {
            true
        }
        // Only the value distinguishes this from a mistake such as HEADWATER_HTTP_PORT=8080.
        [.., "port"] => value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme)),
        _ => false,
    }
}
