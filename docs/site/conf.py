"""Sphinx settings for docs/build-site."""
import pathlib
import tomllib

_manifest = tomllib.loads((pathlib.Path(__file__).parents[2] / "Cargo.toml").read_text())

project = "Ottla"
release = _manifest["workspace"]["package"]["version"]
extensions = ["myst_parser"]
# Give headings the same anchors as GitHub does, so that a link works in both places.
myst_heading_anchors = 6
highlight_language = "none"
# Keep "--option" as it is.
smartquotes = False
html_theme = "furo"
html_title = f"Ottla {release}"
html_copy_source = False
html_show_copyright = False
html_show_sphinx = False
html_use_index = False
html_static_path = ["tables.css"]
html_css_files = ["tables.css"]
