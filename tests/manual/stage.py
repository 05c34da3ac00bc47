"""Collects mdBook's sources in the given folder. Run it in the root of the repository.

The table of contents is made from docs/README.md. Files keep their paths, so relative links work
as they do on GitHub. Linked source files are copied too, so the site needs no other host.
"""

import html
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

DOCS = Path("docs")
INDEX = DOCS / "README.md"
ENTRY = re.compile(r"( *)- \[(.+?)\]\((.+?)\)")
CODE_OR_LINK = re.compile(r"```.*?```|`[^`\n]*`|\]\(([^):#\s]+)(#[^)]*)?\)", re.DOTALL)
IMAGES = {".png", ".svg"}


def resolve(page: Path, link: str) -> Path:
    path = Path(os.path.normpath(page.parent / link))
    if not path.exists() or path.is_absolute() or ".." in path.parts:
        sys.exit(f"{page}: the link {link} leads to no file of the repository")
    return path


def title_of(page: Path) -> str:
    heading = re.search(r"^# (.+)", page.read_text(), re.MULTILINE)
    return heading[1] if heading else page.stem


class Book:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.pages: dict[Path, str] = {}

    def place(self, path: Path | str) -> Path:
        target = self.folder / path
        target.parent.mkdir(parents=True, exist_ok=True)
        return target

    def summary(self) -> Iterator[str]:
        """Yields the lines of SUMMARY.md, and reads the pages that they name."""
        # The first page also becomes the site's index.html.
        yield from self.chapter("", "Quoin", Path("README.md"))
        yield from self.chapter("", "Contents", INDEX)
        for line in INDEX.read_text().splitlines():
            if line.startswith("## "):
                yield f"\n{line[1:]}\n"
            elif entry := ENTRY.match(line):
                indent, title, link = entry.groups()
                yield from self.chapter(indent, title, resolve(INDEX, link))

    def chapter(self, indent: str, title: str, path: Path) -> Iterator[str]:
        """A folder below docs, or its README.md, stands for all the pages in it."""
        page = path / "README.md" if path.is_dir() else path
        children = []
        if page.name == "README.md" and page.parent.parent == DOCS:
            children = sorted(set(page.parent.glob("*.md")) - {page})
        if page.exists():
            self.pages[page] = page.read_text()
        else:
            items = (f"- [{title_of(child)}]({child.name})\n" for child in children)
            self.pages[page] = f"# {title}\n\n{''.join(items)}"
        yield f"{indent}- [{title}]({page})"
        for child in children:
            yield from self.chapter(indent + "  ", title_of(child), child)

    def attach(self, path: Path) -> str:
        """Copies the target of a link, and returns what must be appended to the link."""
        if path in self.pages:
            return ""
        if path / "README.md" in self.pages:
            return "/README.md"
        if path.is_dir():
            self.attach_folder(path)
            return "/index.html"
        # Browsers download source files instead of showing them, unless they end in .txt.
        suffix = "" if path.suffix in IMAGES or DOCS in path.parents else ".txt"
        shutil.copyfile(path, self.place(f"{path}{suffix}"))
        return suffix

    def attach_folder(self, path: Path) -> None:
        listing = f'<!doctype html><meta charset="utf-8"><title>{path}</title><h1>{path}</h1><ul>'
        for name in subprocess.check_output(["git", "ls-files"], cwd=path, text=True).splitlines():
            link = html.escape(name + self.attach(path / name))
            listing += f'<li><a href="{link}">{html.escape(name)}</a>'
        self.place(path / "index.html").write_text(listing + "</ul>")

    def write_page(self, page: Path) -> None:
        def relink(found: re.Match[str]) -> str:
            link, anchor = found.groups("")
            if not link:
                return found[0]
            return f"]({link.rstrip('/')}{self.attach(resolve(page, link))}{anchor})"

        self.place(page).write_text(CODE_OR_LINK.sub(relink, self.pages[page]))


def main() -> None:
    book = Book(Path(sys.argv[1]))
    book.place("SUMMARY.md").write_text("\n".join(book.summary()) + "\n")
    if missing := sorted(set(DOCS.rglob("*.md")) - set(book.pages)):
        sys.exit(f"{INDEX} does not list {', '.join(map(str, missing))}")
    for page in book.pages:
        book.write_page(page)


if __name__ == "__main__":
    main()
