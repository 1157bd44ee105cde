# The manual as a searchable site. Build it with `./x docs`. The hooks add the pages outside `docs`, and the navigation.
site_name: GooseFS in Rust
strict: true
use_directory_urls: false
hooks: [tests/python/manual/hooks.py]

# The site must load nothing from other hosts. Web fonts and `repo_url` would make it do so.
theme:
  name: material
  font: false
  palette: {primary: blue grey}
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
extra_css: [wide.css]
extra_javascript: [flags.js]

plugins:
  - search:
      # Keeps the names of settings and metrics whole. Their parts are common words, which would bury the exact match.
      separator: '[\s\-,:=/()"]+|\.(?=\s|$)'

markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
