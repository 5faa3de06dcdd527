"""The actions of people and of their card authority."""

import asyncio
import base64
import hashlib
import html
import json
import re
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from urllib.parse import parse_qs, urlencode, urljoin, urlsplit

from identity_bench.processes import run
from identity_bench.provider import CLIENT_ID, PASSWORD, REDIRECT_URI, Person
from identity_bench.web import FORM, ORIGIN, Answers, Browser, Connection, Page, Response

from .site import CARD, PORTAL, Site

RESIDENT = Person(0, seed=b"twenty bytes of seed")
# More people than the mail backlog's limit, none of whom has set up 2FA.
NEWCOMERS = [Person(number) for number in range(1, 26)]
CARD_CA = "cluster/ca/card"


def import_people(site: Site) -> None:
    digest = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"saltsaltsaltsalt", 1000)
    hashed = f"pbkdf2_sha256$1000$saltsaltsaltsalt${base64.b64encode(digest).decode()}"
    rows = ["participant,id,class,name,email,password_hash,totp_secret"]
    for person in (RESIDENT, *NEWCOMERS):
        seed = base64.b32encode(person.seed).decode()
        rows.append(f"C1,{person.user_id},user,Some Body,{person.email},{hashed},{seed}")
    site.write("accounts.csv", "\n".join(rows))
    site.write("firms.csv", "participant,name\nC1,Harbour Securities\n")
    site.approve("account import accounts.csv --participants=firms.csv --reason=test")


def log_in_to_an_application(site: Site) -> None:
    """Registers an OpenID Connect client, and logs the resident in to it."""
    registered = site.approve(
        f"application register {CLIENT_ID} --issuer={ORIGIN} --redirect-uri={REDIRECT_URI} --waive-pkce "
        f"--backchannel-logout-uri={site.outside_url}/logout --reason=test --output=json"
    )
    client = {"client_id": CLIENT_ID, "redirect_uri": REDIRECT_URI}
    answers: Answers = {"user_id": RESIDENT.user_id, "password": PASSWORD, "code": RESIDENT.code}

    async def log_in() -> None:
        query = urlencode(client | {"response_type": "code", "scope": "openid", "state": "s", "nonce": "n"})
        with Connection(site.port + PORTAL) as connection:
            browser, start = Browser(RESIDENT.address), f"{ORIGIN}/oauth2/authorize?{query}"
            url, _ = await browser.navigate(connection, start, REDIRECT_URI, answers)
            form = client | {
                "grant_type": "authorization_code",
                "code": parse_qs(urlsplit(url).query)["code"][0],
                "client_secret": json.loads(registered)["client_secret"],
            }
            (await connection.request(f"{ORIGIN}/oauth2/token", FORM, urlencode(form))).json()

    asyncio.run(log_in())


def present_card(site: Site) -> None:
    """Begins a login at the portal, and presents a genuine card to the card listener."""
    issue = (
        f"openssl req -x509 -CA {CARD_CA}.pem -CAkey {CARD_CA}.key -newkey ec -nodes -keyout card.key "
        "-pkeyopt ec_paramgen_curve:P-256 -out card.pem -subj /serialNumber=K1 "
        "-addext basicConstraints=CA:FALSE -addext keyUsage=digitalSignature "
        "-addext extendedKeyUsage=clientAuth"
    )
    run(*issue.split(), cwd=site.folder)

    async def begin_login() -> str:
        browser = Browser(RESIDENT.address)
        with Connection(site.port + PORTAL) as connection:

            async def visit(url: str, body: str | None = None) -> Response:
                response = await browser.request(connection, urljoin(f"{ORIGIN}/", url), body)
                return await visit(response.headers["location"]) if response.status == 303 else response

            links = Page(await visit("/")).links
            option = next(link for link in links if "option=" in link and "otp" not in link)
            form = next(form for form in Page(await visit(option)).forms if "password" in form.inputs)
            typed = {"user_id": RESIDENT.user_id, "password": PASSWORD}
            page = await visit(urljoin(option, form.action), urlencode(form.values | typed))
        if not (link := re.search(r'id="card-link" href="https://[^/]+([^"]+)', page.text)):
            raise page.unexpected("without a link to the card listener")
        return html.unescape(link[1])

    tls = ssl.create_default_context(cafile=site.folder / "cluster/ca/peer.pem")
    tls.load_cert_chain(site.folder / "card.pem", site.folder / "card.key")
    with closing(HTTPSConnection("127.0.0.1", site.port + CARD, timeout=10, context=tls)) as listener:
        listener.request("GET", asyncio.run(begin_login()))
        listener.getresponse().read()


def publish_revocation_list(site: Site, valid_s: int) -> None:
    """Signs the next list, and puts it on the download server."""
    if not (site.folder / "crl.cnf").exists():
        site.write("crl.cnf", "[ca]\ndefault_ca = card\n[card]\ndatabase = index\ncrlnumber = number\n")
        site.write("index", "")
        site.write("number", "01\n")
    sign = f"openssl ca -gencrl -config crl.cnf -cert {CARD_CA}.pem -keyfile {CARD_CA}.key -md sha256"
    site.outside.revocation_list = run(*sign.split(), "-crlsec", valid_s, cwd=site.folder).encode()
