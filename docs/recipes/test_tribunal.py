"""Runs Tribunal from pytest. Keep this file in the directory that contains `tribunal/`."""

import os
import subprocess
from pathlib import Path


def test_survives_faults() -> None:
    duration = os.environ.get("SEARCH_FOR", "2m")
    command = ["tribunal", "search", "tribunal/suite.yaml", "--for", duration]
    code = subprocess.call(command, cwd=Path(__file__).parent)
    assert code == 0, f"tribunal: exit status {code}"
