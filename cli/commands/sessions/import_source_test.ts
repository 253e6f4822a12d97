import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { gzipSync, zstdCompressSync } from "node:zlib";
import { z } from "zod";
import { describeState } from "../../../plugins/data/sessions/bulk/state_schema.ts";
import { fromJsonValue } from "../../../plugins/shared/http/json_values.ts";
import { openSource } from "./import_source.ts";

const user = z.object({
  name: z.string(),
  note: z.string().nullable(),
  isBanned: z.boolean().default(false),
  price: z.number(),
  big: z.bigint().default(1n),
  createdAt: z.date(),
  tags: z.array(z.string().nullable()),
  grid: z.array(z.array(z.int())).optional(),
  meta: z.object({ at: z.date() }).optional(),
  photo: z.instanceof(Uint8Array).optional(),
});

/** Returns each session, or its problem. The file arrives in pieces that split characters. */
async function read(text, { schema = user, file = "users.csv", ...options } = { key: "id" }) {
  const bytes = Buffer.from(text);
  async function* chunks() {
    for (let at = 0; at < bytes.length; at += 7) yield bytes.subarray(at, at + 7);
  }
  const readSchema = () => Promise.resolve({ stateVersion: 1, schema: describeState(schema) });
  const { lines, unit } = await openSource({
    type: "user",
    file,
    chunks: chunks(),
    options,
    readSchema,
  });
  return await Array.fromAsync(
    lines,
    (it) =>
      it.text ? fromJsonValue(JSON.parse(it.text), "", 2) : `${unit} ${it.number}: ${it.problem}`,
  );
}

/** Returns the value of one cell, or its problem. */
async function readCell(field, cell, options = {}, delimiter = ";") {
  const text = `key${delimiter}v\nk${delimiter}${cell}\n`;
  const [row] = await read(text, { schema: z.object({ v: field }), ...options });
  return typeof row === "string" ? row : row.state.v;
}

/** The cells are as PostgreSQL's `\copy … csv header` writes them. */
const table = [
  "id name note is_banned price big created_at tags grid meta photo".split(" "),
  [
    "1",
    '"Zoë ""Z"", Jr."',
    '"two\nlines"',
    "t",
    "1234.50",
    "9007199254740993",
    "2026-01-31 15:00:00.123456+05:30",
    String.raw`"{""a b"",""NULL"",NULL,""q\""\\"",""""}"`,
    '"{{1,2},{3,4}}"',
    '"{""at"": ""2026-01-31T09:30:00Z""}"',
    "\\x00ff",
  ],
  ["2", '""', "", "", "-0.10", "", "1900-01-01 05:21:10+05:21:10", "{}", "", "", ""],
  ["3", "007", '""', "f", "12.00", "-5", "2026-06-01 00:00:00+00", "{x}", "{}", "", "\\x"],
];
const csv = (rows = table, delimiter = ",") => rows.map((it) => `${it.join(delimiter)}\n`).join("");
const sessions = [
  {
    name: 'Zoë "Z", Jr.',
    note: "two\nlines",
    isBanned: true,
    price: 1234.5,
    big: 9007199254740993n,
    createdAt: new Date("2026-01-31T09:30:00.123Z"),
    tags: ["a b", "NULL", null, 'q"\\', ""],
    grid: [[1, 2], [3, 4]],
    meta: { at: new Date("2026-01-31T09:30:00Z") },
    photo: Uint8Array.of(0, 255),
  },
  { name: "", note: null, price: -0.1, createdAt: new Date("1900-01-01"), tags: [] },
  {
    name: "007",
    note: "",
    isBanned: false,
    price: 12,
    big: -5n,
    createdAt: new Date("2026-06-01"),
    tags: ["x"],
    grid: [],
    photo: new Uint8Array(),
  },
].map((state, at) => ({ key: `${at + 1}`, stateVersion: 1, state }));

