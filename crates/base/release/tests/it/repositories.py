"""Writes one case into the current directory: root.json, and the repository as it is `before` and `after`."""

import datetime
import hashlib
import pathlib
import sys

from securesystemslib.signer import CryptoSigner
from tuf.api.metadata import (
    DelegatedRole, Delegations, Metadata, MetaFile, Root, Snapshot, TargetFile, Targets, Timestamp,
)

NOW = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
LATER, EARLIER = NOW + datetime.timedelta(days=1), NOW - datetime.timedelta(days=1)
PROGRAM = bytes(range(256)) * 4096

roles = {"root": Root(expires=LATER), "targets": Targets(expires=LATER), "snapshot": Snapshot(expires=LATER), "timestamp": Timestamp(expires=LATER)}
signers = {}
files = {}


def new_keys(role, count=1, generate=CryptoSigner.generate_ed25519):
    for old in signers.get(role, []):
        roles["root"].revoke_key(old.public_key.keyid, role)
    signers[role] = [generate() for _ in range(count)]
    for signer in signers[role]:
        roles["root"].add_key(signer.public_key, role)
    roles["root"].roles[role].threshold = min(count, 2)


def sign(role, others=()):
    metadata = Metadata(roles[role])
    for signer in [*signers[role], *others]:
        metadata.sign(signer, append=True)
    name = "timestamp.json" if role == "timestamp" else f"{roles[role].version}.{role}.json"
    files[name] = metadata.to_bytes()
    return MetaFile.from_data(roles[role].version, files[name], ["sha256"])


def add(name, content, role="targets"):
    roles[role].targets[name] = TargetFile.from_data(name, content, ["sha256"])
    files[f"targets/{hashlib.sha256(content).hexdigest()}.{name}"] = content


def publish(folder):
    for role in roles.keys() - {"root", "snapshot", "timestamp"}:
        roles["snapshot"].meta[f"{role}.json"] = MetaFile(sign(role).version)
    roles["timestamp"].snapshot_meta = sign("snapshot")
    sign("timestamp")
    save(folder)


def save(folder):
    for name, content in files.items():
        path = pathlib.Path(folder, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def next_root(signed_by_old=2, replacing="root"):
    old = signers["root"][:signed_by_old]
    roles["root"].version += 1
    new_keys(replacing, len(signers[replacing]))
    sign("root", old if replacing == "root" else ())


def delegate(paths):
    signer = CryptoSigner.generate_ed25519()
    delegation = DelegatedRole("team", [signer.public_key.keyid], 1, False, paths)
    roles["targets"].delegations = Delegations({signer.public_key.keyid: signer.public_key}, {"team": delegation})
    roles["team"], signers["team"] = Targets(expires=LATER), [signer]
    del roles["targets"].targets["program"]
    add("program", PROGRAM, "team")


for name in ["root", "targets", "snapshot", "timestamp"]:
    new_keys(name, 3 if name in ["root", "targets"] else 1)
sign("root")
pathlib.Path("root.json").write_bytes(files["1.root.json"])
add("program", PROGRAM)
for name in ["targets", "snapshot", "timestamp"]:
    roles[name].version = 5
publish("before")
for name in ["targets", "snapshot", "timestamp"]:
    roles[name].version = 6

case, _, role = sys.argv[1].partition(" ")
if case == "expired":
    if role == "team":
        delegate(["*"])
    roles[role].expires = EARLIER
    if role == "root":
        next_root()
elif case == "older":
    roles[role].version = 4
elif case == "unsigned":
    if role == "team":
        delegate(["*"])
    signers[role] = [CryptoSigner.generate_ed25519()]
elif case == "one-signature":
    signers[role] = signers[role][:1]
elif case == "one-signature-twice":
    signers[role] = signers[role][:1] * 2
elif case == "new-keys":
    next_root(replacing=role)
elif case == "new-keys-twice":
    next_root()
    next_root()
elif case == "new-keys-and-lower-version":
    next_root(replacing=role)
    roles[role].version = 1
elif case == "revoked-keys":
    revoked = signers[role]
    next_root(replacing=role)
    signers[role] = revoked
elif case == "root-signed-by-one-old-key":
    next_root(signed_by_old=1)
elif case == "root-with-wrong-version":
    next_root()
    next_root()
    files["2.root.json"] = files.pop("3.root.json")
elif case == "algorithm":
    roles["root"].version += 1
    new_keys("timestamp", 1, getattr(CryptoSigner, f"generate_{role}"))
    sign("root")
elif case == "delegated":
    delegate([role])
elif case == "odd-names":
    for name in ["../escape", "a b/ü?#%"]:
        roles["targets"].targets[name] = TargetFile.from_data(name, b"odd", ["sha256"])
publish("after")
if case == "mixed":
    files[f"6.{role}.json"] = files[f"5.{role}.json"]
elif case == "truncated":
    name = "timestamp.json" if role == "timestamp" else f"6.{role}.json"
    files[name] = files[name][:200]
save("after")
