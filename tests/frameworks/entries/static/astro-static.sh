# create-astro downloads its template from GitHub, so this follows the tutorial "Manual Setup".
generate() {
  new_astro_project
  use_yarn4
  echo 'nodeLinker: node-modules' >.yarnrc.yml
  yarn4 add astro@latest
}

check() { expect_page / 'Hello from Astro'; }
