import assert from "node:assert/strict";
import fc from "fast-check";
import { Batch, BatchReader } from "./batch.ts";
import { ReloadGates } from "../../shared/node/reload_gate.ts";
import { TopicCounters } from "./counters.ts";
import { FilterTree } from "./filter_tree.ts";
import { RemoteFilters } from "./remote_filters.ts";
import { SubscriptionTable } from "./subscription_table.ts";
import { maxSubscriptions, topicHash } from "./wire.ts";

const text = fc.constantFrom("a", "b", "*", "", "a.b", "null");
const name = fc.constantFrom("one", "two");
const filters = fc.array(fc.tuple(name, fc.option(text, { freq: 2 }), fc.option(text)));
const subject = fc.tuple(name, text, text);
const matches = (filter, subject) => filter.every((it, at) => it === null || it === subject[at]);

const viewOf = (...names) => ({
  name: names.join(),
  topics: new Set(names.map(topicHash)),
  isShown: () => true,
});

function newTable() {
  const gates = new ReloadGates({ emit() {} }, "requests");
  const table = new SubscriptionTable("table", { counters: new TopicCounters(), gates });
  const add = (filter) => table.add({ definition: { name: filter[0] }, filter });
  return { table, add };
}

Deno.test("a tree finds exactly the filters that match, and keeps nothing of deleted ones", () => {
  fc.assert(fc.property(filters, subject, (all, subject) => {
    const tree = new FilterTree();
    all.forEach((it, at) => tree.add(it, at));
    const expected = [...all.keys()].filter((at) => matches(all[at], subject));
    assert.deepEqual(tree.collect(subject).sort((a, b) => a - b), expected);
    assert.equal(tree.matches(subject), expected.length > 0);
    all.forEach((it, at) => tree.delete(it, at));
    assert.ok(tree.isEmpty);
  }));
});

Deno.test("a publisher's copy has the filters of its own topics whenever it catches up", () => {
  fc.assert(
    fc.property(
      fc.array(fc.tuple(filters, fc.nat(5), subject, fc.subarray(["one", "two"]))),
      (steps) => {
        const { table, add } = newTable();
        const copy = new RemoteFilters();
        const live = [];
        for (const [added, ended, subject, published] of steps) {
          live.push(...added.map(add));
          for (const it of live.splice(0, ended)) table.delete(it);
          copy.apply(table.changesSince(copy, viewOf(...published)));
          const isWanted = published.includes(subject[0]) && table.matching(subject).length > 0;
          assert.equal(copy.matches(subject), isWanted);
        }
      },
    ),
  );
});

Deno.test("subscriptions are bounded, and one change among many is sent alone", () => {
  const { table, add } = newTable();
  const all = Array.from({ length: maxSubscriptions }, (_, at) => add(["one", `${at}`]));
  assert.throws(() => add(["one", "more"]), { code: "overloaded", message: /50000 subscriptions/ });
  const { version } = table;
  table.delete(all[7]);
  const since = (id, version) => table.changesSince({ table: `${id}.one`, version }, viewOf("one"));
  assert.deepEqual(since("table", version).changes, [[all[7].id, null]]);
  assert.ok(since("table", 1).isSnapshot);
  assert.ok(since("an earlier table", version).isSnapshot);
});

Deno.test("the number of topics and the size of all filters are bounded", () => {
  const topics = newTable();
  assert.throws(
    () => Array.from({ length: 1025 }, (_, at) => topics.add([`${at}`])),
    /1024 topics/,
  );
  const long = newTable();
  const filter = ["one", ...Array(8).fill("x".repeat(256))];
  assert.throws(() => Array.from({ length: 2000 }, () => long.add(filter)), /characters/);
});

Deno.test("a batch is read as it was written, and refused if it is cut short", () => {
  const header = { feed: "feed", sequence: 1, lost: ["one"] };
  const read = (body) => {
    const reader = new BatchReader(body);
    assert.partialDeepStrictEqual(reader.header, header);
    const values = [];
    reader.forEach((it) => values.push(it));
    return values;
  };
  const value = fc.uint8Array({ maxLength: 600, size: "max" });
  const repeating = fc.oneof(subject, fc.constant(["one", "a", "a"]));
  const context = {
    traceId: new Uint8Array(16).fill(1),
    spanId: new Uint8Array(8).fill(2),
    flags: 1,
  };
  const trace = fc.constantFrom(undefined, context);
  const published = fc.tuple(repeating, value, trace).map(([subject, bytes, trace]) => ({
    subject,
    bytes,
    trace,
  }));
  fc.assert(fc.property(fc.array(published), (values) => {
    const batch = new Batch();
    for (const it of values) batch.add(it);
    const body = batch.toBody(header);
    assert.deepEqual(read(body), values);
    assert.throws(() => read(body.subarray(0, -1)));
  }));
});
