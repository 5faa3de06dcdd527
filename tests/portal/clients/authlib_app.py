"""A Flask application that logs people in with authlib. Its arguments are in the environment."""

import os
from typing import Any

from authlib.integrations.flask_client import OAuth
from flask import Flask, redirect, render_template_string, session, url_for
from werkzeug import Response

PAGE = """<!doctype html><html lang="en"><title>authlib</title>
<p>Logged in as <span id="name">{{ name }}</span> (<span id="sub">{{ sub }}</span>).
<a id="refresh" href="/refresh">Refresh</a> <a id="logout" href="/logout">Log out</a>"""

app = Flask(__name__)
app.secret_key = os.urandom(32)
# The registry returns a client of any kind, or None.
registry: Any = OAuth(app)
tidemark = registry.register(
    "tidemark",
    client_id=os.environ["CLIENT_ID"],
    client_secret=os.environ["CLIENT_SECRET"],
    server_metadata_url=os.environ["DISCOVERY_URL"],
    client_kwargs={
        "scope": "openid profile",
        "code_challenge_method": "S256",
        "token_endpoint_auth_method": "client_secret_post",
    },
)


@app.get("/")
def home() -> Any:
    if "token" not in session:
        return tidemark.authorize_redirect(url_for("callback", _external=True))
    userinfo = tidemark.get(tidemark.server_metadata["userinfo_endpoint"], token=session["token"])
    if userinfo.status_code == 401:
        session.clear()
        return redirect("/")
    return render_template_string(PAGE, **userinfo.json())


@app.get("/callback")
def callback() -> Response:
    session["token"] = tidemark.authorize_access_token()
    return redirect("/")


@app.get("/refresh")
def refresh() -> Response:
    old = session["token"]
    new = tidemark.fetch_access_token(grant_type="refresh_token", refresh_token=old["refresh_token"])
    session["token"] = {**old, **new}
    return redirect("/")


@app.get("/logout")
def logout() -> Any:
    return tidemark.logout_redirect(
        post_logout_redirect_uri=url_for("logged_out", _external=True),
        id_token_hint=session.pop("token")["id_token"],
    )


@app.get("/logged-out")
def logged_out() -> str:
    tidemark.validate_logout_response()
    return "You have logged out."


if __name__ == "__main__":
    tls = (os.environ["TLS_CERTIFICATE"], os.environ["TLS_KEY"])
    app.run(os.environ["HOST"], int(os.environ["PORT"]), ssl_context=tls)
