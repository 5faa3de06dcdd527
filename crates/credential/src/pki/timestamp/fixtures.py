#!/usr/bin/env python3
"""Writes fixtures.toml: responses of timestamp authorities, each with its expected result.

Run it in this folder, with `openssl` and the `cryptography` package installed. The cases named
"openssl" come from `openssl ts -reply`. The others are assembled here, because it cannot make them.
"""

import base64
import hashlib
import json
import re
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose
from cryptography.x509.oid import NameOID

# The request of tests.rs. The nonce's top bit is set, so DER adds a zero byte.
HASH, NONCE = bytes([7] * 32), 0x8000_0000_0000_0001
TIME = "20230610100000Z"
SHA256, SHA384 = "2.16.840.1.101.3.4.2.1", "2.16.840.1.101.3.4.2.2"
TST_INFO, DATA = "1.2.840.113549.1.9.16.1.4", "1.2.840.113549.1.7.1"
NULL, TRUE = b"\x05\x00", b"\x01\x01\xff"
Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@dataclass
class Holder:
    key: Key
    certificate: x509.Certificate

    def der(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.DER)

    def pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)


def issue(
    name: str,
    issuer: Holder | None,
    *,
    key: Key | None = None,
    is_ca: bool = False,
    purposes: Sequence[x509.ObjectIdentifier] = (Purpose.TIME_STAMPING,),
    critical: bool = True,
    usage: int = 0,
    years: tuple[int, int] = (2020, 2099),
) -> Holder:
    """Issues a certificate. `usage` is the number of its one key usage bit."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject,
        subject,
        key.public_key(),
        x509.random_serial_number(),
        datetime(years[0], 1, 1, tzinfo=timezone.utc),
        datetime(years[1], 1, 1, tzinfo=timezone.utc),
    )
    bits = [bit == (5 if is_ca else usage) for bit in range(9)]
    builder = builder.add_extension(x509.KeyUsage(*bits), True)
    builder = builder.add_extension(x509.BasicConstraints(is_ca, None), True)
    if purposes:
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical)
    return Holder(key, builder.sign(issuer.key if issuer else key, hashes.SHA256()))


def tlv(tag: int, *parts: bytes) -> bytes:
    body = b"".join(parts)
    size = len(body).to_bytes(max(1, (len(body).bit_length() + 7) // 8), "big")
    return bytes([tag]) + (size if len(body) < 128 else bytes([128 + len(size)]) + size) + body


def indefinite(tag: int, *parts: bytes) -> bytes:
    return bytes([tag, 128]) + b"".join(parts) + b"\0\0"


def seq(*parts: bytes) -> bytes:
    return tlv(0x30, *parts)


def integer(value: int) -> bytes:
    return tlv(2, value.to_bytes(value.bit_length() // 8 + 1, "big"))


def oid(text: str) -> bytes:
    first, second, *rest = map(int, text.split("."))
    body = b""
    for arc in [first * 40 + second, *rest]:
        shifts = range((max(arc.bit_length(), 1) - 1) // 7 * 7, -1, -7)
        body += bytes((arc >> shift) & 127 | (128 if shift else 0) for shift in shifts)
    return tlv(6, body)


ROOT = issue("Root", None, is_ca=True, purposes=())
CA = issue("Timestamp CA", ROOT, is_ca=True, critical=False)
TSA = issue("TSA", ROOT)
BELOW = issue("TSA", CA)
RSA = issue("TSA", CA, key=rsa.generate_private_key(65537, 2048))
P384 = issue("TSA", ROOT, key=ec.generate_private_key(ec.SECP384R1()))
OTHER = issue("Other root", None, is_ca=True, purposes=())
REQUEST = seq(integer(1), seq(seq(oid(SHA256), NULL), tlv(4, HASH)), integer(NONCE), TRUE)


def openssl(signer: Holder, chain: Sequence[Holder] = (), **settings: str) -> bytes:
    key = signer.key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    files = {"key": key, "pem": signer.pem(), "query": REQUEST, "serial": b"7F" * 20 + b"\n"}
    settings = {
        "serial": "serial",
        "signer_cert": "pem",
        "signer_key": "key",
        "signer_digest": "sha256",
        "ess_cert_id_alg": "sha256",
        "digests": "sha256",
        "default_policy": "2.999.1",
    } | settings
    if chain:
        files["chain"], settings["certs"] = b"".join(one.pem() for one in chain), "chain"
    files["conf"] = "\n".join(["[t]", *(f"{k} = {v}" for k, v in settings.items())]).encode()
    with tempfile.TemporaryDirectory() as folder:
        for name, content in files.items():
            Path(folder, name).write_bytes(content)
        command = ["openssl", "ts", "-reply", "-config", "conf", "-section", "t"]
        command += ["-queryfile", "query"]
        return subprocess.run(command, cwd=folder, check=True, capture_output=True).stdout


def assemble(
    signer: Holder = TSA,
    *,
    certificates: Sequence[bytes] | None = None,
    key: Key | None = None,
    status: int = 0,
    version: int = 1,
    time: str = TIME,
    imprint: tuple[str, bytes] = (SHA256, HASH),
    nonce: bytes = integer(NONCE),
    content_type: str = TST_INFO,
    signed_type: str = TST_INFO,
    backdated: bool = False,
    v1: Holder | None = None,
    v2: bool = True,
    algorithm: str = "1.2.840.10045.4.3.2",
    signers: int = 1,
    ber: bool = False,
) -> bytes:
    """Builds a response. Its signed attributes are not sorted, and an RSA key signs with PSS."""
    message = seq(seq(oid(imprint[0])), tlv(4, imprint[1]))
    head = [integer(version), oid("2.999.1"), message, integer(1)]
    info = seq(*head, tlv(0x18, time.encode()), nonce)
    values = {"4": tlv(4, hashlib.sha256(info).digest()), "3": oid(signed_type)}
    if v1:
        values["16.2.12"] = seq(seq(seq(tlv(4, hashlib.sha1(v1.der()).digest()))))
    if v2:
        values["16.2.47"] = seq(seq(seq(tlv(4, hashlib.sha256(signer.der()).digest()))))
    attributes = [seq(oid(f"1.2.840.113549.1.9.{k}"), tlv(0x31, v)) for k, v in values.items()]
    key, signed, sha256 = key or signer.key, tlv(0x31, *attributes), seq(oid(SHA256))
    if isinstance(key, rsa.RSAPrivateKey):
        pss = padding.PSS(padding.MGF1(hashes.SHA256()), 32)
        mask = tlv(0xA1, seq(oid("1.2.840.113549.1.1.8"), sha256))
        parameters = seq(tlv(0xA0, sha256), mask, tlv(0xA2, integer(32)))
        scheme = seq(oid("1.2.840.113549.1.1.10"), parameters)
        signature = key.sign(signed, pss, hashes.SHA256())
    else:
        scheme, signature = seq(oid(algorithm)), key.sign(signed, ec.ECDSA(hashes.SHA256()))
    own = signer.certificate
    name = seq(own.issuer.public_bytes(), integer(own.serial_number))
    signer_info = seq(integer(1), name, sha256, tlv(0xA0, *attributes), scheme, tlv(4, signature))
    info = info.replace(b"2023", b"2022") if backdated else info
    wrap = indefinite if ber else tlv
    octets = indefinite(0x24, tlv(4, info[:9]), tlv(4, info[9:])) if ber else tlv(4, info)
    certificates = [signer.der()] if certificates is None else certificates
    fields = [integer(3), tlv(0x31, sha256), wrap(0x30, oid(content_type), wrap(0xA0, octets))]
    fields += [wrap(0xA0, *certificates)] if certificates else []
    fields += [tlv(0xA1)] if ber else []
    fields += [tlv(0x31, signer_info * signers)]
    token = wrap(0x30, oid("1.2.840.113549.1.7.2"), wrap(0xA0, wrap(0x30, *fields)))
    return wrap(0x30, seq(integer(status)), token)


def with_chain(*chain: Holder) -> bytes:
    return assemble(chain[0], certificates=[one.der() for one in chain])


def text(data: bytes) -> str:
    return json.dumps(base64.b64encode(data).decode())


out = ["# Generated by fixtures.py.", f"request = {text(REQUEST)}"]


def case(name: str, response: bytes, error: str = "", anchor: Holder = ROOT) -> None:
    out.extend(["", "[[case]]", f'name = "{name}"', f"response = {text(response)}"])
    out.append(f"anchor = {text(anchor.der())}")
    if error:
        out.append(f"error = {json.dumps(error)}")
        return
    whole, fraction = re.findall(rb"\x18.(\d{14})\.?(\d*)Z", response, re.DOTALL)[0]
    at = datetime.strptime(whole.decode() + "+0000", "%Y%m%d%H%M%S%z")
    out.append(f"at = {int(at.timestamp()) * 1000 + int((fraction + b'000')[:3])}")


case("openssl: P-256, a 20-byte serial", openssl(TSA))
case("openssl: P-384, SHA-384", openssl(P384, signer_digest="sha384", ess_cert_id_alg="sha384"))
case(
    "openssl: rsaEncryption, SHA-512, a version 1 attribute that lists the chain",
    openssl(
        RSA, [CA, ROOT], signer_digest="sha512", ess_cert_id_alg="sha1", ess_cert_id_chain="yes"
    ),
)
case(
    "openssl: microseconds, accuracy, ordering and a name",
    openssl(TSA, clock_precision_digits="6", accuracy="secs:1", ordering="yes", tsa_name="yes"),
)
case("openssl: refusal", openssl(TSA, digests="sha512"), "status 2, badAlg, Message digest")
case("openssl: SHA-1", openssl(RSA, [CA], signer_digest="sha1"), "not supported")
for curve, holder in [("P-256", TSA), ("P-384", P384)]:
    good = openssl(holder, signer_digest="sha512")
    case(f"openssl: {curve}, SHA-512", good)
    altered = good[:-1] + bytes([good[-1] ^ 1])
    case(f"openssl: {curve}, SHA-512, altered", altered, "token's signature is invalid")
case("openssl: another CA", openssl(TSA), "CN=TSA, does not chain", OTHER)

case("one fractional digit", assemble(time="20230610100000.5Z"))
case("granted with modifications", assemble(status=1))
case("indefinite lengths, chunked content and a set of revocation lists", assemble(ber=True))
case("PSS", with_chain(RSA, CA))
case("ecPublicKey as the signature algorithm", assemble(algorithm="1.2.840.10045.2.1"))
case("both signing-certificate attributes", assemble(v1=TSA))
MIXED = [ROOT.der(), tlv(0xA1, seq(NULL)), TSA.der(), CA.der(), BELOW.der()]
case("signer last, after an attribute certificate", assemble(BELOW, certificates=MIXED))
CROSS = issue("Root", OTHER, key=ROOT.key, is_ca=True, purposes=())
case("cross-certified root", with_chain(BELOW, CA, CROSS))
case("cross-certified root, by its issuer", with_chain(BELOW, CA, CROSS), anchor=OTHER)
case("an intermediate as the anchor", assemble(BELOW), anchor=CA)
case("the signer as the anchor", assemble(), anchor=TSA)
case("signer expired after the token", assemble(issue("TSA", ROOT, years=(2020, 2024))))
case("non-repudiation as the only key usage", assemble(issue("TSA", ROOT, usage=1)))

BUSY = seq(integer(2), seq(tlv(12, b"busy\n\x1b")), tlv(3, b"\0\0\0\0\x40\0"))
case("refusal with control characters and padded bits", seq(BUSY), "status 2, systemFailure, busy")
case("waiting", assemble(status=3), "status 3")
case("granted without a token", seq(seq(integer(0))), "not an RFC 3161")
case("a web page", b"<html>Log in</html>", "not an RFC 3161")
case("another hash", assemble(imprint=(SHA256, bytes(32))), "other data")
case("another hash function", assemble(imprint=(SHA384, HASH)), "other data")
case("another nonce", assemble(nonce=integer(NONCE + 1)), "nonce differs")
case("no nonce", assemble(nonce=b""), "nonce differs")
case("version 2", assemble(version=2), "not an RFC 3161")
case("local time", assemble(time="20230610100000+0800"), "not an RFC 3161")
case("another content type", assemble(content_type=DATA), "not an RFC 3161")
case("another signed content type", assemble(signed_type=DATA), "not an RFC 3161")
case("no signer", assemble(signers=0), "not an RFC 3161")
case("two signers", assemble(signers=2), "not an RFC 3161")
case("time changed after signing", assemble(backdated=True), "token's signature is invalid")
FORGED = assemble(key=BELOW.key, certificates=[BELOW.der(), TSA.der()])
case("signed by another certificate in the token", FORGED, "token's signature is invalid")
case("no certificate", assemble(certificates=[]), "does not include")
TWIN = issue("TSA", ROOT, key=TSA.key)
case("another certificate for the key", assemble(certificates=[TWIN.der()]), "does not include")
case("no signing-certificate attribute", assemble(v2=False), "does not include")
DIFFERING = assemble(v1=TWIN, certificates=[TSA.der(), TWIN.der()])
case("signing-certificate attributes that differ", DIFFERING, "does not include")
case("no extended key usage", assemble(issue("TSA", ROOT, purposes=())), "not for timestamps")
case("usage not critical", assemble(issue("TSA", ROOT, critical=False)), "not for timestamps")
TWO = [Purpose.TIME_STAMPING, Purpose.SERVER_AUTH]
case("a second purpose", assemble(issue("TSA", ROOT, purposes=TWO)), "not for timestamps")
case("a key for key agreement", assemble(issue("TSA", ROOT, usage=4)), "not for timestamps")
case("signer expired", assemble(issue("TSA", ROOT, years=(2020, 2023))), "was not valid")
case("signer not yet valid", assemble(issue("TSA", ROOT, years=(2024, 2099))), "was not valid")
case("missing intermediate", assemble(BELOW), "does not chain")
case("own root in the token", with_chain(issue("TSA", OTHER), OTHER), "does not chain")
FALSE = issue("Root", None, is_ca=True, purposes=())
case("false root of the same name", with_chain(issue("TSA", FALSE), FALSE), "signature is invalid")
OLD = issue("Old CA", ROOT, is_ca=True, years=(2020, 2023))
case("intermediate expired", with_chain(issue("TSA", OLD), OLD), "intermediate certificate has")
WEB = issue("Web CA", ROOT, is_ca=True, purposes=[Purpose.SERVER_AUTH])
case("intermediate for web servers", with_chain(issue("TSA", WEB), WEB), "does not chain")
LEAF = issue("Leaf", ROOT)
case("issuer is no CA", with_chain(issue("TSA", LEAF), LEAF), "not permitted to sign")

Path("fixtures.toml").write_text("\n".join(out) + "\n")
