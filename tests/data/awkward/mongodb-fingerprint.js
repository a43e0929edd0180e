// Prints the options, indexes and documents of each collection: flynn mongodb mongo < mongodb-fingerprint.js
// The server hashes the BSON of documents, because JavaScript loses types, the order of fields and duplicate keys.
(() => {
  const exact = { promoteValues: false, promoteLongs: false, bsonRegExp: true };
  const all = (command) => db.runCommand({ ...command, cursor: { batchSize: 10000 } }, exact).cursor.firstBatch;
  // Field names get a prefix, so that a document cannot look like a value of another type.
  const mark = (value) => {
    if (Array.isArray(value)) return value.map(mark);
    if (Object.prototype.toString.call(value) !== "[object Object]" || value._bsontype) return value;
    return Object.fromEntries(Object.entries(value).map(([name, item]) => [`.${name}`, mark(item)]));
  };
  const json = (value) => EJSON.stringify(mark(value), { relaxed: false });
  const sorted = (object) => json(Object.entries(object).sort(([a], [b]) => (a < b ? -1 : 1)));
  const lines = [];
  for (const { name, type, options } of all({ listCollections: 1 })) {
    if (name.startsWith("system.") && name !== "system.js") continue;
    lines.push(`${name}: ${type} ${sorted(options)}`);
    for (const index of type === "view" ? [] : all({ listIndexes: name })) lines.push(`${name}: index ${sorted(index)}`);
    const summary = { hash: { $toHashedIndexKey: "$$ROOT" }, size: { $bsonSize: "$$ROOT" }, type: { $type: "$value" } };
    const order = options.capped ? [] : [{ $sort: { _id: 1 } }];
    lines.push(`${name}: hashes ${json(all({ aggregate: name, pipeline: [...order, { $replaceWith: summary }] }))}`);
    // The hash does not distinguish numbers that are equal after rounding.
    const documents = json(all({ aggregate: name, pipeline: [...order, { $unset: "large" }] }));
    lines.push(`${name}: documents ${documents}`);
  }
  // A time series needs a flag to find dates outside the years 1970 to 2038.
  for (const at of [{ $lt: new Date(0) }, { $gt: new Date(4e12) }]) {
    lines.push(`series: ${json(at)} ${all({ aggregate: "series", pipeline: [{ $match: { at } }] }).length}`);
  }
  return lines.sort().join("\n");
})();