Deno.test("a table of PostgreSQL gives the same sessions however it is saved", async () => {
  const [header, ...rows] = table;
  const forms = {
    original: csv(),
    semicolons: csv(table, ";"),
    tabs: csv(table, "\t"),
    padded: csv(table, ", "),
    hint: `sep=;\n${csv(table, ";")}`,
    crlf: csv().replaceAll("\n", "\r\n"),
    byteOrderMark: `\ufeff${csv()}`,
    utf16: Buffer.from(`\ufeff${csv()}`, "utf16le"),
    emptyRows: csv([[], header, header.map(() => ""), ...rows, []]),
    emptyColumn: csv(table.map((it) => [...it, ""])),
    upperCase: csv([header.map((it) => it.toUpperCase().replace("_", " ")), ...rows]),
    title: `Users, as of 5" ago\n\n${csv(table, ";")}`,
    paddedTitle: csv([header.map((_, at) => at === 0 ? "Users" : ""), ...table]),
    noLastNewline: csv().trimEnd(),
  };
  for (const [name, text] of Object.entries(forms)) {
    assert.deepEqual(await read(text), sessions, name);
  }
});

Deno.test("a cell is read by its field's schema", async () => {
  const withOffset = "2026-01-31T09:30:00.123456+01:00";
  const cases = [
    [z.number(), "1.234,5", 1234.5],
    [z.number(), "\u22121\u00a0234,5", -1234.5],
    [z.number(), "0.125", 0.125],
    [z.number(), "1.234", 1234, { decimal: "," }],
    [z.number(), "1.234", 1.234, {}, ","],
    [z.number(), "1e-07", 1e-7],
    [z.boolean(), "TRUE", true],
    [z.boolean(), "WAHR", true],
    [z.boolean(), "FAUX", false],
    [z.date(), "31.12.2026", new Date("2026-12-31")],
    [z.date(), "2026/12/31", new Date("2026-12-31")],
    [z.date(), "Dec 1, 2026", new Date("2026-12-01")],
    [z.date(), "12/31/2026 1:30 PM", new Date("2026-12-31T13:30Z"), { "time-zone": "UTC" }],
    [z.date(), "31.12.2026 9:30:01 +01:00", new Date("2026-12-31T08:30:01Z")],
    [z.date(), "01/02/26", new Date("2026-02-01"), { "date-format": "DD/MM/YY" }],
    [z.string().nullable(), '""', null, { null: "" }],
    [z.iso.date(), "31.12.2026", "2026-12-31"],
    [z.string().nullable(), "\\N", null, { null: "\\N" }],
    [z.string(), "\\N", "\\N", { format: "csv" }],
    [z.string(), "C:\\Users\\new", "C:\\Users\\new", {}, "\t"],
    [z.string(), "a\\nb", "a\nb", { format: "postgres" }, "\t"],
    [z.string(), "", ""],
    [z.string().optional(), "", undefined],
    [z.int().nullable(), '""', null],
    [z.set(z.int()), "{1}", new Set([1])],
    [z.union([z.int(), z.literal("all")]), "all", "all"],
    [z.json(), '"{""a"": [1]}"', { a: [1] }],
    [z.iso.datetime(), "2026-01-31 09:30:00+01", "2026-01-31T08:30:00.000Z"],
    [z.iso.datetime({ offset: true }), withOffset, withOffset],
    [z.date(), "2026-07-01 02:00", new Date("2026-07-01"), { "time-zone": "Europe/Berlin" }],
  ];
  for (const [field, cell, value, ...more] of cases) {
    assert.deepEqual(await readCell(field, cell, ...more), value, cell);
  }
});

Deno.test("a cell without one exact reading is refused by line and column", async () => {
  const cases = [
    [z.number(), "1.234", /--decimal/],
    [z.number(), "1,234", /--decimal/],
    [z.number(), "1.234", /--decimal/, {}, "\t"],
    [z.object({ n: z.number() }), '"{""n"": ""1,234""}"', /comma/],
    [z.int(), "1E+15", /rounded/],
    [z.number(), "9007199254740993", /more digits/],
    [z.number(), "", /is empty/],
    [z.bigint(), "1.23457E+15", /rounded/],
    [z.date(), "01/02/2026", /may be 2026-02-01 or 2026-01-02; set --date-format/],
    [z.date(), "31.12.26", /no century.*--date-format/],
    [z.date(), "31.02.2026", /not a date/],
    [z.date(), "2026-02-30", /not a valid date/],
    [z.date(), "2026-01-31 09:30:00", /--time-zone/],
    [z.date(), "2026-10-25 02:30", /occurs twice/, { "time-zone": "Europe/Berlin" }],
    [z.union([z.string(), z.number()]), "1", /string or a number/],
    [z.array(z.int()), "{1,,2}", /not a list/],
    [z.array(z.int()), "{1},{2}", /not a list/],
  ];
  for (const [field, cell, problem, ...more] of cases) {
    const result = await readCell(field, cell, ...more);
    assert.match(result, /^line 2: column "v": /);
    assert.match(result, problem);
  }
});

