"""Authorities and certificates of a test's own, by the program `openssl`."""

import datetime
import itertools
import pathlib
import ssl
import subprocess
import typing

SETTINGS = """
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
EC = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]


class Pair(typing.NamedTuple):
    """The certificate is followed by that of the authority which has signed it."""

    certificate: pathlib.Path
    key: pathlib.Path
    ends: datetime.datetime

    @property
    def der(self):
        return ssl.PEM_cert_to_DER_cert("".join(self.certificate.read_text().partition("-----END CERTIFICATE-----")[:2]))


class Authority:
    """Clients know only its root. It signs by a second certificate, as public ones do."""

    def __init__(self, folder):
        self.folder = folder
        self.numbers = itertools.count()
        self.root = folder / "root.pem"
        (folder / "settings").write_text(SETTINGS)
        (folder / "index").touch()
        self.openssl("req", "-x509", *EC, "-nodes", "-days", "2", "-subj", "/CN=root", "-addext", "keyUsage=critical,keyCertSign",
                     "-keyout", "root.key", "-out", "root.pem")
        self.sign("signer", "root", EC, ["basicConstraints=critical,CA:true", "keyUsage=critical,keyCertSign"], -1, 365)

    def intermediate(self, begins, ends):
        """Another certificate for the same signer, in PEM."""
        self.sign("other", "root", ["-key", "signer.key"], ["basicConstraints=critical,CA:true", "keyUsage=critical,keyCertSign"],
                  begins, ends, subject="signer")
        return (self.folder / "other.pem").read_text()

    def openssl(self, *arguments):
        subprocess.run(["openssl", *arguments], cwd=self.folder, check=True, capture_output=True)

    def sign(self, name, signer, kind, extensions, begins, ends, subject=None):
        now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
        first, last = (now + datetime.timedelta(days=days) for days in (begins, ends))
        self.openssl("req", "-new", *kind, "-nodes", "-subj", f"/CN={subject or name}", "-keyout", f"{name}.key", "-out", "request",
                     *(word for extension in extensions for word in ("-addext", extension)))
        self.openssl("ca", "-batch", "-notext", "-config", "settings", "-cert", f"{signer}.pem", "-keyfile", f"{signer}.key", "-in", "request",
                     "-out", f"{name}.pem", "-startdate", f"{first:%Y%m%d%H%M%SZ}", "-enddate", f"{last:%Y%m%d%H%M%SZ}")
        return last

    def pair(self, names="IP:127.0.0.1,DNS:localhost", begins=-1, ends=89, kind=EC, common_name=None):
        """`begins`, `ends`: days from now."""
        name = common_name or f"pair-{next(self.numbers)}"
        last = self.sign(name, "signer", kind, [f"subjectAltName={names}"] if names else [], begins, ends)
        certificate = self.folder / f"{name}.pem"
        certificate.write_text(certificate.read_text() + (self.folder / "signer.pem").read_text())
        return Pair(certificate, self.folder / f"{name}.key", last)

    def context(self):
        return ssl.create_default_context(cafile=self.root)
