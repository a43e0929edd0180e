#!/usr/bin/env node
// Usage: narrow.cjs RANGE OTHER. Prints the part of RANGE that is also in OTHER, or all of RANGE if there is none.
const semver = require('./semver.cjs')

function narrow (range, other) {
  if (!semver.validRange(range) || !semver.validRange(other) || semver.subset(range, other)) return range
  if (semver.subset(other, range)) return other
  const alternatives = text => new semver.Range(text).set.map(comparators => comparators.join(' '))
  const common = alternatives(range).flatMap(one => alternatives(other).map(another => `${one} ${another}`))
  return common.filter(part => semver.minVersion(part)).join(' || ') || range
}

console.log(narrow(process.argv[2], process.argv[3]))
