"""Summarises the lines of the example `plan_templates`, and compares them with `docker-compose config`."""

import base64
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# Compose refuses these keys of Coolify.
COOLIFY_KEYS = ("exclude_from_hc:", "content:", "is_directory:", "isDirectory:")


def without_coolify_keys(text: str) -> str:
    kept = []
    skipped_indent = None
    for line in text.splitlines():
        indent = len(line) - len(line.lstrip())
        if skipped_indent is not None and (indent > skipped_indent or not line.strip()):
            continue
        skipped_indent = indent if line.lstrip().startswith(COOLIFY_KEYS) else None
        if skipped_indent is None:
            kept.append(line)
    return "\n".join(kept) + "\n"


def read_with_compose(program: str, template: Json) -> Json:
    """Compose gets the variables that we have generated, so this does not check how templates generate them."""
    files = template["files"]
    text = base64.b64decode((files.get("compose.yaml") or files["docker-compose.yml"])["base64"]).decode()
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "compose.yaml").write_text(without_coolify_keys(text) if "compose.yaml" in files else text)
        Path(folder, ".env").touch()
        command = [program, "config", "--format=json", "--no-consistency"]
        result = subprocess.run(command, cwd=folder, env=template["variables"], capture_output=True, text=True, check=False)

    if result.returncode != 0:
        raise ValueError(result.stderr.strip().splitlines()[-1])
    return json.loads(result.stdout.replace("$$", "$"))["services"]


def health_command(service: Json) -> list[str] | None:
    check = service.get("healthcheck", {})
    if check.get("disable"):
        return []
    if "test" not in check:
        return None
    kind, *words = check["test"]
    return ["/bin/sh", "-c", *words] if kind == "CMD-SHELL" else words


def pairs(app: Json, service: Json, variables: Json) -> dict[str, tuple[Any, Any]]:
    """Returns our value and Compose's for each setting that both have in a comparable form."""
    process = app["processes"]["app"]
    health = (process["health"] or {}).get("command")
    named = {it["target"].rstrip("/"): it["source"] for it in service.get("volumes", []) if it["type"] == "volume" and "source" in it}
    settings = {
        "image": (app["image"], service.get("image", "")),
        "command": (process["command"] or None, service.get("command") or None),
        "entrypoint": (process["entrypoint"] or None, service.get("entrypoint") or None),
        "user": (app["user"], service.get("user", "")),
        "depends_on": (app["depends_on"], sorted(service.get("depends_on", []))),
        "healthcheck": (["/bin/sh", "-c", health] if isinstance(health, str) else health, health_command(service)),
        "volumes": ({path: it["name"] for path, it in process["volumes"].items() if path in named}, named),
    }

    environment = service.get("environment", {})
    for name in app["env"].keys() | environment.keys():
        is_from_env_file = name not in environment and name in variables
        if not is_from_env_file and not name.startswith(("SERVICE_URL_", "SERVICE_FQDN_", "FLYNN_")):
            settings[f"variable {name}"] = (app["env"].get(name), environment.get(name))
    return settings


def differences(program: str, template: Json) -> list[str]:
    try:
        services = read_with_compose(program, template)
    except ValueError as error:
        return [f"Compose refuses it: {error}"]
    if services.keys() != template["apps"].keys():
        return ["the services differ"]

    lines = []
    for name, app in template["apps"].items():
        for setting, (ours, theirs) in pairs(app, services[name], template["variables"]).items():
            if ours != theirs:
                lines.append(f"{name}: {setting} is {ours!r}, but {theirs!r} in Compose")
    return lines


def main() -> None:
    templates = [json.loads(line) for line in sys.stdin]
    planned = [template for template in templates if not template["refusals"]]
    for template in templates:
        for refusal in template["refusals"]:
            print(f"refused {template['name']}: {refusal['file']}:{refusal['line']}: {refusal['text']}")
            assert refusal["line"] > 0, "every refusal names its line"
    print(f"{len(planned)} of {len(templates)} templates give a plan")

    if len(sys.argv) > 1:
        equal = 0
        for template in planned:
            lines = differences(sys.argv[1], template)
            equal += not lines
            for line in lines:
                print(f"differs {template['name']}: {line}")
        print(f"{equal} of those {len(planned)} read as in Compose")


main()
