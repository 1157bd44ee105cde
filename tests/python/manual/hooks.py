"""MkDocs hooks that build the site from the checkout's Markdown files, which are written for GitHub.

The site has the layout of the checkout, so relative links need no rewriting. Its navigation comes from the tables of
pages in README.md, docs/reference/README.md and design/README.md.
"""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel

PAGE_PATTERNS = ["*.md", "docs/**/*.md", "design/**/*.md"]
LINK = re.compile(r"\[([^\]]*)\]\(([^)#\s]+)[^)]*\)")
LIST_MARKER = re.compile(r"(\d+\.|-) ")
# Browsers display these. They would download any other file, so it is published as plain text.
DISPLAYED_SUFFIXES = {".md", ".png", ".svg", ".txt"}
# The theme's column is too narrow for the manual's tables and commands.
WIDE_CSS = ".md-grid { max-width: 76rem; }"
# The search excludes a word that starts with a dash, so it would find nothing for a flag such as `--cache-size`.
FLAGS_JS = r"""
document.querySelector(".md-search__input").addEventListener("input", ({ target }) => {
  const words = target.value.replace(/(^|\s)-+(?=\w)/g, "$1");
  if (words !== target.value) target.value = words;
});
"""

# Each entry is a page's path, or maps a title to a path or to further entries.
Navigation = list["str | dict[str, str | Navigation]"]


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Replaces the content of `docs` with the whole manual, and keeps the theme's files."""
    root = Path(config.config_file_path).parent
    for file in [file for file in files if file.src_dir == config.docs_dir]:
        files.remove(file)
    paths = published_paths(root)
    for path in paths:
        file = File(path, str(root), config.site_dir, config.use_directory_urls, inclusion=InclusionLevel.INCLUDED)
        if Path(path).suffix not in DISPLAYED_SUFFIXES:
            file.dest_uri = f"{path}.txt"
        files.append(file)
    files.append(File.generated(config, "wide.css", content=WIDE_CSS))
    files.append(File.generated(config, "flags.js", content=FLAGS_JS))
    config.nav = navigation(root, [path for path in paths if path.endswith(".md")])
    return files


def on_page_markdown(markdown: str, **_: object) -> str:
    return "\n".join(indent_lists(markdown.splitlines()))


def published_paths(root: Path) -> list[str]:
    """Returns the pages, and every file in the checkout that they link to. MkDocs reports the other links."""
    pending = [path.relative_to(root).as_posix() for pattern in PAGE_PATTERNS for path in root.glob(pattern)]
    found: set[str] = set()
    while pending:
        path = pending.pop()
        if path in found or path.startswith(("/", "../")) or not (root / path).is_file():
            continue
        found.add(path)
        if path.endswith(".md"):
            pending += [target for _, target in links(path, (root / path).read_text("utf-8"))]
    return sorted(found)


def links(page: str, text: str) -> list[tuple[str, str]]:
    """Returns the title and the path from the checkout's root of each link in `text`, which is a part of `page`."""
    directory = posixpath.dirname(page)
    return [(title, posixpath.normpath(posixpath.join(directory, target))) for title, target in LINK.findall(text)]


def navigation(root: Path, pages: list[str]) -> Navigation:
    """Lists each page once. Pages that no table names come last."""
    unlisted = set(pages) - {"README.md"}

    def sections(index: str, heading: str) -> dict[str, Navigation]:
        found: dict[str, Navigation] = {}
        label = ""
        for row in (root / index).read_text("utf-8").split(f"{heading}\n")[1].splitlines():
            if not row.startswith("| "):
                continue
            first, second = row.split("|")[1:3]
            label = first.strip() or label
            for title, path in links(index, second):
                if path in unlisted:
                    unlisted.remove(path)
                    found.setdefault(label, []).append({title: path})
        return found

    tabs = sections("README.md", "## Documentation")
    tabs["Look up"] += [{label: it} for label, it in sections("docs/reference/README.md", "# Reference").items()]
    tabs["Contribute"] += [{label: it} for label, it in sections("design/README.md", "# Design notes").items()]
    tabs["Contribute"].append({"Other pages": [*sorted(unlisted)]})
    entries: Navigation = [{label: it} for label, it in tabs.items()]
    return [{"Overview": "README.md"}, *entries]


def indent_lists(lines: list[str]) -> Iterator[str]:
    """Indents the content of list items by four spaces. GitHub accepts fewer, but Python-Markdown ends the list there.

    Python-Markdown also needs an empty line before a list, and before an item that follows an indented block.
    """
    indent = 0  # Of the current item's content, or 0 outside a list.
    is_fenced = has_block = False
    for line in lines:
        if not is_fenced and (marker := LIST_MARKER.match(line)):
            if has_block or not indent:
                yield ""
            indent, has_block = marker.end(), False
        elif indent and line.startswith(" " * indent):
            line = "    " + line[indent:]
        elif line:
            indent = 0
        else:
            has_block = True
        is_fenced ^= line.lstrip().startswith("```")
        yield line