Deno.test("bad rows are named by their lines, and a stray quote ends the file", async () => {
  const text = 'key,v\r\na,"1\r\n2"\r\nb\r\nc,1,2\r\n,1\r\nd,é\r\ne,ok\r\nf,5" disk\r\ng,1\r\n';
  const rows = await read(Buffer.from(text, "latin1"), { schema: z.object({ v: z.string() }) });
  assert.match(
    rows.map((it) => it.key ?? it).join("\n"),
    /^a\nline 4: .*1 cells.*\nline 5: column 3.*\nline 6: .*key is empty\nline 7: .*--encoding windows-1252\ne\nline 9: column 2: .*not read$/,
  );
  const [unclosed] = await read('key,v\na,"1\n', { schema: z.object({ v: z.string() }) });
  assert.match(unclosed, /^line 2: .*never closed/);
});

Deno.test("a column without a field is refused, unless it is renamed or skipped", async () => {
  const schema = z.object({ id: z.int(), isBanned: z.boolean() });
  const text = "id,banned,old\n1,t,x\n";
  await assert.rejects(read(text, { schema }), /line 1: there is no column "key"/);
  await assert.rejects(read(text, { schema, key: "id" }), /line 1: column "banned": .*no field/);
  await assert.rejects(read("id,is_banned,IsBanned\n", { schema, key: "id" }), /are both/);
  const [{ state }] = await read(text, {
    schema,
    key: "id",
    rename: ["banned=isBanned"],
    skip: ["old"],
  });
  assert.deepEqual(state, { id: 1, isBanned: true });
});

Deno.test("rows of JSON have a key column, as lines or as an array", async () => {
  const row = {
    id: 2,
    name: "",
    note: null,
    big: null,
    price: "-0.10",
    created_at: "1900-01-01",
    tags: [],
  };
  const rows = [row, { ...row, banned: true }];
  const options = { key: "id", file: "-" };
  const lines = await read(rows.map((it) => JSON.stringify(it)).join("\n"), options);
  const items = await read(JSON.stringify(rows, null, 2), options);
  assert.deepEqual([lines[0], items[0]], [sessions[1], sessions[1]]);
  assert.match(lines[1], /^line 2: column "banned"/);
  assert.match(items[1], /^item 2: column "banned"/);
});

Deno.test("JSON that would give another value is refused", async () => {
  const schema = z.object({ n: z.number().nullish(), big: z.bigint().optional() });
  const cases = [
    ['{"id": 1, "n": "1,234"}', /column "n": .*comma/],
    ['{"id": 9007199254740993.0}', /column "id": .*as text/],
    ['{"id": 1, "big": 9007199254740993.0}', /column "big": .*as text/],
    ['[{"id": 1, "n": 1e400}]', /item 1: .*too large/],
  ];
  for (const [text, problem] of cases) {
    const [row] = await read(text, { schema, key: "id", file: "-" });
    assert.match(row, problem);
  }
});

Deno.test("the export of a backup gives the sessions of one type, with their timers", async () => {
  const timer = { name: "t", method: "m", dueAt: "2030-01-01T00:00:00.000Z", input: 1 };
  const session = { key: "k", stateVersion: 2, state: { n: 1 } };
  const text = [
    { kind: "header" },
    { kind: "session", type: "old", ...session, timers: [{ ...timer, failures: 0 }], events: [] },
    { kind: "session", type: "other", ...session, timers: [], events: [] },
    { kind: "store", key: "s" },
  ].map((it) => JSON.stringify(it)).join("\n");
  assert.deepEqual(await read(text, { "file": "-", "source-type": "old" }), [{
    ...session,
    timers: [timer],
  }]);
  await assert.rejects(read(text, { file: "-" }), /its types: "old", "other"/);
});

