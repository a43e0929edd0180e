// The API of the to-do examples, for the endurance test. It stores items in PostgreSQL, or without a database in /data.
const fs = require('node:fs')
const http = require('node:http')
const { text } = require('node:stream/consumers')
const { Pool } = require('pg')

/** @typedef {{ add: (item: string) => Promise<unknown>, list: () => Promise<string> }} Store */

/**
 * @param {string} connectionString
 * @returns {Store}
 */
function tableStore(connectionString) {
  // A host that loses power does not close its connections.
  const pool = new Pool({ connectionString, connectionTimeoutMillis: 2000, query_timeout: 3000 })
  pool.on('error', (error) => console.error(String(error)))
  return {
    add: (item) => pool.query('INSERT INTO items VALUES ($1)', [item]),
    list: async () => (await pool.query('TABLE items')).rows.map((row) => row.item).join('\n'),
  }
}

/** @returns {Store} */
function fileStore() {
  const file = fs.openSync('/data/items', 'as')
  fs.fsyncSync(fs.openSync('/data', 'r'))
  return {
    // A power cut may have left an incomplete line.
    add: async (item) => fs.appendFileSync(file, `\n${item}\n`),
    list: () => fs.promises.readFile('/data/items', 'utf8'),
  }
}

const store = process.env.DATABASE_URL ? tableStore(process.env.DATABASE_URL) : fileStore()
const server = http.createServer(async (request, response) => {
  try {
    if (request.method === 'POST') {
      await store.add(await text(request))
      response.writeHead(201).end()
    } else {
      response.end(await store.list())
    }
  } catch (error) {
    console.error(String(error))
    response.writeHead(503).end()
  }
})
server.listen(process.env.PORT)
