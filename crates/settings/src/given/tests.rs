use super::*;

fn given(file: &str, variables: &str) -> Result<Given, SettingError> {
    let mut given = Given::new(["etcd", "data_dir", "lease"]);
    given.add_file(Path::new("n.toml"), file)?;
    let variables = variables.split(' ').filter_map(|variable| variable.split_once('='));
    let variables = variables.map(|(name, value)| (format!("HEADWATER_{name}").into(), value.into()));
    given.add_variables(variables, |key| key == "nodes", |key| key == "etcd")?;
    Ok(given)
}

#[test]
fn later_sources_override_earlier_ones() {
    let file = "\u{feff}# Windows\r\nData-Dir = 'file'\r\nlease = 'file'\r\netcd = 'file'\r\n";
    let mut given = given(file, "DATA_DIR= LEASE=variable ETCD= NODES=a").unwrap();
    let values = ["data_dir", "lease", "etcd"].map(|key| given.get(key, de::text).unwrap().unwrap());
    assert_eq!(values, ["file", "variable", ""]);
    given.add_flag("lease", Some("flag"));
    assert_eq!(
        given.annotate("lease: a lease needs data_dir"),
        "lease (flag --lease): a lease needs data_dir (n.toml, line 2)"
    );
}

#[test]
fn errors_in_a_file_name_the_line_but_no_password() {
    for (file, expected) in [
        ("\netcd = http://user:sesame@localhost\n", "etcd (n.toml, line 2): invalid TOML"),
        ("\r\n\r\nlease = 500ms", "lease (n.toml, line 3): invalid TOML"),
        ("lease: 1s", "lease (n.toml, line 1): invalid TOML"),
        ("\nsesame", "n.toml, line 2: invalid TOML"),
        ("\nlaese = 1", "\"laese\" (n.toml, line 2); did you mean lease?"),
        ("\n[node]\nlease = 1", "\"node\" (n.toml, line 2)"),
        ("\nnode.lease = 1", "\"node\" (n.toml, line 2)"),
        ("data-dir = 'a'\ndata_dir = 'b'", "data_dir (n.toml, line 2): also set in n.toml, line 1"),
    ] {
        let error = given(file, "").unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("sesame"), "{file}: {error}");
    }
}

#[test]
fn service_links_are_ignored_but_typos_are_not() {
    for service in ["", "READ_", "ETCD_", "PORT_A_", "RO_1_"] {
        for link in [
            "SERVICE_HOST=192.0.2.1",
            "SERVICE_PORT=7600",
            "SERVICE_PORT_PG_WIRE=7700",
            "PORT=tcp://192.0.2.1:7600",
            "PORT_7600_TCP=tcp://192.0.2.1:7600",
            "PORT_7600_TCP_PROTO=tcp",
            "PORT_7600_TCP_PORT=7600",
            "PORT_4791_UDP_ADDR=192.0.2.1",
        ] {
            assert!(given("", &format!("{service}{link}")).unwrap().values.is_empty());
        }
    }
    for typo in ["PORT", "HTTP_PORT", "HOST", "SERVICE", "DATADIR", "PORT_7600"] {
        let error = given("", &format!("{typo}=7600")).unwrap_err().to_string();
        assert!(error.contains(&format!("(variable HEADWATER_{typo})")), "{error}");
    }
}
