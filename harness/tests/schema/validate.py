"""Reads {"schema": …, "suites": […]} from a JSON file, and prints the first error of each suite, or null."""

import json
import sys

from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match

with open(sys.argv[1], encoding="utf-8") as file:
    request = json.load(file)
Draft202012Validator.check_schema(request["schema"])
validator = Draft202012Validator(request["schema"])
errors = [best_match(validator.iter_errors(suite)) for suite in request["suites"]]
json.dump([error and f"{error.json_path}: {error.message}" for error in errors], sys.stdout)