Deno.test("a long integer of JSON is exact where the schema has a bigint", async () => {
  const long = 9007199254740993n;
  const list = z.array(z.bigint());
  const schema = z.object({ big: z.bigint().optional(), list, n: z.number().optional() });
  const row = `{"id": ${long}, "big": ${long}, "list": [-${long}], "n": 10000000000000000}`;
  const options = { schema, key: "id", file: "-" };
  for (const text of [row, `[${row}]`]) {
    const [{ key, state }] = await read(text, options);
    assert.deepEqual([key, state], [`${long}`, { big: long, list: [-long], n: 1e16 }]);
  }
  assert.deepEqual(await readCell(list, `[${long}]`), [long]);
  const inexact = `{"id": 1, "list": [], "n": ${long}}`;
  assert.match((await read(inexact, options))[0], /column "n": .*more digits/);
  assert.deepEqual((await read(inexact, { ...options, skip: ["n"] }))[0].state, { list: [] });
});

Deno.test("a header must have the required columns, and those that options name", async () => {
  const schema = z.object({ a: z.int(), any: z.unknown(), caught: z.int().catch(1) });
  await assert.rejects(read("key\nk\n", { schema }), /line 1: the schema requires "a", which/);
  await assert.rejects(read("key,a\n", { schema, skip: ["a"] }), /requires "a"/);
  for (const text of ["key,a\nk,1\n", '{"key": "k", "a": 1}']) {
    const options = { schema, key: "key", file: "-" };
    assert.equal((await read(text, options))[0].key, "k");
    await assert.rejects(read(text, { ...options, skip: ["b"] }), /--skip: .*no column "b"/);
    await assert.rejects(read(text, { ...options, rename: ["b=any"] }), /--rename: .*column "b"/);
  }
  const backup = '{"kind": "session", "type": "user", "key": "k", "state": {"a": 1}}';
  await assert.rejects(read(backup, { file: "-", skip: ["b"] }), /--skip: .*"b"/);
});

Deno.test("a file that needs another command line says which", async () => {
  const remedies = {
    '{"id": 1, "state": "open"}\n': /--key/,
    '[{"id": 1}]': /--key/,
    "id,name\n1,a\n": /--key/,
    "MYCNETBK\x01\x00": /backup export/,
  };
  for (const [text, remedy] of Object.entries(remedies)) {
    await assert.rejects(read(text, { file: "-" }), { remedy });
  }
  const withBadStart = await read('{"id": 1}\n{"key": "k", "state": 1}', { file: "-" });
  assert.equal(withBadStart.length, 2);
});

/** Returns the values of a column, or their problems. */
async function readColumn(field, cells, delimiter = ",") {
  const text = csv([["key", "v"], ...cells.map((it, at) => [at, it])], delimiter);
  const rows = await read(text, { schema: z.object({ v: field }) });
  return rows.map((it) => typeof it === "string" ? it : it.state.v);
}

Deno.test("a file has one decimal mark and one date order, wherever they show", async () => {
  assert.deepEqual(await readColumn(z.number(), ["2.000", '"1.234,50"']), [2000, 1234.5]);
  assert.deepEqual(await readColumn(z.number(), ["2.000", "1.5"], ";"), [2, 1.5]);
  const [unclear, ...clear] = await readColumn(z.number(), ["2.000", "1.5", '"1,5"']);
  assert.match(unclear, /--decimal/);
  assert.deepEqual(clear, [1.5, 1.5]);
  const days = (...cells) => readColumn(z.iso.date(), cells);
  assert.deepEqual(await days("01/02/2026", "13/02/2026"), ["2026-02-01", "2026-02-13"]);
  assert.deepEqual(await days("01/02/2026", "02/13/2026"), ["2026-01-02", "2026-02-13"]);
  assert.match((await days("01/02/2026", "02/13/2026", "13/02/2026"))[0], /--date-format/);
});

Deno.test("a mark that shows only after the sample makes no earlier number wrong", async () => {
  const filler = "x".repeat(5 * 1024 * 1024);
  const text = `key,v,note\na,2.000,${filler}\nb,"1.234,50",\n`;
  const schema = describeState(z.object({ v: z.number() }));
  const { lines } = await openSource({
    type: "user",
    file: "users.csv",
    chunks: ReadableStream.from([Buffer.from(text)]),
    options: { skip: ["note"] },
    readSchema: () => Promise.resolve({ stateVersion: 1, schema }),
  });
  const [first, second] = await Array.fromAsync(lines);
  assert.match(first.problem, /--decimal/);
  assert.match(second.text, /1234\.5/);
});

