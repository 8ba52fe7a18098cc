"""Makes CAs, certificates and revocation lists with openssl, as an operator would."""

from __future__ import annotations

import ssl
import subprocess
import time
from pathlib import Path

P256 = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
P384, P521 = ((*P256[:-1], f"ec_paramgen_curve:{curve}") for curve in ("P-384", "P-521"))
RSA = ("-newkey", "rsa:2048")
LOOPBACK = "DNS:localhost,IP:127.0.0.1"
SETTINGS = """
[ca]
default_ca = own
[own]
certificate = ca.crt
private_key = ca.key
database = index.txt
new_certs_dir = .
rand_serial = yes
unique_subject = no
copy_extensions = copy
default_md = sha256
default_crl_days = 1
policy = names
[names]
commonName = supplied
"""


class Authority:
    """A CA in a new folder, which also gets NAME.crt and NAME.key of each certificate."""

    def __init__(self, folder: Path, name: str, key_kind: tuple[str, ...] = P256) -> None:
        self.folder, self.key_kind = folder, key_kind
        folder.mkdir(parents=True)
        (folder / "ca.cnf").write_text(SETTINGS)
        (folder / "index.txt").touch()
        self._request("ca", name, "-x509", "-days", "365", "-addext", "keyUsage=critical,keyCertSign,cRLSign", "-out", "ca.crt")

    def cert(self, name: str = "ca") -> Path:
        return self.folder / f"{name}.crt"

    def key(self, name: str) -> Path:
        return self.folder / f"{name}.key"

    def issue(
        self, name: str, common_name: str = "", hosts: str = LOOPBACK, usages: str = "serverAuth,clientAuth", days: tuple[int, int] = (-1, 90)
    ) -> None:
        """Issues a certificate. `days` are the beginning and the end of its validity, counted from now."""
        names = ["-addext", f"subjectAltName={hosts}"] if hosts else []
        self._request(name, common_name or name, *names, "-addext", f"extendedKeyUsage={usages}", "-out", "request.csr")
        start, end = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + day * 86400)) for day in days)
        self._ca("-batch", "-notext", "-in", "request.csr", "-out", f"{name}.crt", "-startdate", start, "-enddate", end)

    def sign_with(self, issuer: str, name: str, constraints: str = "CA:FALSE", *options: str) -> None:
        """Makes a certificate that the certificate `issuer` signs, whether or not that is a CA. `options` are those of `openssl req`."""
        signer = ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"]
        self._request(name, name, "-x509", *signer, "-addext", f"basicConstraints={constraints}", *options, "-out", f"{name}.crt")

    def issue_without_extensions(self, name: str) -> None:
        """Makes a certificate as many guides do. Before OpenSSL 3.2, that is one of X.509 v1."""
        self._request(name, name, "-out", "request.csr")
        self._openssl("x509", "-req", "-in", "request.csr", "-CA", "ca.crt", "-CAkey", "ca.key", "-out", f"{name}.crt")

    def self_sign(self, name: str) -> None:
        """Makes a certificate that this CA has not signed."""
        self._request(name, name, "-x509", "-addext", f"subjectAltName={LOOPBACK}", "-out", f"{name}.crt")

    def revoke(self, name: str) -> Path:
        """Adds a certificate to the revocation list, and returns the list."""
        self._ca("-revoke", f"{name}.crt")
        self._ca("-gencrl", "-out", "revoked.crl")
        return self.folder / "revoked.crl"

    def server_flags(self, name: str, prefix: str = "--") -> list[str]:
        """etcd's flags for a port that demands certificates. The prefix is `--peer-` for the port for nodes."""
        return [f"{prefix}cert-file={self.cert(name)}", f"{prefix}key-file={self.key(name)}", f"{prefix}trusted-ca-file={self.cert()}"]

    def client_flags(self, name: str) -> list[str]:
        """etcdctl's flags."""
        return [f"--cacert={self.cert()}", f"--cert={self.cert(name)}", f"--key={self.key(name)}"]

    def client_context(self, name: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.cert())
        context.load_cert_chain(self.cert(name), self.key(name))
        return context

    def _request(self, name: str, common_name: str, *arguments: str) -> None:
        self._openssl("req", *self.key_kind, "-nodes", "-keyout", f"{name}.key", "-subj", f"/CN={common_name}", *arguments)

    def _ca(self, *arguments: str) -> None:
        self._openssl("ca", "-config", "ca.cnf", *arguments)

    def _openssl(self, *arguments: str) -> None:
        done = subprocess.run(["openssl", *arguments], cwd=self.folder, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
