"""Compares the listings of cargo-public-api with the promised items; tests/api/check runs it.

usage: compare.py LISTINGS PROMISED
"""

import os
import re
import sys
from pathlib import Path

CRATES = ["quoin_client", "quoin_proto", "quoin_testkit", "quoin_server"]
# The files in which the server exports items of the crates below it.
EXPORTS = ["server/src/exports.rs", "server/src/lib.rs", "server/src/bootstrap/mod.rs"]
PATH = re.compile(r"\w+(?:::\w+)+")


def subject(line):
    """The path of the item that a line describes, without generic arguments."""
    while (bare := re.sub(r"<[^<>]*>", "", line.replace("->", ""))) != line:
        line = bare
    if is_impl(line):
        line = line.split(" where ")[0].split(" for ")[-1]
    found = PATH.search(line)
    return found[0] if found else ""


def is_impl(line):
    return re.match(r"(unsafe )?impl\b", line) is not None


def items(listing):
    """The lines of a listing, without the methods that a trait's implementation implies."""
    implementer = None
    for line in listing.read_text().splitlines():
        if is_impl(line):
            implementer = subject(line) if " for " in line else None
        elif implementer is not None and " fn " in line and subject(line).startswith(implementer):
            continue
        if "StructuralPartialEq" not in line:
            yield line


def shortened(line):
    """Only the subject keeps its modules, so that a type may move to another private one."""
    own = subject(line)
    return PATH.sub(
        lambda path: path[0] if own.startswith(path[0]) else path[0].split("::")[-1], line
    )


def exported(listings):
    """The items of lower crates that the server exports, and their members."""
    text = "".join(Path(file).read_text() for file in EXPORTS)
    for prefix, group, single in re.findall(
        r"pub use (quoin_[\w:]+)::(?:\{(.*?)\}|(\w+));", text, re.DOTALL
    ):
        lines = [(subject(it), it) for it in items(listings / f"{prefix.split('::')[0]}.txt")]
        for name in re.findall(r"\w+", group + single):
            path = f"{prefix}::{name}"
            found = [line for own, line in lines if f"{own}::".startswith(f"{path}::")]
            assert found, f"{path} is exported, but not listed"
            yield from found


def is_breaking(added, promised):
    """Whether programs may list all members of the enum, struct or trait that has gained one."""
    parent = subject(added).rpartition("::")[0]
    heads = [it for it in promised if subject(it) == parent and not is_impl(it)]
    if any(it.startswith("pub trait ") for it in heads):
        return True
    is_field = re.match(r"pub \w+::", added) is not None
    has_fields = any(it.startswith(f"pub {parent}::") for it in promised)
    return is_field and has_fields and not any("#[non_exhaustive]" in it for it in heads)


def problems(crate, listings, folder):
    present = list(items(listings / f"{crate}.txt"))
    if crate == "quoin_server":
        present += exported(listings)
    if (glob := "pub use quoin_client::<<quoin_client_core::*>>") in present:
        present.remove(glob)
        core = items(listings / "quoin_client_core.txt")
        present += [it.replace("quoin_client_core", crate) for it in core]
    present = {shortened(it) for it in present}
    file = folder / f"{crate}.txt"
    promised = set(file.read_text().splitlines())
    for line in sorted(promised - present):
        yield f"removed or changed: {line}"
    added = present - promised
    breaking = {it for it in added if is_breaking(it, promised)}
    for line in sorted(breaking):
        yield f"breaks literals, matches or implementations: {line}"
    if os.environ.get("UPDATE") == "1":
        lines = sorted(promised | added - breaking, key=lambda it: (subject(it), it))
        file.write_text("".join(f"{it}\n" for it in lines))
    else:
        for line in sorted(added - breaking):
            yield f"new, and public for ever once it is listed: {line}"


def main(listings, folder):
    found = [it for crate in CRATES for it in problems(crate, listings, folder)]
    print(*found, f"api: {len(found)} differences from {folder}", sep="\n")
    if found:
        sys.exit("CONTRIBUTING.md says what to do, under 'Two promises'")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