Deno.test("the text format of COPY is read, and an escape is never stored unasked", async () => {
  const field = z.string().nullable();
  const cells = [String.raw`a\nb\\N`, '"q', "", "\\N"];
  assert.deepEqual(await readColumn(field, cells, "\t"), ["a\nb\\N", '"q', "", null]);
  assert.match((await readColumn(field, ["a\\nb"], "\t"))[0], /column 2 .*--format/);
  assert.match((await readColumn(field, ["\\N"]))[0], /column 2 .*--null/);
});

Deno.test("--encoding reads what is not UTF-8, and each form of file names it", async () => {
  const options = { schema: z.object({ v: z.string() }), key: "id", file: "-" };
  const row = '{"id": 1, "v": "\xe9\x80"}';
  for (const text of ["id,v\n1,\xe9\x80", row, `[${row}]`]) {
    const bytes = Buffer.from(text, "latin1");
    assert.match(await read(bytes, options).then(String, String), /--encoding windows-1252/);
    const [{ state }] = await read(bytes, { ...options, encoding: "windows-1252" });
    assert.deepEqual(state, { v: "é€" });
  }
});

Deno.test("the output of mongoexport is read, also with --pretty and --jsonArray", async () => {
  const schema = z.object({
    owner: z.string(),
    price: z.number(),
    big: z.bigint(),
    at: z.array(z.date()),
    photo: z.instanceof(Uint8Array),
  });
  const row = {
    _id: { $oid: "65f0" },
    owner: { $oid: "}" },
    price: { $numberDecimal: "1.250" },
    big: { $numberLong: "9007199254740993" },
    at: [{ $date: "2026-01-31T00:00:00Z" }, { $date: { $numberLong: "-1000" } }],
    photo: { $binary: { base64: "AQ==", subType: "00" } },
  };
  const at = [new Date("2026-01-31"), new Date(-1000)];
  const state = { owner: "}", price: 1.25, big: 9007199254740993n, at, photo: Uint8Array.of(1) };
  const session = { key: "65f0", stateVersion: 1, state };
  const twice = (indent) => `${JSON.stringify(row, null, indent)}\n`.repeat(2);
  for (const text of [twice(), twice("\t"), JSON.stringify([row, row])]) {
    assert.deepEqual(await read(text, { schema, file: "-" }), [session, session]);
  }
  const [, cut] = await read(twice("\t").slice(0, -2), { schema, file: "-" });
  assert.match(cut, /never closed/);
});

Deno.test("an empty file is an error, and bad JSON is explained", async () => {
  for (const text of ["", "\ufeff \n", ",,\n"]) await assert.rejects(read(text), /empty/);
  const causes = {
    '{"id": NaN}': /line 1: Unexpected token 'N'/,
    '{"id": ObjectId("1")}': /ObjectId/,
    "{'id': 1}": /Expected property name/,
    '{"id": 1},': /after JSON/,
  };
  for (const [text, cause] of Object.entries(causes)) {
    assert.match((await read(text, { key: "id", file: "-" }))[0], cause);
  }
});

Deno.test("UTF-16 without a byte order mark is read only with --encoding", async () => {
  const bytes = Buffer.from(csv(), "utf16le");
  await assert.rejects(read(bytes), /has NUL bytes, as UTF-16 without a byte order mark/);
  assert.deepEqual(await read(bytes, { key: "id", encoding: "utf-16le" }), sessions);
});

Deno.test("a missing key column is reported with the header's names, not the title's", async () => {
  const text = "Kundenliste;;\r\n;;\r\nNr.;Name;Ort\r\n1;Ada;Ulm\r\n";
  await assert.rejects(read(text, {}), /line 3: there is no column "key" among "Nr.", "Name"/);
});

Deno.test("yes and no are read in German and French", async () => {
  const cells = ["Ja", "nein", "oui", "NON"];
  const values = await Promise.all(cells.map((it) => readCell(z.boolean(), it)));
  assert.deepEqual(values, [true, false, true, false]);
});

