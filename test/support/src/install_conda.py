"""Installs one package of conda-forge without its dependencies: install_conda.py SPEC FOLDER."""

import asyncio
import sys
import tempfile
from pathlib import Path

from rattler import Gateway, Platform, install


async def main(spec: str, folder: Path) -> None:
    with tempfile.TemporaryDirectory() as cache:
        gateway = Gateway(cache_dir=Path(cache, "index"))
        [records] = await gateway.query(["conda-forge"], [Platform.current()], [spec], recursive=False)
        await install(records[:1], folder, cache_dir=Path(cache, "packages"), show_progress=False)


asyncio.run(main(sys.argv[1], Path(sys.argv[2])))
