// Collections and values that are hard to dump and restore. Load it as the app's user: flynn mongodb mongo < mongodb.js
// The console prints the value of each statement, so this is one statement.
(() => {
  const run = (command) => db.runCommand(command);
  const insert = (name, documents) => {
    const result = run({ insert: name, documents, bypassDocumentValidation: name === "validated", bypassEmptyTsReplacement: true });
    if (result.writeErrors) throw new Error(`${name}: ${result.writeErrors[0].errmsg}`);
  };
  const index = (name, ...indexes) => run({ createIndexes: name, indexes });
  const nested = (depth) => (depth ? { a: nested(depth - 1) } : 1);
  const duplicates = Object.assign(new Map(), { entries: () => [["a", 1], ["a", 2]].values() });

  // Values
  const values = [
    ...[NaN, -0, Infinity, -Infinity, 5e-324, 0.1 + 0.2, 1].map((number) => Double(number)),
    ...["NaN", "-0", "1.500", "1E-6176", "9.999999999999999999999999999999999E+6144"].map((text) => Decimal128(text)),
    ...[Int32(-2147483648), Long("1"), Long("9223372036854775807"), "", "a\0b", "Köln 日本語 😀", true, null, [], {}, [[null]]],
    ...[BinData(0, ""), BinData(2, "AAE="), BinData(128, "/wA="), UUID("00112233-4455-6677-8899-aabbccddeeff")],
    ...[ObjectId("0123456789abcdef01234567"), new Date(-62198755200001), new Date(8.64e15), Timestamp({ t: 0, i: 0 })],
    ...[Timestamp({ t: 4294967295, i: 1 }), BSONRegExp("^a/\\d", "imsx"), Code("f()"), Code("g(x)", { x: Long("1") })],
    ...[BSONSymbol("symbol"), MinKey(), MaxKey(), DBRef("values", 1), nested(150), duplicates],
  ];
  insert("values", values.map((value, _id) => ({ _id, value })));
  insert("keys", [
    { _id: 1, z: 1, a: 2, "a.b": 3, "": 4, $price: 5, "ü 😀": 6, value: { $numberLong: "5" } },
    { _id: { b: 1, a: 2 }, value: new Map([["2", 1], ["1", 2]]) },
    { _id: { a: 2, b: 1 } },
    { _id: null, large: "x".repeat(2 << 20) },
  ]);
  insert("system.js", [{ _id: "twice", value: Code("function (n) { return 2 * n; }") }]);

  // Names. The longest is at the server's limit for a database whose name has 32 characters.
  for (const name of ["a.b.c", "Case", "case", "with space/and 😀", "n".repeat(222)]) insert(name, [{ _id: name }]);
  run({ create: "empty" });

  // Validators that the documents violate, or that Extended JSON cannot express
  run({ create: "validated", validator: { $jsonSchema: { required: ["name"] }, n: { $gt: Long("5") } }, validationLevel: "moderate" });
  run({ create: "literal", validator: { $expr: { $ne: ["$a", { $literal: { $oid: "0123456789abcdef01234567" } }] } } });
  run({ create: "scoped", validator: { a: { $ne: Code("g(x)", { x: 1 }) } }, validationAction: "warn" });
  insert("validated", [{ _id: 1, n: 0 }]);

  // Kinds of collections
  run({ create: "capped", capped: true, size: 4096, max: 3 });
  insert("capped", [5, 9, 1, 7].map((_id) => ({ _id })));
  run({ create: "clustered", clusteredIndex: { key: { _id: 1 }, unique: true, name: "by id" }, expireAfterSeconds: 1000000000 });
  insert("clustered", [{ _id: "b" }, { _id: "a" }]);
  run({ create: "images", changeStreamPreAndPostImages: { enabled: true } });
  run({ create: "series", timeseries: { timeField: "at", metaField: "of", granularity: "seconds" } });
  insert("series", [-1e12, 0, 1.7e12, 5e12].map((time, _id) => ({ _id, at: new Date(time), of: { b: 1, a: _id }, n: Double(-0) })));
  run({ collMod: "series", timeseries: { granularity: "hours" } });
  index("series", { name: "by n", key: { n: 1, at: -1 } });
  run({ create: "s".repeat(207), timeseries: { timeField: "at", bucketMaxSpanSeconds: 100, bucketRoundingSeconds: 100 } });
  insert("s".repeat(207), [{ _id: 1, at: new Date(1000) }]);

  // Indexes
  run({ create: "indexed", collation: { locale: "de", strength: 2 } });
  insert("indexed", [1, 2].map((n) => ({ _id: n, n, same: 1, text: "Häuser", place: [n, n], at: new Date(4e12) })));
  const simple = { locale: "simple" };
  index(
    "indexed",
    { name: "unique", key: { n: -1, "a.b": Long("1") }, unique: true, sparse: true, collation: simple },
    { name: "partial", key: { text: 1 }, partialFilterExpression: { n: { $gt: Decimal128("1.0") } }, hidden: true },
    { name: "text", key: { text: "text" }, weights: { text: 3 }, default_language: "german", collation: simple },
    { name: "ttl", key: { at: 1 }, expireAfterSeconds: 60 },
    { name: "sphere", key: { place: "2dsphere" } },
    { name: "plane", key: { place: "2d" }, bits: 20, min: -5.5, max: 5.5, collation: simple },
    { name: "hashed", key: { n: "hashed" } },
    { name: "wildcard", key: { "$**": 1 }, wildcardProjection: { text: 0 } },
    { name: "prepared", key: { same: 1 } },
  );
  run({ collMod: "indexed", index: { name: "prepared", prepareUnique: true } });

  // Views
  const view = (name, viewOn, value) => run({ create: name, viewOn, pipeline: [{ $project: { value: { $literal: value } } }] });
  view("invalid_literal", "case", { $numberLong: "x" });
  view("valid_literals", "case", [{ $numberLong: "5" }, { $date: 0 }, { $minKey: 1 }, { $code: "f()", $scope: {} }, { $bson: 1 }]);
  view("every_type", "case", values);
  view("a_view_of_a_view", "valid_literals", 1);
  view("stale", "dropped", 1);
  return "loaded";
})();
