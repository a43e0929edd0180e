#!/usr/bin/env node
// Prints the newest version in the output of `npm view --json PACKAGE version engines`, read from stdin. Releases are
// preferred to prereleases. If a Node.js version is given, only compatible versions count.
const fs = require('fs')
const path = require('path')

// npm bundles semver; Debian installs it separately.
function rules () {
  const npm = process.env.PATH.split(':').map(directory => path.join(directory, 'npm')).find(file => fs.existsSync(file))
  const near = npm ? [path.join(fs.realpathSync(npm), '../../node_modules/semver')] : []
  for (const place of near.concat('semver', '/usr/share/nodejs/semver')) {
    try { return require(place) } catch (error) { if (error.code !== 'MODULE_NOT_FOUND') throw error }
  }
  throw new Error('cannot find the semver module of npm')
}

const text = fs.readFileSync(0, 'utf8').trim()
const node = process.argv[2]
if (text) {
  const semver = rules()
  const listed = [].concat(JSON.parse(text)).map(entry => typeof entry === 'string' ? { version: entry } : entry)
  const runs = entry => !node || !entry.engines || !entry.engines.node || semver.satisfies(node, entry.engines.node)
  const fitting = listed.filter(runs).map(entry => entry.version).sort(semver.compare)
  const releases = fitting.filter(version => !semver.prerelease(version))
  const newest = (releases.length ? releases : fitting).pop()
  if (newest) console.log(newest)
}
