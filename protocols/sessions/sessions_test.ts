import assert from "node:assert/strict";
import { decode, encode } from "../codec/mod.ts";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import {
  appendEvents,
  type Change,
  decodeChange,
  decodeRecord,
  deleteSession,
  encodeChange,
  type EventRange,
  eventRow,
  HotKeys,
  idempotencyRow,
  lastChangeOf,
  type Receipt,
  receiptLimits,
  ReceiptTable,
  recordRow,
  resumePosition,
  type Row,
  sessionOfRow,
  withLastChange,
  writeRecord,
} from "./mod.ts";

function forSeeds(count: number, check: (below: (limit: number) => number) => void): void {
  for (let seed = 1; seed <= count; seed++) {
    const random = seeded(seed);
    try {
      check((limit) => Math.floor(random() * limit));
    } catch (cause) {
      throw new Error(`seed ${seed}`, { cause });
    }
  }
}

function receipt(client: string, sequence: number, fields: Partial<Receipt> = {}): Receipt {
  return { client, sequence, acknowledged: 0, expires: 0, result: encode(sequence), ...fields };
}

function copyOf(table: ReceiptTable): ReceiptTable {
  const copy = new ReceiptTable();
  for (const chunk of table.save()) copy.load(chunk);
  return copy;
}

Deno.test("an entry round-trips, and a damaged one is refused or well-formed", () =>
  forSeeds(300, (below) => {
    const rows = Array.from({ length: below(4) }, (): Row => {
      const value = below(2) ? new Uint8Array(below(3) ** 16 + below(200)).fill(7) : undefined;
      return { key: "ké".repeat(below(70)), value, due: value ? below(3) : 0 };
    });
    const change: Change = {
      time: below(1e12),
      rows,
      receipt: [receipt(`c${below(3)}`, 3)][below(2)],
    };
    const entry = encodeChange(change).slice();
    assert.deepEqual(decodeChange(entry), change);
    entry[below(entry.length)] = below(256);
    let damaged: Change;
    try {
      damaged = decodeChange(entry);
    } catch {
      return;
    }
    assert.deepEqual(decodeChange(encodeChange(damaged)), damaged);
  }));

Deno.test("an entry of a newer version is refused", () => {
  assert.throws(() => decodeChange(Uint8Array.of(2)), /version 2/);
});

Deno.test("a call that has run never runs again, and a live one keeps its result", () =>
  forSeeds(40, (below) => {
    let table = new ReceiptTable();
    let time = 0;
    const ran: Receipt[] = [];
    const clients = ["a", "b", "c"].map((id) => ({ id, next: 1, acknowledged: 1, open: [1] }));
    for (let step = 0; step < 300; step++) {
      const client = clients[below(3)]!;
      if (below(2)) client.open.push(++client.next);
      const [sequence] = client.open.splice(below(client.open.length), 1);
      if (sequence === undefined) client.open.push(++client.next);
      else {
        assert.equal(table.find(client.id, sequence), undefined);
        if (below(4) === 0) client.acknowledged = Math.min(sequence, ...client.open);
        const { acknowledged } = client;
        ran.push(receipt(client.id, sequence, { acknowledged, expires: time + below(9000) }));
        table.add(ran.at(-1)!);
        if (below(9) === 0) table.add(ran[below(ran.length)]!);
      }
      table.expire(time += below(300));
      if (below(30) === 0) table = copyOf(table);
      for (const it of ran) {
        const found = table.find(it.client, it.sequence);
        const { acknowledged } = clients.find(({ id }) => id === it.client)!;
        if (it.expires < time || it.sequence < acknowledged) assert.notEqual(found, undefined);
        else assert.deepEqual(found, it.result);
      }
    }
    table.expire(time + 60_000);
    assert.equal(table.bytes, 0);
  }));

Deno.test("expired calls and idle clients are bounded", () => {
  const table = new ReceiptTable();
  for (let sequence = 2; sequence < 5000; sequence++) table.add(receipt("a", sequence));
  table.expire(5000);
  assert.equal(table.find("a", 2), "gone");
  assert.equal(table.find("a", 4999), "gone");
  assert(table.save()[0]!.length < 4 * receiptLimits.expiredCalls);
  for (let id = 0; id < receiptLimits.idleClients; id++) table.add(receipt(`c${id}`, 1));
  table.expire(10_000);
  assert.equal(table.find("a", 2), undefined);
  assert.equal(table.find("c0", 1), "gone");
});

Deno.test("large results are saved in bounded chunks", () => {
  const table = new ReceiptTable();
  const result = new Uint8Array(400_000);
  for (let sequence = 1; sequence <= 12; sequence++) table.add(receipt("a", sequence, { result }));
  assert(table.save().every((it) => it.length < 1_000_000));
  assert.equal(copyOf(table).bytes, table.bytes);
  assert.throws(() => table.load(encode([["a", "floor"]])), TypeError);
});

