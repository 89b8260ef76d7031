"""Installs a Ruby of conda-forge: install.py VERSION FOLDER CACHE. Exits with 2, and lists the versions, if there is no such one."""

import asyncio
import os
import re
import sys
from pathlib import Path

from rattler import Gateway, VirtualPackage, install, solve

CHANNEL = os.environ.get("CONDA_FORGE_MIRROR_URL", "conda-forge")


async def main(wanted: str, folder: Path, cache: Path) -> int:
    gateway = Gateway(cache_dir=cache / "index")
    found = await gateway.query([CHANNEL], ["linux-64"], ["ruby"], recursive=False)
    versions = {str(record.version) for records in found for record in records}
    all_series = sorted({version.rsplit(".", 1)[0] for version in versions})
    series = ".".join(wanted.split(".")[:2])
    if not any(version.startswith(f"{series}.") for version in versions):
        print(", ".join(all_series))
        return 2

    # The newest release of a series stands in for one that is missing.
    spec = f"ruby =={wanted}" if wanted in versions else f"ruby {series}.*"
    records = await solve([CHANNEL], [spec], gateway=gateway, virtual_packages=VirtualPackage.detect())
    await install(records, folder, cache_dir=cache / "packages", show_progress=False)

    # Native gems are built with the stack's compilers.
    for config in folder.glob("lib/ruby/*/*/rbconfig.rb"):
        text = re.sub(r"[\w/.$-]*x86_64-conda(_cos\d)?-linux-gnu-", "", config.read_text())
        config.unlink()
        config.write_text(text)
    return 0


sys.exit(asyncio.run(main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))))
