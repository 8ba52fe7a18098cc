//! The certificates of `quorate dev --tls`: a CA, one certificate for all nodes, and one for the user `root`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_cluster_client::Credentials;
use quorate_node::config::ClientTlsConfig;
use quorate_tls::{Authority, ClientOptions, Key, Subject, file};

const VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);
const FILES: [&str; 5] = ["ca.crt", "server.crt", "server.key", "client.crt", "client.key"];

/// The folder with the files.
pub(super) struct DevCertificates(PathBuf);

impl DevCertificates {
    /// Makes the files, unless all are there from an earlier run. The CA's key is not kept, so nobody can misuse a trust in it.
    pub fn prepare(data: &Path) -> anyhow::Result<Self> {
        let folder = std::path::absolute(data.join("tls"))?;
        if FILES.iter().all(|name| folder.join(name).exists()) {
            return Ok(Self(folder));
        }
        let authority = Authority::generate("quorate dev", VALIDITY)?;
        let loopback = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
        for (name, common_name, hosts) in [("server", "localhost", loopback), ("client", "root", Vec::new())] {
            let subject = Subject { common_name: common_name.into(), hosts, uris: Vec::new(), validity: VALIDITY };
            let key = Key::generate()?;
            file::write_private(&folder.join(format!("{name}.key")), key.pem())?;
            file::write_private(&folder.join(format!("{name}.crt")), authority.issue(&subject, &key.public())?)?;
        }
        file::write_private(&folder.join("ca.crt"), authority.certificate_pem())?;
        Ok(Self(folder))
    }

    /// The settings of a node.
    pub fn server(&self) -> ClientTlsConfig {
        let [trusted_ca_file, cert_file, key_file, ..] = FILES.map(|name| Some(self.0.join(name)));
        ClientTlsConfig { cert_file, key_file, trusted_ca_file, client_cert_auth: Some(true), ..Default::default() }
    }

    /// The credentials of a client.
    pub fn client(&self) -> anyhow::Result<Credentials> {
        let [cacert, .., cert, key] = FILES.map(|name| Some(self.0.join(name)));
        let tls = ClientOptions { cacert, cert, key, insecure_skip_tls_verify: false }.connector()?;
        Ok(Credentials::new(Some(tls), None))
    }

    /// The shell commands that give the same credentials to `quorate` and etcdctl.
    pub fn exports(&self) -> [String; 3] {
        [("CACERT", "ca.crt"), ("CERT", "client.crt"), ("KEY", "client.key")].map(|(variable, name)| {
            format!("export ETCDCTL_{variable}={}", shell_words::quote(&self.0.join(name).to_string_lossy()))
        })
    }
}
