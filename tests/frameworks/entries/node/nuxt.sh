# create-nuxt downloads its template from GitHub, so this is the minimal project that Nuxt's documentation describes.
generate() {
  new_node_project 'build=nuxt build' 'dev=nuxt dev' 'generate=nuxt generate' 'preview=nuxt preview' 'postinstall=nuxt prepare'
  echo "export default defineNuxtConfig({ compatibilityDate: '2025-07-15' })" >nuxt.config.ts
  write app/app.vue <<<'<template><h1>Hello from Nuxt</h1></template>'
  npm install --ignore-scripts nuxt@latest vue vue-router
}

check() {
  expect_page / 'Hello from Nuxt'
  expect_guide_web_command Nuxt
}
