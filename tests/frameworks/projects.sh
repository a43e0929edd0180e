# shellcheck shell=bash
# Parts of the projects that several entries write themselves, because the generator needs the internet.

# Usage: new_node_project SCRIPT=COMMAND... The start of a project that is written as its tutorial describes.
new_node_project() {
  new_directory
  echo '{"name": "my-app", "private": true, "type": "module"}' >package.json
  npm pkg set "${@/#/scripts.}"
  printf '%s\n' node_modules .astro '.yarn' '.pnp.*' >.gitignore
}

# Usage: write_page DIRECTORY URL_PATH TEXT. Writes index.html with a style sheet.
write_page() {
  write "$1/index.html" <<<"<!doctype html><link rel=\"stylesheet\" href=\"$2style.css\"><h1>$3</h1>"
  write "$1/style.css" <<<'h1 { color: teal }'
}

new_astro_project() {
  new_node_project 'dev=astro dev' 'build=astro build' 'preview=astro preview' astro=astro
  write public/style.css <<<'h1 { color: teal }'
  write src/pages/index.astro <<<'<html><head><link rel="stylesheet" href="/style.css" /></head><body><h1>Hello from Astro</h1></body></html>'
  write astro.config.mjs <<'JS'
import { defineConfig } from "astro/config";

export default defineConfig({});
JS
}

# Usage: new_react_router_project PACKAGE_MANAGER
new_react_router_project() {
  new_node_project 'dev=react-router dev' 'build=react-router build' 'start=react-router-serve ./build/server/index.js'
  write vite.config.js <<'JS'
import { reactRouter } from "@react-router/dev/vite";

export default { plugins: [reactRouter()] };
JS
  write app/routes.js <<<'export default [];'
  write app/root.jsx <<'JS'
import { Outlet, Scripts } from "react-router";

export function Layout({ children }) {
  return <html><body><h1>Hello from React Router</h1>{children}<Scripts /></body></html>;
}

export default function App() {
  return <Outlet />;
}
JS
  "$1" add react-router@latest @react-router/{node,serve}@latest isbot react react-dom
  "$1" add -D @react-router/dev@latest vite@latest
}

# The download goes through PHP, because only then does it occupy a PHP process.
new_php_project() {
  new_directory
  echo '{}' >composer.json
  write public/index.php <<<'<?php echo "Hello from PHP";'
  # shellcheck disable=SC2016 # the variables are PHP's
  write public/visitor.php <<<'<?php echo count(array_unique([$_SERVER["REMOTE_ADDR"], $_SERVER["HTTP_X_FORWARDED_FOR"], $_SERVER["HTTP_X_REAL_IP"]])), " address";'
  write public/form.php <<<'<?php echo "Received ", filter_input(INPUT_POST, "name");'
  write public/download.php <<<'<?php header("Content-Type: application/octet-stream"); readfile("large.bin");'
}
