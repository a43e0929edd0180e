// The semver module. npm bundles it; Debian installs it separately.
const fs = require('fs')
const path = require('path')

function load () {
  const npm = process.env.PATH.split(':').map(directory => path.join(directory, 'npm')).find(file => fs.existsSync(file))
  const near = npm ? [path.join(fs.realpathSync(npm), '../../node_modules/semver')] : []
  for (const place of near.concat('semver', '/usr/share/nodejs/semver')) {
    try { return require(place) } catch (error) { if (error.code !== 'MODULE_NOT_FOUND') throw error }
  }
  throw new Error('cannot find the semver module of npm')
}

module.exports = load()
