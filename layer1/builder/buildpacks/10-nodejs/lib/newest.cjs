#!/usr/bin/env node
// Prints the newest of the versions on stdin. Releases are preferred to prereleases.
//   newest.cjs [NODE_VERSION]   reads the output of `npm view --json PACKAGE version engines`, and counts only versions
//                               that support that Node.js
//   newest.cjs --range RANGE    reads one version per line
const fs = require('fs')

const text = fs.readFileSync(0, 'utf8').trim()
const [node, range] = process.argv.slice(2)
if (text) {
  const semver = require('./semver.cjs')
  let fitting
  if (node === '--range') {
    fitting = text.split('\n').filter(version => semver.satisfies(version, range))
  } else {
    const listed = [].concat(JSON.parse(text)).map(entry => typeof entry === 'string' ? { version: entry } : entry)
    const runs = entry => !node || !entry.engines || !entry.engines.node || semver.satisfies(node, entry.engines.node)
    fitting = listed.filter(runs).map(entry => entry.version)
  }
  fitting.sort(semver.compare)
  const releases = fitting.filter(version => !semver.prerelease(version))
  const newest = (releases.length ? releases : fitting).pop()
  if (newest) console.log(newest)
}
