# `--no-observe` leaves out a module that sends telemetry from the running app.
generate() {
  run_guide_section NestJS
  edit src/main.ts "/app\.listen/i\  (app as any).useStaticAssets('public');"
}

check() {
  expect_text / 'Hello World!'
  expect_guide_web_command NestJS
}
