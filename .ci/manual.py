#!/usr/bin/env python3
"""Builds the manual in docs/ with mdBook 0.5, and checks its links and anchors.

Usage: manual.py     writes the site to target/manual

Pages link to examples and other files by their relative paths, so that they can be read in the repository.
mdBook calls `manual.py preprocess`, which makes each such file a page, so that the links also work on the site.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
# Code comes first, so that the links in it are skipped.
CODE_OR_LINK = re.compile(r"(?P<ticks>`+).*?(?P=ticks)|\]\((?P<path>[^\s():#]+)(?P<anchor>#[^\s()]*)?\)", re.DOTALL)
Chapter = dict[str, Any]


def walk(items: list[Any]) -> Iterator[Chapter]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from walk(item["Chapter"]["sub_items"])


def render_file(file: Path) -> str:
    title = f"# {file.relative_to(ROOT)}\n\n"
    if file.is_dir():
        entries = sorted(entry for entry in file.iterdir() if entry.name not in ("__pycache__", "target"))
        return title + "".join(f"- `{it.name}/`\n" if it.is_dir() else f"- [{it.name}]({it.name})\n" for it in entries)
    text = file.read_text(encoding="utf-8")
    return text if file.suffix == ".md" else f"{title}`````{file.suffix[1:]}\n{text.rstrip()}\n`````\n"


def preprocess(book: dict[str, Any]) -> None:
    chapters = {DOCS / chapter["path"]: chapter for chapter in walk(book["items"])}
    appendix = chapters[DOCS / "appendix.md"]["sub_items"]
    pending = list(chapters)

    def rewrite_link(source: Path, match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        file = ((source if source.is_dir() else source.parent) / match["path"]).resolve()
        if not file.exists():
            sys.exit(f"{source.relative_to(ROOT)}: broken link to {match['path']}")
        if file.suffix in (".png", ".svg"):
            page = os.path.relpath(file, DOCS)
        elif file in chapters:
            page = chapters[file]["path"]
        else:
            name = str(file.relative_to(ROOT))
            page = f"repository/{name}" if file.suffix == ".md" else f"repository/files/{name}.md"
            chapters[file] = {"name": name, "content": render_file(file), "path": page, "sub_items": [], "parent_names": []}
            appendix.append({"Chapter": chapters[file]})
            pending.append(file)
        return f"]({os.path.relpath(page, Path(chapters[source]['path']).parent)}{match['anchor'] or ''})"

    for page in DOCS.rglob("*.md"):
        # Trying the examples leaves run directories behind.
        if page not in chapters and page.name != "SUMMARY.md" and "runs" not in page.relative_to(DOCS).parts:
            sys.exit(f"{page.relative_to(ROOT)} is missing in docs/SUMMARY.md")
    while pending:
        source = pending.pop()
        chapters[source]["content"] = CODE_OR_LINK.sub(partial(rewrite_link, source), chapters[source]["content"])
    appendix.sort(key=lambda item: item["Chapter"]["name"])
    # The sidebar nests chapters by their numbers.
    for number, item in enumerate(appendix, 1):
        item["Chapter"]["number"] = [*chapters[DOCS / "appendix.md"]["number"], number]


class Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.add(value)


def find_broken_links(site: Path) -> Iterator[str]:
    pages = {file: Page(file) for file in sorted(site.rglob("*.html"))}
    for file, page in pages.items():
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if not target.is_relative_to(site) or not target.exists():
                yield f"{file.relative_to(site)}: broken link to {link}"
            elif target in pages and unquote(url.fragment) not in pages[target].anchors:
                yield f"{file.relative_to(site)}: no such heading: {link}"


def main() -> None:
    arguments = sys.argv[1:]
    if arguments == ["preprocess"]:
        _context, book = json.load(sys.stdin.buffer)
        preprocess(book)
        json.dump(book, sys.stdout)
    elif not arguments:
        site = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "manual").resolve()
        code = subprocess.call(["mdbook", "build", DOCS, "--dest-dir", site])
        sys.exit(code or "\n".join(find_broken_links(site)) or 0)
    elif arguments != ["preprocess", "supports", "html"]:
        sys.exit(__doc__)


main()
