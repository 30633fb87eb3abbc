"""Which nodes a client trusts, and how it logs in.

1. A token is only sent with TLS.
2. No error and no `repr` contains a token or a private key.
3. The files are read again while the client is in use, so that keys and tokens can be replaced. A file that is missing
   or half written then leaves the old content in use.
"""

from __future__ import annotations

import codecs
import functools
import os
import re
import ssl
import stat
import time
from typing import Union

import grpc

from . import _check as check
from .errors import InvalidArgument

Path = Union[str, "os.PathLike[str]"]

#: Seconds after which the files are read again, at the next call.
READ_EVERY = 1.0
#: The largest file, in bytes. A bundle of all public authorities fits.
FILE_BYTES = 1 << 20
#: The group may read a key file, because Kubernetes gives a Secret to a pod in that way. Nodes have the same rule.
FORBIDDEN_MODE = 0o027

_SECTION = re.compile(r"-----BEGIN ([A-Z ]+)-----([A-Za-z0-9+/=\s]+)-----END \1-----")


class Credentials:
    """The arguments of `Client` that have the same names. Raises `InvalidArgument` if they can't be used.

    Threads can use it at the same time.
    """

    def __init__(
        self,
        ca_file: Path | None = None,
        tls: bool = False,
        token: str | None = None,
        token_file: Path | None = None,
        cert_file: Path | None = None,
        cert_key_file: Path | None = None,
        key_file: Path | None = None,
        from_env: bool = False,
    ) -> None:
        if from_env:
            # A node goes by the token if a call has one, so a token of the environment would hide a given certificate.
            if cert_file is None and cert_key_file is None and key_file is None:
                cert_file, cert_key_file = _variable("CERT_FILE"), _variable("CERT_KEY_FILE")
                if token is None and token_file is None:
                    token = _variable("TOKEN")
                    token_file = None if token else _variable("TOKEN_FILE")
            ca_file, key_file = ca_file or _variable("CA_FILE"), key_file or _variable("KEY_FILE")
            tls = tls or _flag("TLS")
        if token is not None and token_file is not None:
            raise InvalidArgument("token and token_file are both given, must be only one of them")
        if (cert_file is None) != (cert_key_file is None):
            raise InvalidArgument("only one of cert_file and cert_key_file is given, must be both")
        self.has_tls = bool(tls) or ca_file is not None or key_file is not None
        if not self.has_tls and any(login is not None for login in (token, token_file, cert_file)):
            raise InvalidArgument(
                "a token or a certificate is only sent with TLS: give the cluster's ca.pem as ca_file, or tls=True if "
                "the system trusts the certificates of the nodes"
            )
        self._system = _system_authorities() if tls else ""
        self._ca_file = _File.of("ca_file", ca_file)
        self._token_file = _File.of("token_file", token_file)
        self._cert_file = _File.of("cert_file", cert_file)
        self._cert_key_file = _File.of("cert_key_file", cert_key_file)
        self._key_file = _File.of("key_file", key_file)
        #: What each call carries.
        self.metadata = () if token is None else _bearer("token", check.string("token", token))
        self._channel: grpc.ChannelCredentials | None = None
        self._pem: tuple[str, str, str] | None = None
        self._read_token()
        self._read_certificates()
        self._read_at = time.monotonic()

    def for_channel(self) -> grpc.ChannelCredentials | None:
        """What a channel needs for TLS, or None for plain text. It is another object after a certificate has changed.
        gRPC can't give that to a channel that exists, so the caller must make new channels then."""
        if self.has_tls and (now := time.monotonic()) >= self._read_at + READ_EVERY:
            self._read_at = now
            for read in (self._read_token, self._read_certificates):
                try:
                    read()
                except InvalidArgument:
                    pass
        return self._channel

    def _read_token(self) -> None:
        if self._token_file:
            self.metadata = _bearer(str(self._token_file), self._token_file.text())

    def _read_certificates(self) -> None:
        if not self.has_tls:
            return
        trusted = "".join(self._ca_file.sections("CERTIFICATE")) if self._ca_file else ""
        chain = key = ""
        if self._key_file:
            # The certificate of the cluster's authority is also that of an administrator.
            certificates, key = self._key_file.cluster_key()
            trusted, chain = trusted + "".join(certificates), certificates[0]
        if self._cert_file and self._cert_key_file:
            chain = "".join(self._cert_file.sections("CERTIFICATE"))
            key = self._cert_key_file.sections("PRIVATE KEY")[0]
        if (trusted, chain, key) != self._pem:
            if self._cert_file and self._cert_key_file and self._cert_key_file.is_key_of_another(self._cert_file):
                raise InvalidArgument(f"{self._cert_key_file} is not the key of {self._cert_file}")
            # If the system has no authorities that Python finds, None selects those that come with gRPC.
            roots = (trusted + self._system).encode() or None
            self._channel = grpc.ssl_channel_credentials(roots, key.encode() or None, chain.encode() or None)
            self._pem = trusted, chain, key


