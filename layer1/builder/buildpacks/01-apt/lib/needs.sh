# shellcheck shell=bash
# The Debian packages that an app's dependencies load from the system, and that the run image lacks.

chromium_libraries='libasound2t64 libatk-bridge2.0-0t64 libatk1.0-0t64 libatspi2.0-0t64 libcairo2 libcups2t64 libdbus-1-3 libdrm2
  libgbm1 libnspr4 libnss3 libpango-1.0-0 libxcomposite1 libxdamage1 libxfixes3 libxkbcommon0 libxrandr2'

# Usage: packages_for ECOSYSTEM:NAME VERSION. Dependencies that are compiled also get headers, in packages named *-dev.
packages_for() {
  case $1 in
    gem:ruby-vips) echo libvips42t64 ;;
    pypi:pyvips) grep -qE '^pypi:pyvips(-binary|\[binary\]) ' <<<"$dependencies" || echo libvips42t64 ;;
    pypi:weasyprint | pypi:django-weasyprint | pypi:flask-weasyprint) echo libpango-1.0-0 libpangoft2-1.0-0 libharfbuzz-subset0 ;;
    pypi:cairocffi | pypi:cairosvg) echo libcairo2 ;;
    pypi:pycairo) echo libcairo2 libcairo2-dev ;;
    pypi:pygobject) echo libcairo-gobject2 libgirepository-{1.0-1,2.0-0} gir1.2-glib-2.0 libcairo2-dev libgirepository-{1.0,2.0}-dev ;;
    pypi:opencv-python | pypi:opencv-contrib-python) echo libgl1 ;;
    pypi:playwright | npm:playwright | npm:playwright-chromium | npm:@playwright/browser-chromium | npm:puppeteer)
      echo "$chromium_libraries" ;;
    npm:canvas) if must_compile_canvas "$2"; then echo libpangocairo-1.0-0 librsvg2-2 libpango1.0-dev librsvg2-dev; fi ;;
  esac
}

# Version 2 has no binaries for arm64 or current releases of Node.js. The binaries that exist bring their own libraries.
must_compile_canvas() { [[ $1 =~ ^[~^=]?[12](\.|$) ]]; }

# Whether the Aptfile is installed. It is not if the app selects its buildpacks, and this is not one of them.
uses_aptfile() { [ -f Aptfile ] && [ "${FLYNN_SELECTED:-}" != false ]; }

# Prints lines of "NAME PACKAGE…" for the app in the current directory. An Aptfile with a dependency's first package
# has taken care of it.
needed_libraries() {
  local dependencies name version packages
  dependencies=$(/usr/bin/python3 -I "$packs/01-apt/lib/dependencies.py")
  while read -r name version; do
    read -rd '' -a packages < <(packages_for "$name" "$version") || true
    [ "${#packages[@]}" -eq 0 ] || { uses_aptfile && grep -qxF "${packages[0]}" Aptfile; } || echo "${name#*:} ${packages[*]}"
  done < <(grep -E 'vips|weasyprint|cairo|pygobject|opencv|playwright|puppeteer|canvas' <<<"$dependencies" || true)
}