Deno.test("events are numbered without gaps or reuse, and retention is bounded", () =>
  forSeeds(40, (below) => {
    const retention = { count: 5, bytes: 60 };
    const table = new Map<string, Uint8Array>();
    const read = (key: string) => table.get(key);
    const ranges = new Map<string, EventRange | undefined>();
    const highest = new Map<string, number>();
    for (let step = 0; step < 200; step++) {
      const key = ["a", "a1", '"'][below(3)]!;
      const before = ranges.get(key);
      const rows: Row[] = [];
      const events = Array.from({ length: 1 + below(7) }, () => new Uint8Array(below(30)));
      const range = appendEvents(key, before, events, retention, read, rows);
      const first = range.last - events.length + 1;
      assert(before ? first === before.last + 1 : first > (highest.get(key) ?? 0));
      highest.set(key, range.last);
      const isDeleted = below(6) === 0;
      if (isDeleted) deleteSession(key, range, read, rows);
      ranges.set(key, isDeleted ? undefined : range);
      for (const { key, value } of rows) value ? table.set(key, value) : table.delete(key);
      let count = 0;
      for (const [key, { dropped = 0, last = 0, bytes = 0 } = {}] of ranges) {
        let size = 0;
        for (let at = dropped + 1; at <= last; at++) size += read(eventRow(key, at))!.length;
        assert(size === bytes && bytes <= retention.bytes && last - dropped <= retention.count);
        count += last - dropped;
      }
      assert.equal(table.size - Number(table.has("floor")), count);
    }
  }));

Deno.test("a subscription resumes only where no event is missing", () => {
  const positions = [undefined, 0, 9, 10, 11, 12, 15, 16]
    .map((after) => resumePosition({ start: 10, dropped: 12, last: 15, bytes: 0 }, after));
  assert.deepEqual(positions, [15, 12, "deleted", "dropped", "dropped", 12, 15, "deleted"]);
  assert.deepEqual([undefined, 0, 1].map((it) => resumePosition(undefined, it)), [0, 0, "deleted"]);
});

Deno.test("a record round-trips and is due at its first timer or its expiry", () => {
  const state = encode({});
  const plain = { stateVersion: 2, state, usedAt: 0, timers: [], events: undefined };
  const events = { start: 3, dropped: 4, last: 9, bytes: 1, restored: { last: 7, shift: 2 } };
  const timer = { name: "t", due: 50, method: "m", input: state, failures: 0, policy: undefined };
  const full = { ...plain, timers: [timer], events };
  assert.deepEqual(decode(writeRecord("a", full, 0).value!)[4], [3, 4, 9, 1, [7, 2]]);
  for (
    const [record, expires, due] of [[plain, Infinity, 0], [full, 99, 50], [full, 9, 9]] as const
  ) {
    const row = writeRecord("a\0b", record, expires);
    assert.deepEqual(decodeRecord(row.value!), record);
    assert.deepEqual([sessionOfRow(row.key), row.due], ["a\0b", due]);
  }
  assert(!recordRow("a\0b").includes("\0"));
  assert.equal(sessionOfRow(idempotencyRow("a", "b")), undefined);
});

Deno.test("the position of a record's last change leaves its other fields alone", () => {
  const allocate = (bytes) => new Uint8Array(bytes);
  for (const fields of [{}, { usedAt: 1 }, { changedAt: 2 ** 41 }, { usedAt: 1, changedAt: 1 }]) {
    const record = {
      stateVersion: 1,
      state: encode({}),
      usedAt: 0,
      timers: [],
      events: undefined,
      ...fields,
    };
    let { value } = writeRecord("k", record, Infinity);
    assert.equal(lastChangeOf(value), 0);
    for (const position of [1, 2 ** 32 + 255, Number.MAX_SAFE_INTEGER]) {
      value = withLastChange(value, position, allocate);
      assert.equal(lastChangeOf(value), position);
      assert.deepEqual(decodeRecord(value), record);
    }
  }
});

Deno.test("hot keys are found among many others, and forgotten when they cool", () =>
  forSeeds(10, (below) => {
    const keys = new HotKeys();
    for (let now = 0; now < 15_000; now++) keys.count(below(10) ? `k${below(1e6)}` : "hot", now);
    const [hottest] = keys.top(3, 15_000);
    assert.equal(hottest!.key, "hot");
    assert(hottest!.callsPerSecond > 60 && hottest!.callsPerSecond < 120);
    assert.deepEqual(keys.top(3, 60_000), []);
  }));