Deno.test("--skip leaves out a nested field of JSON rows, in every item of a list", async () => {
  const schema = z.object({ items: z.array(z.object({ sku: z.string() })) });
  const items = [{ sku: "a", _id: { $oid: "01" } }, { sku: "b" }, { sku: "c", _id: 2 }];
  const text = `${JSON.stringify({ _id: { $oid: "ff" }, items })}\n`;
  const options = { schema, file: "orders.json" };
  const [{ state }] = await read(text, { ...options, skip: ["items._id"] });
  assert.deepEqual(state, { items: [{ sku: "a" }, { sku: "b" }, { sku: "c" }] });
  await assert.rejects(read(text, { ...options, skip: ["items.typo"] }), /--skip: .*"items.typo"/);
});

Deno.test("an export without sessions can be piped into an import", async () => {
  assert.deepEqual(await read("", { file: "-" }), []);
  await assert.rejects(read("", { file: "-", key: "id" }), /standard input is empty/);
});

Deno.test("a table with tabs keeps its backslashes if COPY cannot have written it", async () => {
  const texts = (...cells) => readColumn(z.string(), cells, "\t");
  const paths = [String.raw`C:\temp\new`, String.raw`CORP\tom`];
  assert.deepEqual(await texts(...paths), paths);
  assert.deepEqual(await texts(String.raw`"{""a"": ""b\nc""}"`), [String.raw`{"a": "b\nc"}`]);
  assert.deepEqual(await texts(String.raw`C:\\temp`, "\\N").then(([it]) => it), "C:\\temp");
});

Deno.test("a long table whose numbers all have three decimals needs no option", async () => {
  const rows = `a,1.799,${"x".repeat(40_000)}\n`.repeat(110);
  const schema = describeState(z.object({ v: z.number() }));
  const { lines } = await openSource({
    type: "user",
    file: "prices.csv",
    chunks: ReadableStream.from([Buffer.from(`key,v,note\n${rows}b,"1.234,50",\n`)]),
    options: { skip: ["note"] },
    readSchema: () => Promise.resolve({ stateVersion: 1, schema }),
  });
  const all = await Array.fromAsync(lines);
  assert.match(all.pop().problem, /of earlier rows; check those/);
  assert.ok(all.every((it) => it.text?.includes("1.799")));
});

Deno.test("a bare NULL is null or a text only if an option says which", async () => {
  const field = z.string().nullable();
  for (const word of ["NULL", "null"]) {
    assert.match(await readCell(field, word), new RegExp(`"v" is ${word}; set --null ${word} `));
    assert.equal(await readCell(field, word, { null: word }), null);
    assert.equal(await readCell(field, word, { null: "\\N" }), word);
    assert.equal(await readCell(field, word, { format: "csv" }), word);
    assert.equal(await readCell(field, `"${word}"`), word);
  }
  assert.match(await readCell(z.int().nullable(), "NULL"), /--null NULL/);
  const options = { schema: z.object({ v: field }), skip: ["w"] };
  assert.deepEqual((await read("key,v,w\nk,a,NULL\n", options))[0].state, { v: "a" });
});

Deno.test("a point before three digits is unclear in a whole number, or beside a comma", async () => {
  for (const field of [z.int(), z.bigint()]) {
    assert.match(await readCell(field, "2.000", {}, ","), /may be 2.000 or 2000; set --decimal/);
    assert.equal(Number(await readCell(field, "2.000", { decimal: "," }, ",")), 2000);
    assert.equal(Number(await readCell(field, "2.0", {}, ",")), 2);
  }
  const options = { schema: z.object({ v: z.number() }), skip: ["w"] };
  assert.match((await read('key,v,w\nk,2.000,"12,50"\n', options))[0], /set --decimal/);
});

Deno.test("24:00 starts the next day, and UTC is an offset", async () => {
  const times = [
    ["31.01.2026 24:00", "2026-01-31T23:00:00.000Z"],
    ["2026-12-31 24:00:00", "2026-12-31T23:00:00.000Z"],
    ["2026-01-31T24:00Z", "2026-02-01T00:00:00.000Z"],
    ["2026-01-31 09:30:00.123456 UTC", "2026-01-31T09:30:00.123Z"],
    ["1/31/2026 1:30 PM UTC", "2026-01-31T13:30:00.000Z"],
  ];
  const options = { "time-zone": "Europe/Berlin" };
  for (const [cell, iso] of times) {
    assert.deepEqual(await readCell(z.date(), cell, options), new Date(iso), cell);
  }
  for (const cell of ["31.01.2026 24:30", "31.01.2026 13:00 AM", "2026-02-31 24:00"]) {
    assert.match(await readCell(z.date(), cell, options), /^line 2: /, cell);
  }
});

