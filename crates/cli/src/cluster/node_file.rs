//! What a client can learn from the settings file of a node.

use std::net::IpAddr;
use std::path::Path;

use headwater_settings::{Address, DEFAULT_PORT, Given, SettingError, de, switch};

/// A file with one of these is a node's. No client's file has them.
const NODE_KEYS: [&str; 7] = ["listen", "advertise", "peers", "rw", "voter", "data_dir", "tls_cert"];
/// A file with one of these is a client's, in which every other key is an error.
const CLIENT_KEYS: [&str; 2] = ["nodes", "user"];

/// The addresses in a node's settings file. The node itself checks the other settings.
#[derive(Debug)]
pub(crate) struct NodeFile(Given);

impl NodeFile {
    /// Returns `None` if `text`, the contents of `path`, is not a node's file.
    pub(crate) fn parse(path: &Path, text: &str) -> Result<Option<NodeFile>, SettingError> {
        let keys = [&NODE_KEYS[..], &CLIENT_KEYS].concat();
        let mut given = Given::new(keys.clone());
        given.add_some_of_file(path, text, &keys)?;
        let has_any = |keys: &[&str]| keys.iter().any(|key| given.has(key));
        Ok((has_any(&NODE_KEYS) && !has_any(&CLIENT_KEYS)).then_some(NodeFile(given)))
    }

    /// The address of the node, if the file determines it. That of a wildcard listener works only on its host.
    pub(crate) fn own_address(&self) -> Result<Option<String>, SettingError> {
        let listen = self.text("listen")?;
        let advertise = self.text("advertise")?.filter(|text| !text.eq_ignore_ascii_case("auto"));
        let listen = listen.as_deref().map(|text| self.address("listen", text)).transpose()?;
        let advertise = advertise.as_deref().map(|text| self.address("advertise", text)).transpose()?;
        let Some(mut address) = advertise.or(listen) else { return Ok(None) };
        if let Some(ip) = address.host.parse::<IpAddr>().ok().filter(IpAddr::is_unspecified) {
            address.host = if ip.is_ipv4() { "127.0.0.1" } else { "::1" };
        }
        let listening = listen.and_then(|listen| listen.port).unwrap_or(DEFAULT_PORT);
        let port = address.port.filter(|port| *port != 0).unwrap_or(listening);
        Ok((port != 0).then(|| address.with_port(port).to_string()))
    }

    /// The node's own address, followed by those of the other nodes that it knows.
    pub(super) fn seeds(&self) -> Result<Vec<String>, SettingError> {
        let mut seeds = Vec::from_iter(self.own_address()?);
        for key in ["peers", "rw"] {
            for address in self.0.get(key, de::addresses)?.unwrap_or_default() {
                if !seeds.contains(&address) {
                    seeds.push(address);
                }
            }
        }
        Ok(seeds)
    }

    pub(crate) fn is_voter(&self) -> Result<bool, SettingError> {
        Ok(self.0.get("voter", |value| de::parsed(value, switch))?.unwrap_or(true))
    }

    fn text(&self, key: &str) -> Result<Option<String>, SettingError> {
        let parse = |value| de::optional(value, |text| Ok(text.to_owned()));
        Ok(self.0.get(key, parse)?.flatten())
    }

    fn address<'a>(&self, key: &str, text: &'a str) -> Result<Address<'a>, SettingError> {
        Address::parse(text).map_err(|error| self.0.invalid(key, error))
    }
}
