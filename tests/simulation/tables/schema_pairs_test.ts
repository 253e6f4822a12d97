// Two random versions of a table, each on callers and on hosts, compared with a plain map.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/mod.ts";
import { defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { type FieldKind, libraries, type Library } from "./libraries.ts";

type Fields = Record<string, unknown>;

/** A kind of field: an input made from a number, and the value that is stored for it. */
interface Kind {
  input(number: number): unknown;
  stored?(input): unknown;
  readonly byDefault?: unknown;
}

const kinds: Record<FieldKind, Kind> = {
  token: { input: (it) => `token ${it}`, byDefault: "default" },
  note: { input: (it) => `note ${it}` },
  credits: { input: (it) => it, byDefault: 7 },
  name: { input: (it) => ` name ${it} `, stored: (it) => it.trim() },
  at: { input: (it) => new Date(it) },
  big: { input: (it) => BigInt(it) },
  bytes: { input: (it) => Uint8Array.of(it) },
  secret: { input: (it) => `${it}` },
};
const places = ["top", "inner", "item"] as const;
const keys = [..."stuvwx"];

/** Compares records, whatever number a default token has. */
function assertSame(actual: unknown, expected: unknown, message?: string): void {
  const plain = (it) =>
    typeof it === "string"
      ? it.replace(/^default \d+$/, "default")
      : Array.isArray(it)
      ? it.map(plain)
      : it?.constructor === Object
      ? Object.fromEntries(Object.entries(it).map(([name, value]) => [name, plain(value)]))
      : it;
  assert.deepEqual(plain(actual), expected, message);
}

/** The one id that a version with a rule refuses. It depends on a field that the host may lack. */
const forbiddenId = ({ credits = 0 }) => -1 - credits;

/** The kinds of field that a version declares at the top, in an object, and in a list's items. */
type Layout = Record<(typeof places)[number], string[]>;

/** One version of the table, and the model of what its code sees and replaces. */
class Version {
  readonly type;

  constructor(
    library: Library,
    readonly layout: Layout,
    version: number,
    isStrict: boolean,
    readonly hasRule: boolean,
  ) {
    const object = (names: string[], fixed = {}) => {
      const declared = Object.fromEntries(names.map((it) => [it, library.fields[it]]));
      return library.object({ id: library.integer, ...fixed, ...declared }, isStrict);
    };
    const fields = object(layout.top, {
      inner: object(layout.inner),
      items: library.array(object(layout.item)),
    });
    const isAllowed = (record): boolean => record.id !== forbiddenId(record);
    this.type = defineTable("item", {
      version,
      shards: 2,
      history: "1h",
      state: library.state(hasRule ? library.refine(fields, isAllowed, "forbidden id") : fields),
      methods: { touch: { input: z.int(), output: z.void() } },
      indexes: { all: { on: [], orderBy: "id" } },
    });
  }

  /** Applies a function to the top of a record, to its object and to each of its items. */
  map(record, change: (part: Fields, names: string[]) => Fields): Fields {
    const { inner, items, ...top } = record;
    return {
      ...change(top, this.layout.top),
      inner: change(inner, this.layout.inner),
      items: items.map((it) => change(it, this.layout.item)),
    };
  }

  seen(record: Fields | undefined): Fields | undefined {
    return record && this.map(record, (part, names) => {
      const values = names.map((it) => [it, part[it] ?? kinds[it].byDefault]);
      return { id: part.id, ...Object.fromEntries(values.filter(([, it]) => it !== undefined)) };
    });
  }

  parsed(input: Fields): Fields {
    const parse = ([name, it]) => [name, kinds[name]?.stored?.(it) ?? it];
    return this.seen(this.map(input, (it) => Object.fromEntries(Object.entries(it).map(parse))))!;
  }

  /** Returns the whole record after a `put`. Every new item differs from the stored ones. */
  replaced(stored, parsed): Fields {
    const unknown = (part: Fields = {}, names: string[]) =>
      Object.fromEntries(Object.entries(part).filter(([name]) => !names.includes(name)));
    const inner = { ...unknown(stored?.inner, this.layout.inner), ...parsed.inner };
    return { ...unknown(stored, this.layout.top), ...parsed, inner };
  }
}

/** Draws inputs and operations, and keeps the whole records that the table should hold. */
class Workload {
  readonly records = new Map<string, Fields>();
  #lastNumber = 0;

  constructor(readonly random: () => number) {}

  pick<T>(list: readonly T[]): T {
    return list[Math.floor(this.random() * list.length)];
  }

  some<T>(list: readonly T[]): T[] {
    return list.filter(() => this.random() < 0.6);
  }

  next(): number {
    return ++this.#lastNumber;
  }

  input(version: Version): Fields {
    return version.map({ inner: {}, items: [{}, {}] }, (_, names) => ({
      id: this.next(),
      ...Object.fromEntries(
        this.some(names).map((it) => [it, kinds[it].input(this.next())]),
      ),
    }));
  }

  async write(node, version: Version, key: string): Promise<void> {
    const stored = this.records.get(key);
    const name = stored === undefined ? "insert" : this.pick(Object.keys(changes));
    const input = this.input(version);
    const step = { node, version, key, stored, input, table: node.table(version.type) };
    const after = await (changes[name] ?? insert)(step, this.next());
    if (after === undefined) this.records.delete(key);
    else this.records.set(key, after);
    const seen = await step.table.get(key, patient);
    assertSame(seen, version.seen(after), `after ${name}`);
  }

  async checkReads(node, version: Version): Promise<void> {
    const table = node.table(version.type);
    const expected = keys.map((key) => version.seen(this.records.get(key)));
    const byKey = (entries) => keys.map((key) => entries.find((it) => it.key === key)?.state);
    assertSame(await table.getMany(keys, patient), expected);
    assertSame(await Promise.all(keys.map((it) => table.get(it, patient))), expected);
    const inTransaction = await node.transaction((tx) => tx.table(version.type).getMany(keys));
    assertSame(inTransaction, expected);
    assertSame(byKey(await Array.fromAsync(table.list(patient))), expected);
    assertSame(byKey((await table.index("all", {}).page(patient)).items), expected);
    for await (const items of table.index("all", {}).watch()) {
      assertSame(byKey(items), expected);
      break;
    }
  }
}

async function insert({ table, version, key, input }) {
  await table.insert(key, input, patient);
  return version.parsed(input);
}

/** Each way to change a record. It returns the whole record that should be stored then. */
const changes = {
  async put({ table, version, key, stored, input }) {
    await table.put(key, input, patient);
    return version.replaced(stored, version.parsed(input));
  },
  async putInTransaction({ node, version, key, stored, input }) {
    await node.transaction((tx) => tx.table(version.type).put(key, input));
    return version.replaced(stored, version.parsed(input));
  },
  async update({ table, version, key, stored, input }) {
    const { items: _, ...given } = input;
    const whole = version.replaced(stored, version.parsed(input));
    const after = {
      ...stored,
      ...Object.fromEntries(Object.keys(given).map((it) => [it, whole[it]])),
    };
    assertSame(await table.update(key, given, patient), version.seen(after));
    return after;
  },
  async removeField({ table, version, key, stored }) {
    const name = version.layout.top.find((it) => kinds[it].byDefault === undefined);
    await table.update(key, name ? { [name]: null } : {}, patient);
    const { [name]: _, ...after } = stored;
    return after;
  },
  async updateByFunction({ table, key, stored }, id: number) {
    const change = (it) => ({ ...it, inner: { ...it.inner, id }, items: it.items.toReversed() });
    await table.update(key, change, patient);
    return change(stored);
  },
  async updateKeepsDefault({ table, version, key, stored }, id: number) {
    const tokensOf = (record) =>
      version.map(record, (it, names) => names.includes("token") ? { token: it.token } : {});
    let seen;
    await table.update(key, (it) => (seen = tokensOf(it), { id }), patient);
    assert.deepEqual(tokensOf(await table.get(key, patient)), seen);
    return { ...stored, id };
  },
  async breakRule({ node, table, version, key, stored }, number: number) {
    if (!version.hasRule) return stored;
    const id = forbiddenId(version.seen(stored));
    const writes = [
      () => table.update(key, { id }, patient),
      () => table.update(key, () => ({ id }), patient),
      () => node.transaction((tx) => tx.table(version.type).update(key, { id })),
      () => table.updateMany({ prefix: key }, (it) => void (it.id = id)),
    ];
    await assert.rejects(writes[number % writes.length], /forbidden id/);
    return stored;
  },
  async updatesInOrder({ table, key, stored }, id: number) {
    await Promise.all([0, 1, id].map((it) => table.update(key, { id: it }, patient)));
    return { ...stored, id };
  },
  async method({ node, version, key, stored }, id: number) {
    await node.session(version.type, key).touch(id, patient);
    return { ...stored, id };
  },
  async updateMany({ table, version, key, stored }, id: number) {
    await table.updateMany({ prefix: key }, (state, session) => {
      session.state = { ...version.seen(state), id };
    });
    return { ...stored, id };
  },
  async deleteAndUndo({ table, key, stored }) {
    await table.undo((await table.deleteMany({ prefix: key })).id);
    return stored;
  },
  async delete({ table, key }) {
    await table.delete(key, patient);
  },
};

async function runTwoVersions(sim, library: Library): Promise<void> {
  const work = new Workload(() => sim.random.float());
  const draw = (names = Object.keys(kinds)) =>
    Object.fromEntries(places.map((it) => [it, work.some(names)]));
  const older = new Version(library, draw(), 1, work.random() < 0.3, work.random() < 0.5);
  const version = work.pick([1, 2]);
  // A caller with a higher version waits for a new host if a field's JSON Schema has changed.
  const names = Object.keys(kinds).filter((it) => version === 1 || it !== "token");
  const layout = draw(names);
  const newer = new Version(library, layout, version, work.random() < 0.3, work.random() < 0.7);
  const hosting = ({ type }: Version) => (node) =>
    node.host(type, { touch: (id, { state }) => void (state.id = id) });
  const cluster = await ProgramCluster.start(sim, "abcw", hosting(older), "abc");
  const node = cluster.node("w");
  const run = async () => {
    for (let step = 0; step < 24; step++) {
      const version = work.pick([older, newer]);
      await work.write(node, version, work.pick(keys));
    }
    for (const version of [older, newer]) await work.checkReads(node, version);
  };

  await run();
  await cluster.deploy("c", hosting(newer));
  await run();
  cluster.nodes.get("c")!.crash();
  await run();
  await cluster.start("c", hosting(newer));
  for (const name of "ab") await cluster.deploy(name, hosting(newer));
  await run();
  await cluster.node("a").get(sessions).reshard("item", { shards: 3, dropHistory: true });
  await run();
  for (const name of "abc") await cluster.deploy(name, hosting(older));
  await run();
}

for (const [name, library] of Object.entries(libraries)) {
  const title = `a table of ${name} loses no field between two versions`;
  scenario(title, { ...once, seeds: 2 }, (sim) => runTwoVersions(sim, library));
}
