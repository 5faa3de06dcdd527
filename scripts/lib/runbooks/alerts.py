"""Scenes of the smaller faults in alerts.md. scripts/monitoring tests that their alerts fire."""

import os

from .site import Site
from .stage import ALWAYS_OPEN, DRILL, SATURDAY_DRILL, WEEKDAYS, Follow, create_cluster, open_drill, scene


@scene("alerts")
def primary_loses_one_node_and_then_two(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.power_off("3")
    site.wait_for("NODE_UNREACHABLE")
    follow("A node is down")
    site.power_off("2")
    site.wait_for("CENTRE_UNREACHABLE", "tidemark status --node 1")
    follow("No leader")
    site.aliases = {"east-1:7447": site.address(4)}
    follow("A node is stalled or not ready")


@scene("alerts", at="2030-06-08 09:00")
def one_clock_is_ahead(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.power_off("6")
    right = site.variables["FAKETIME"]
    site.variables["FAKETIME"] = f"{int(right) + 5:+}"
    site.start("6")
    site.variables["FAKETIME"] = right
    site.wait_for("CLOCK_OFFSET")
    follow("Clock offset")


@scene("alerts")
def relay_witness_and_nodes_are_down(site: Site, follow: Follow) -> None:
    # Nothing listens on the relay's port, which is one of the site's own.
    relay = f'[mail.smtp]\nhost = "127.0.0.1"\nport = {site.port + 90}\n'
    site.write("settings.toml", f'[mail]\nfrom = "no-reply@example.net"\n{relay}')
    create_cluster(site, nodes=1, witness="automatic", flags="--node-settings settings.toml")
    follow("Mail is not delivered")
    site.power_off("witness")
    site.wait_for("(?s)WITNESS_UNUSABLE.*AUTOMATIC_PROMOTION_OFF")
    follow("Automatic promotion is off")
    site.power_off("1", "2")
    site.write("portal.key", os.urandom(32).hex())
    site.write(
        "portal.toml",
        f'listen = "{site.address(80)}"\nhealth.listen = "{site.address(81)}"\n'
        f'public_url = "http://localhost:{site.port + 80}"\n'
        'profile = "cluster/profile.toml"\ncookie_key = "portal.key"\n',
    )
    site.start("portal")
    site.aliases = {"east-gateway:8402": site.address(81)}
    site.wait_for("no connection", "curl -s http://east-gateway:8402/readyz")
    follow("A portal is not ready")


@scene("alerts", at="2030-06-08 09:00")
def list_expires_and_drill_is_missed(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1, timetable=ALWAYS_OPEN + SATURDAY_DRILL)
    site.write("revoked", "")
    site.write("number", "01\n")
    site.write("ca.cnf", "[cards]\ndatabase = revoked\ncrlnumber = number\ndefault_md = default\n")
    publish = (
        "openssl ca -gencrl -config ca.cnf -name cards -crldays 1 "
        "-cert cluster/ca/card.pem -keyfile cluster/ca/card.key -out cards.crl"
    )
    site.shell(publish)
    site.cli("revocation set cards.crl")
    site.set_clocks("2030-06-09 12:00")
    site.wait_until_protected()
    site.shell(publish)
    follow("Revocation lists")
    follow("No drill has passed")


@scene("alerts", at="2030-06-08 21:50")
def secondary_is_lost_before_the_rollover(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1, timetable=WEEKDAYS + SATURDAY_DRILL)
    open_drill(site)
    site.cli(f"session close {DRILL} --confirm {DRILL}")
    site.power_off("2")
    site.wait_for("CENTRE_UNREACHABLE")
    follow("The rollover is overdue")
