# The tutorial's theme is on GitHub, so this uses the one that Hugo generates.
generate() {
  hugo new project my-app
  cd my-app
  hugo new theme plain
  echo "theme = 'plain'" >>hugo.toml
}

static_directory=static

check() { expect_page / 'My New Hugo'; }