class _File:
    """A file that an argument names."""

    def __init__(self, argument: str, path: Path) -> None:
        if not isinstance(path, (str, os.PathLike)):
            raise TypeError(f"{argument} is of type {type(path).__name__}, must be str or a path")
        self._argument = argument
        # The program may change its directory before the file is read again.
        self._path = os.path.abspath(path)
        #: What a pipe has brought. To open it again would wait for ever.
        self._piped: tuple[bytes, int] | None = None

    @staticmethod
    def of(argument: str, path: Path | None) -> _File | None:
        return None if path is None else _File(argument, path)

    def __str__(self) -> str:
        if re.search(r"qrl_[0-9a-f]{8}_|-----BEGIN", self._path):
            return f"{self._argument}, which must be the name of a file and not its content,"
        return f"{self._argument} {self._path}"

    def _open(self) -> tuple[bytes, int]:
        try:
            with open(self._path, "rb") as file:
                content, mode = file.read(FILE_BYTES + 1), os.fstat(file.fileno()).st_mode
        except OSError as error:
            raise InvalidArgument(f"{self} can't be read: {error.strerror}") from None
        if not stat.S_ISREG(mode):
            self._piped = content, mode
        return content, mode

    def _read(self) -> tuple[str, int]:
        """Returns the text and the permissions."""
        content, mode = self._piped or self._open()
        if len(content) > FILE_BYTES:
            raise InvalidArgument(f"{self} is over the limit of {FILE_BYTES} bytes")
        # `>` in Windows PowerShell writes UTF-16.
        encoding = "utf-16" if content.startswith(codecs.BOM_UTF16_LE) else "utf-8"
        return content.decode(encoding, errors="replace"), mode & 0o777

    def text(self) -> str:
        return self._read()[0]

    def sections(self, label: str) -> list[str]:
        found = _sections(self.text(), label)
        if not found:
            raise InvalidArgument(f"{self} has no complete section `BEGIN {label}`, must be a file in PEM format")
        return found

    def is_key_of_another(self, certificate: _File) -> bool:
        """Whether this private key surely does not belong to the certificate, as when only one of them is renewed yet.
        gRPC would find that out only when it connects."""
        try:
            if not self._piped and not certificate._piped:
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(certificate._path, self._path, password="")
        except OSError as error:
            return getattr(error, "reason", "") == "KEY_VALUES_MISMATCH"
        return False

    def cluster_key(self) -> tuple[list[str], str]:
        """Returns all certificates, and the private key of the first one."""
        text, mode = self._read()
        certificates, keys = _sections(text, "CERTIFICATE"), _sections(text, "PRIVATE KEY")
        if not keys or len(certificates) != len(keys):
            raise InvalidArgument(f"{self} is no cluster key, or is incomplete: give cluster.key, not ca.pem")
        if mode & FORBIDDEN_MODE and os.name == "posix":
            raise InvalidArgument(
                f"{self} has mode {mode:o}, so other users can read or change it, and whoever reads it is an "
                "administrator: run `chmod 600` on it"
            )
        return certificates, keys[0]


def _sections(text: str, label: str) -> list[str]:
    """The sections of a PEM file whose label ends with `label`, without the spaces that gRPC would refuse."""
    sections = []
    for found, body in _SECTION.findall(text):
        if found.endswith(label) and "ENCRYPTED" not in found:
            lines = "\n".join(re.findall(".{1,64}", "".join(body.split())))
            sections.append(f"-----BEGIN {found}-----\n{lines}\n-----END {found}-----\n")
    return sections


def _bearer(source: str, text: str) -> tuple[tuple[str, str], ...]:
    token = text.lstrip("\ufeff").strip()
    # A proxy may want a token of its own, which can be any word.
    if not re.fullmatch("qrl_[0-9a-f]{8}_[0-9a-f]{64}|(?!qrl_)[!-~]+", token):
        raise InvalidArgument(f"{source} is no complete token: give the one line that `quoral user add` has printed")
    return (("authorization", f"Bearer {token}"),)


@functools.cache
def _system_authorities() -> str:
    """gRPC has a list of its own, which lacks the authorities that a company has added to the system."""
    certificates = ssl.create_default_context().get_ca_certs(binary_form=True)
    return "".join(map(ssl.DER_cert_to_PEM_cert, certificates))


def _variable(name: str) -> str | None:
    return os.environ.get(f"QUORAL_{name}") or None


def _flag(name: str) -> bool:
    value = (_variable(name) or "0").strip().lower()
    if value in ("1", "true", "yes", "on"):
        return True
    if value in ("0", "false", "no", "off"):
        return False
    raise InvalidArgument(f"QUORAL_{name} must be true or false")
