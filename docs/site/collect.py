"""Collects the pages of the website in a folder, and generates the references and the navigation: `collect.py BINARY FOLDER`."""
import os
import pathlib
import re
import shutil
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
# Every page and file that these pages link to is included too.
START = ["README.md", "docs/**/*.md", "deploy/**/*.md"]
# A page goes into the first section that matches its path.
SECTIONS = {
    "Project": r"[A-Z]+\.md|docs/(adr/.*|style\.md|invariants\.md|memory\.md)|(?!docs/|deploy/|reference/).*",
    "Reference": r"reference/.*|docs/(properties|limits|files|status|compatibility)\.md",
    "Guides": r".*",
}
LINK = re.compile(r"(?<=\]\()([^)#:\s]+)(?=[)#])")
SHARED_OPTIONS = re.compile(r"^(?:Options for every command|TLS and SASL):\n(?:(?: .*)?\n)*", re.MULTILINE)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def copy_pages(folder):
    """Returns the pages in the order in which a reader of the README meets them."""
    found = [ROOT / "README.md"]
    rest = [path for pattern in START for path in sorted(ROOT.glob(pattern))]

    def follow(page, link):
        target = (page.parent / link[0]).resolve()
        # Sphinx reports the links that lead nowhere.
        if target.is_file() and target.is_relative_to(ROOT) and target not in found:
            found.append(target)
        return os.path.relpath(ROOT / "index.md", page.parent) if target == found[0] else link[0]

    for path in found:
        copy = folder / ("index.md" if path == found[0] else path.relative_to(ROOT))
        if path.suffix == ".md":
            write(copy, LINK.sub(lambda link: follow(path, link), path.read_text()))
        else:
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy)
        if path == found[-1]:
            found.extend([page for page in rest if page not in found])
    return [str(path.relative_to(ROOT)) for path in found[1:] if path.suffix == ".md"]


def commands(binary, words=()):
    """The help of a command and of all commands below it."""
    text = subprocess.run(["ottla", *words, "--help"], executable=binary, env={}, check=True, text=True, stdout=subprocess.PIPE).stdout
    listed = re.search(r"^Commands:\n((?: .*\n)+)", text, re.MULTILINE)
    assert listed or words, "the help lists no commands"
    if words:
        page = f"{'#' * (len(words) + 1)} ottla {' '.join(words)}\n\n"
        text = SHARED_OPTIONS.sub("", text)
    else:
        page = "# Commands\n\nLook up a command here, or run it with `--help`. The options that all commands share appear only once, below.\n\n"
    page += f"```text\n{text.strip()}\n```\n\n"
    names = re.findall(r"^  (\S+)", listed[1], re.MULTILINE) if listed else []
    return page + "".join(commands(binary, (*words, name)) for name in names if name != "help")


def apis():
    """Reads the files from which the build generates the broker's codec."""
    rows = []
    for path in (ROOT / "broker/wire/schema/api").iterdir():
        key, name, first, last = re.search(r"^api (\d+) (\w+)\nserved (\d+)-(\d+)$", path.read_text(), re.MULTILINE).groups()
        rows.append((int(key), name, first if first == last else f"{first} to {last}"))
    return (
        f"# Kafka APIs\n\nLook up which versions of a request your client can send. Brokers serve these {len(rows)} APIs. "
        "See also the [clients that we test](../docs/compatibility.md).\n\n| Key | API | Versions |\n|---|---|---|\n"
    ) + "".join(f"| {key} | {name} | {versions} |\n" for key, name, versions in sorted(rows))


def navigation(pages):
    section = lambda page: next(name for name, pattern in SECTIONS.items() if re.fullmatch(pattern, page))
    text = ""
    for name in reversed(SECTIONS):
        entries = "\n".join(page for page in pages if section(page) == name)
        text += f"\n```{{toctree}}\n:hidden:\n:caption: {name}\n\n{entries}\n```\n"
    return text


def main(binary, folder):
    generated = {"reference/commands.md": commands(binary), "reference/apis.md": apis()}
    for name, text in generated.items():
        write(folder / name, text)
    pages = [*generated, *copy_pages(folder)]
    with open(folder / "index.md", "a") as index:
        index.write(navigation(pages))


main(sys.argv[1], pathlib.Path(sys.argv[2]))
