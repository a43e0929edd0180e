#!/usr/bin/env node
// Removes development dependencies from node_modules and nothing else: compiled add-ons, generated code and patched
// files stay, whereas the package managers' own commands would reinstall. It follows Node.js module resolution, so it
// works with every package manager's layout. Usage: prune.cjs DIRECTORY [APP PACKAGE…]
// It removes nothing if the app would lose one of these packages, since tools load others that they do not declare.
const fs = require('fs')
const os = require('os')
const path = require('path')
const { json, members } = require('./workspace.cjs')

const top = fs.realpathSync(process.argv[2])
const needed = new Set()
const discarded = fs.mkdtempSync(path.join(os.tmpdir(), 'discarded.'))

function entries (directory) {
  try { return fs.readdirSync(directory) } catch (error) { return [] }
}

// The names of the packages in a node_modules directory, those of scopes included.
function packages (modules) {
  let names = []
  for (const name of entries(modules)) {
    if (name[0] === '.') continue
    names = names.concat(name[0] === '@' ? entries(path.join(modules, name)).map(inner => name + '/' + inner) : name)
  }
  return names
}

function real (place) {
  try { return (fs.realpathSync.native || fs.realpathSync)(place) } catch (error) { return null }
}

// Resolves a package from `from` as Node.js does.
function find (from, name) {
  for (let at = from; ; at = path.dirname(at)) {
    const found = path.basename(at) !== 'node_modules' && real(path.join(at, 'node_modules', name))
    if (found) return found
    if (at === path.dirname(at)) return null
  }
}

const inModules = place => place.split(path.sep).indexOf('node_modules') !== -1

// The app, the packages of its workspaces, and everything that they need.
function mark () {
  const waiting = [top]
  const need = place => { if (place && !needed.has(place)) { needed.add(place); waiting.push(place) } }
  members(top).forEach(need)
  while (waiting.length) {
    const at = waiting.pop()
    const about = json(path.join(at, 'package.json'))
    const names = Object.assign({}, about.dependencies, about.optionalDependencies, about.peerDependencies)
    for (const name of Object.keys(names)) need(find(at, name))
    if (!inModules(at.slice(top.length))) {
      const modules = path.join(at, 'node_modules')
      packages(modules).map(name => real(path.join(modules, name))).filter(place => place && !inModules(place.slice(top.length))).forEach(need)
    }
  }
}

// In a reused layer, moving a directory is much faster than deleting it.
function remove (place) {
  removed++
  try {
    fs.renameSync(place, path.join(discarded, String(removed)))
  } catch (error) {
    if (error.code !== 'EXDEV') throw error
    erase(place)
  }
}

// fs.rmSync requires Node.js 14 or later.
function erase (place) {
  if (!fs.lstatSync(place).isDirectory()) return fs.unlinkSync(place)
  entries(place).forEach(name => erase(path.join(place, name)))
  fs.rmdirSync(place)
}

function sweep (modules) {
  for (const name of packages(modules)) {
    const place = path.join(modules, name)
    const target = real(place)
    if (!target || !needed.has(target)) remove(place)
    else if (target === place) sweep(path.join(place, 'node_modules'))
  }
  for (const store of ['.pnpm', '.bun']) sweepStore(path.join(modules, store))
  dangling(path.join(modules, '.bin'))
}

// pnpm and Bun keep each package in a directory of its own, with links to what it needs beside it.
function sweepStore (store) {
  for (const name of entries(store).filter(name => name !== 'node_modules')) {
    const inner = path.join(store, name, 'node_modules')
    const isNeeded = packages(inner).some(inside => {
      const place = path.join(inner, inside)
      return needed.has(place) && real(place) === place
    })
    if (fs.lstatSync(path.join(store, name)).isDirectory() && !isNeeded) remove(path.join(store, name))
  }
  dangling(path.join(store, 'node_modules'))
}

// pnpm's commands are scripts that name their target.
function isStaleScript (place) {
  if (!fs.lstatSync(place).isFile()) return false
  const target = /^ *exec .*"\$basedir\w*\/(\.\.\/[^"]+)" "\$@"/m.exec(fs.readFileSync(place, 'latin1'))
  return Boolean(target) && !fs.existsSync(path.join(path.dirname(place), target[1]))
}

// Removes dangling symbolic links, and the commands of removed packages.
function dangling (directory) {
  const names = path.basename(directory) === '.bin' ? entries(directory) : packages(directory)
  names.map(name => path.join(directory, name)).filter(place => !real(place) || isStaleScript(place)).forEach(place => fs.unlinkSync(place))
}

let removed = 0
mark()
const used = process.argv.slice(4).filter(name => !needed.has(find(fs.realpathSync(process.argv[3]), name)))
if (used.length) {
  console.log("Skipped: the app's commands use " + used.join(', '))
  process.exit(0)
}
for (const place of Array.from(needed).concat(top)) {
  if (!inModules(place.slice(top.length))) sweep(path.join(place, 'node_modules'))
}
// npm's hidden lock file is now stale; npm regenerates it.
try { fs.unlinkSync(path.join(top, 'node_modules/.package-lock.json')) } catch (error) { if (error.code !== 'ENOENT') throw error }
console.log(removed + ' packages removed')
