import { encode } from "@mycnet/protocols/codec";
import assert from "node:assert/strict";
import type { TableEntry } from "../../../core/contracts/coordination.ts";
import { maxReports } from "./limits.ts";
import {
  encodeReport,
  groupReports,
  keyOf,
  recordOf,
  type Report,
  reportsTable as table,
  surplusKeys,
} from "./reports.ts";

const empty = { node: "x", generation: 0, reporter: "a", detectedAt: 0, reason: "", lastAt: 0 };

function stored(...reports: Partial<Report>[]): TableEntry[] {
  return reports.map((fields, at) => {
    const report: Report = { ...empty, held: {}, moves: [], ...fields };
    const [key, value] = [keyOf(report), encodeReport(report)];
    return { table, key, value, created: at + 1, revision: at + 1, session: 0 };
  });
}

Deno.test("times are measured from the earliest detection", () => {
  const move = { kind: "locks", name: "l", to: "a", count: 1 } as const;
  const entries = stored(
    { detectedAt: 500, lastAt: 900, held: { locks: 1 }, moves: [{ ...move, at: 900 }] },
    { reporter: "b", detectedAt: 200, reason: "first" },
  );
  assert.deepEqual(groupReports(entries).map(recordOf), [{
    id: 1,
    node: "x",
    detectedAt: 200,
    reason: "first",
    tookMs: 700,
    held: { locks: 1 },
    moves: [{ ...move, tookMs: 700 }],
  }]);
});

Deno.test("failures differ by node, generation, time, or a reporter that saw both", () => {
  const first = { generation: 1 };
  for (
    const other of [{ node: "y" }, { generation: 2 }, { detectedAt: 31_000 }, { reporter: "a" }]
  ) {
    const entries = stored(first, { reporter: "b", detectedAt: 1, ...other });
    assert.equal(groupReports(entries).length, 2, JSON.stringify(other));
  }
});

Deno.test("other data and newer versions are skipped", () => {
  const [entry] = stored({});
  const newer = encode({ ...empty, held: {}, moves: [], version: 2 });
  const values = [newer, encode("text"), Uint8Array.of(0xc1), new Uint8Array()];
  assert.deepEqual(groupReports(values.map((value) => ({ ...entry, value }))), []);
});

Deno.test("a full table gives up its oldest record as a whole", () => {
  const others = Array.from({ length: maxReports - 2 }, (_, at) => ({ node: `n${at}` }));
  assert.deepEqual(surplusKeys(stored({}, ...others)), []);
  assert.deepEqual(surplusKeys(stored({}, ...others, { reporter: "b" })), ["x/a/0", "x/b/0"]);
});
