"""Scenes in which accounts are saved to a file, or come from one."""

import json
import shutil
from pathlib import Path

from .site import EAST, WEST, Site
from .stage import Follow, create_cluster, register_script, scene

REALM = Path(__file__).parents[3] / "crates/import-files/tests/fixtures/keycloak-26.json"
# Nobody has its private key.
RECIPIENT = "age1wpwa8n3a8n3lhp5wyetmv2w5dp3xnzznag82h4p98hsvpsjc0gzsrydmv0"
HASH = "$argon2id$v=19$m=19456,t=2,p=1$3YFkyh3ST58talVA09qCfA$XZA9+j8JgGbLz0ME+ojMaTK18MD3/WFM+V5zdl4LUKE"
APP = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"
LEAVERS = f"""\
participant,id,class,name,login_name,roles,leaving_date,password_hash,totp_secret,card,card_password_phc
C00001,ANN,user,Ann Lee,ann.lee,payments/dealer,,"{HASH}",{APP},,
C00001,BEN,user,Ben Ho,,payments/dealer,,"{HASH}",{APP},,
C00001,EVA,user,Eva Ng,,,2099-06-30,"{HASH}",{APP},,
C00001,KIM,user,Kim Lau,,,,,,K100000011,"{HASH}"
"""


@scene("backup", at="2030-06-08 09:00")
def by_hand_and_hourly(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    follow("Take one by hand")
    follow("Verify")
    register_script(site, "backup")
    follow("Back up every hour")


@scene("recover")
def firm_is_deleted(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.approve("participant delete C00001 --reason 'has left' --confirm C00001")
    follow("Steps")
    follow("Verify")


@scene("restore")
def both_centres_are_lost(site: Site, follow: Follow) -> None:
    create_cluster(site)
    site.cli("account suspend ADA --reason 'phone stolen'")
    follow("Steps", through="audit export")
    site.power_off(*EAST, *WEST)
    follow("Steps", through="certificate request")
    for operator in "bob", "carol":
        site.cli(f"certificate request operator/{operator} --dir tidemark")
    site.shell("mkdir requests && cp tidemark/operators/*.csr requests")
    site.write("settings.toml", '[mail]\nfrom = "no-reply@example.net"\n')
    site.aliases = {
        "east-1,east-2,east-3,west-1,west-2,west-3 --port 7443": f"127.0.0.1 --port {site.port}",
        "witness:7446": site.address(70),
    }
    follow("Steps", through="backup restore")
    site.shell("tar -C restored -c ca/peer.pem operators | tar -C tidemark -x")
    site.cluster = "restored"
    site.variables["TIDEMARK_PROFILE"] = "tidemark/operators/alice.profile.toml"
    site.start("witness", *EAST, *WEST)
    site.wait_until_protected()
    site.cli(
        "script approve --set-up tidemark/operators/set-up.toml --reason restore "
        "--profile tidemark/operators/bob.profile.toml"
    )
    follow("Steps")
    follow("Verify")


@scene("keycloak")
def realm_moves_in(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1, flags="--portal-url https://login.example.com")
    (site.folder / "export").mkdir()
    shutil.copy(REALM, site.folder / "export/firm-realm.json")
    follow("Steps")
    follow("Verify")


@scene("restore-drill", at="2030-06-09 04:15")
def backup_is_rehearsed(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.approve("canary enable --reason drills")
    register_script(site, "restore")
    header = "participant,id,class,name,password_hash,totp_secret"
    site.write("people.csv", f'{header}\nC00001,ANN,user,Ann,"{HASH}",{APP}\n')
    site.approve("account import people.csv")
    site.shell("mkdir backups && cp cluster/nodes/1/keys.toml .")
    follow("Grant it, once a year")

    def run_jobs(suspend: bool) -> None:
        """Stores a backup under the name that the job would give it, and exports the trail."""
        cluster = json.loads(site.cli("status --output json"))["cluster"]
        name = f"tidemark-{cluster[:8]}-20300609T04150{int(suspend)}.000Z.backup"
        site.cli(f"backup take --out backups/{name} --reason hourly")
        if suspend:
            site.cli("account suspend ADA --reason 'has left'")
        site.shell("rm -f latest.audit")
        site.cli("audit export latest.audit")

    run_jobs(suspend=False)
    follow("The first run")
    run_jobs(suspend=True)
    follow("Run it")
    follow("Verify")


@scene("leave")
def firm_moves_out(site: Site, follow: Follow) -> None:
    create_cluster(site, nodes=1)
    site.approve(
        "application register payments --issuer https://login.example.com --role dealer --require-role "
        "--redirect-uri https://payments.example.com/callback --reason set-up"
    )
    site.write("people.csv", LEAVERS)
    site.approve("account import people.csv")
    site.write("exit.pub", RECIPIENT)
    shutil.copy(site.folder / "cluster/nodes/1/keys.toml", site.folder)
    follow("Steps", through="backup take")
    site.cli("account stolen BEN --reason phished")
    follow("Steps")
    follow("Another product")
