"""Creates certificate authorities and certificates for tests with the `openssl` command."""

import datetime
import itertools
import pathlib
import ssl
import subprocess
import typing

OPENSSL_CONFIG = """
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
copy_extensions = copy
policy = any
[any]
commonName = supplied
"""
EC_KEY_OPTIONS = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]


class KeyPair(typing.NamedTuple):
    """A certificate and its private key. The certificate file also contains the intermediate certificate that signed it."""

    certificate: pathlib.Path
    key: pathlib.Path
    not_after: datetime.datetime

    @property
    def der(self):
        return ssl.PEM_cert_to_DER_cert("".join(self.certificate.read_text().partition("-----END CERTIFICATE-----")[:2]))


class Authority:
    """A certificate authority. Like a public CA, it signs with an intermediate certificate, and clients trust only its root."""

    def __init__(self, directory):
        self.directory = directory
        self.numbers = itertools.count()
        self.root = directory / "root.pem"
        (directory / "settings").write_text(OPENSSL_CONFIG)
        (directory / "index").touch()
        self.openssl(
            "req",
            "-x509",
            *EC_KEY_OPTIONS,
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=root",
            "-addext",
            "keyUsage=critical,keyCertSign",
            "-keyout",
            "root.key",
            "-out",
            "root.pem",
        )
        self.sign("signer", "root", EC_KEY_OPTIONS, ["basicConstraints=critical,CA:true", "keyUsage=critical,keyCertSign"], -1, 365)

    def intermediate(self, valid_from_days, valid_until_days):
        """Issues another certificate for the intermediate's key and returns it as PEM."""
        self.sign(
            "other",
            "root",
            ["-key", "signer.key"],
            ["basicConstraints=critical,CA:true", "keyUsage=critical,keyCertSign"],
            valid_from_days,
            valid_until_days,
            subject="signer",
        )
        return (self.directory / "other.pem").read_text()

    def openssl(self, *arguments):
        subprocess.run(["openssl", *arguments], cwd=self.directory, check=True, capture_output=True)

    def sign(self, name, signer, key_options, extensions, valid_from_days, valid_until_days, subject=None):
        now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
        not_before, not_after = (now + datetime.timedelta(days=days) for days in (valid_from_days, valid_until_days))
        self.openssl(
            "req",
            "-new",
            *key_options,
            "-nodes",
            "-subj",
            f"/CN={subject or name}",
            "-keyout",
            f"{name}.key",
            "-out",
            "request",
            *(word for extension in extensions for word in ("-addext", extension)),
        )
        self.openssl(
            "ca",
            "-batch",
            "-notext",
            "-config",
            "settings",
            "-cert",
            f"{signer}.pem",
            "-keyfile",
            f"{signer}.key",
            "-in",
            "request",
            "-out",
            f"{name}.pem",
            "-startdate",
            f"{not_before:%Y%m%d%H%M%SZ}",
            "-enddate",
            f"{not_after:%Y%m%d%H%M%SZ}",
        )
        return not_after

    def pair(self, names="IP:127.0.0.1,DNS:localhost", valid_from_days=-1, valid_until_days=89, key_options=EC_KEY_OPTIONS, common_name=None):
        """Issues a leaf certificate. The validity bounds are in days from now."""
        name = common_name or f"pair-{next(self.numbers)}"
        not_after = self.sign(name, "signer", key_options, [f"subjectAltName={names}"] if names else [], valid_from_days, valid_until_days)
        certificate = self.directory / f"{name}.pem"
        certificate.write_text(certificate.read_text() + (self.directory / "signer.pem").read_text())
        return KeyPair(certificate, self.directory / f"{name}.key", not_after)

    def context(self):
        return ssl.create_default_context(cafile=self.root)