Deno.test("a time that names no single moment is refused with its remedy", async () => {
  const options = { "time-zone": "Europe/Berlin" };
  const refusals: [string, RegExp][] = [
    ["2026-03-29 02:30:00", /does not exist in Europe\/Berlin.*check --time-zone/],
    ["2026-10-25 02:30:00", /occurs twice in Europe\/Berlin.*\+02:00 or \+01:00/],
    ["0000-00-00 00:00:00", /is a zero date of MySQL; .*NULLIF/],
    ["0000-00-00", /is a zero date of MySQL/],
    ["2026-02-31 09:00Z", /is not a valid date or time$/],
    ["2026-02-31 24:00", /is not a valid date or time$/],
  ];
  for (const [cell, reason] of refusals) {
    assert.match(await readCell(z.date(), cell, options), reason);
  }
  assert.match(await readCell(z.date(), "31.01.2026 24:30", {}), /is not a valid date or time$/);
});

Deno.test("an ObjectId in mongoexport's CSV is its id, as in JSON", async () => {
  const id = "65b9f1c2a4d3e5f60718293a";
  const text = `_id,owner\nObjectId(${id}),ObjectId(${id})\n`;
  const [row] = await read(text, { schema: z.object({ owner: z.string() }), key: "_id" });
  assert.deepEqual([row.key, row.state], [id, { owner: id }]);
});

Deno.test("a text of a database that looks like an ObjectId stays as it is", async () => {
  const text = "ObjectId(65b9f1c2a4d3e5f60718293a)";
  for (const format of ["postgres", "mysql"]) {
    assert.equal(await readCell(z.string(), text, { format }, "\t"), text);
  }
});

Deno.test("MySQL's quotes are part of a text unless all texts have them", async () => {
  const options = { schema: z.object({ v: z.string().nullable() }), format: "mysql" };
  const values = async (text) => (await read(text, options)).map((it) => it.state.v);
  assert.deepEqual(await values('key\tv\n1\t"Heroes"\n2\tLow\n'), ['"Heroes"', "Low"]);
  assert.deepEqual(await values('key,v\n1,"Heroes"\n2,\\N\n'), ["Heroes", null]);
  assert.deepEqual(await values('"key","v"\n"a","Heroes"\n'), ["Heroes"]);
});

Deno.test("what may be the rest of a text of MySQL is no record", async () => {
  const text = "key,v\n1,first\\\nsecond,third\n2,last\n";
  const [cut, rest, last] = await read(text, { schema: z.object({ v: z.string() }) });
  assert.match(cut, /^line 2: .*set --format/);
  assert.match(rest, /^line 3: it may continue the line before.*set --format/);
  assert.deepEqual(last.state, { v: "last" });
});

Deno.test("a file in gzip is read like the plain one, also in several members", async () => {
  const schema = z.object({ name: z.string() });
  const options = { schema, file: "users.csv.gz" };
  const expected = await read("key,name\n1,Zoë\n2,Bob\n", { schema });
  assert.equal(expected[1].state.name, "Bob");
  const members = Buffer.concat([gzipSync("key,name\n1,Zoë\n"), gzipSync("2,Bob\n")]);
  assert.deepEqual(await read(members, options), expected);
  const legacy = gzipSync(Buffer.from("key,name\n1,Zoë\n2,Bob\n", "latin1"));
  assert.deepEqual(await read(legacy, { ...options, encoding: "windows-1252" }), expected);
  const [row] = await read(gzipSync('{"id":"1","name":"Ada"}'), { schema, file: "-", key: "id" });
  assert.equal(row.state.name, "Ada");
});

Deno.test("a truncated gzip and another compression are named, and not the encoding", async () => {
  const text = "id,name\n1,Ada\n";
  await assert.rejects(read(gzipSync(text).subarray(0, -6)), {
    code: "corrupted",
    message: /^users.csv is truncated or damaged gzip/,
  });
  await assert.rejects(read(zstdCompressSync(text)), {
    code: "usage",
    message: "users.csv is compressed with zstd",
    remedy: /zstd -dc/,
  });
});
