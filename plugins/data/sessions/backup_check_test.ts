import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { createHost } from "../../../core/kernel/real_host.ts";
import { defineSession } from "../../../mod.ts";
import { checkSessions } from "../../../testing.ts";
import { packBlock } from "../../shared/backup/blocks.ts";
import { BackupWriter } from "../../shared/backup/file.ts";
import { checkStates } from "./backup_check.ts";

function backupOf(states, version = 1) {
  const writer = new BackupWriter(createHost());
  const sessions = states.map((it, at) => [`u${at}`, version, encode(it), 0]);
  const blocks = [
    { kind: "header", cluster: "shop", release: 5, takenAt: 1, types: ["user"] },
    { kind: "sessions", type: "user", sessions, results: [], lastEvent: 0 },
  ];
  const file = [writer.start, ...blocks.map((it) => writer.block(packBlock(it))), writer.end()];
  return () => file;
}

function user(shape, parts = {}) {
  const methods = { get: { input: z.void(), output: z.void() } };
  return defineSession("user", { version: 1, state: z.object(shape), methods, ...parts });
}

function check(states, shape, migrate?) {
  const code = [user(shape, { stateVersion: migrate ? 2 : 1 }), { migrate }];
  const describe = (it) => `${it.outcome} ${it.field ?? it.key} ${it.sessions}`;
  return Array.fromAsync(checkSessions(backupOf(states), [code]), describe);
}

Deno.test("a typo loses a field, and a rename or conversion does not", async () => {
  const states = [{ score: 0 }, { score: 100 }];
  const shape = { points: z.int(), id: z.uuid().default(() => crypto.randomUUID()) };
  for (const typo of [(it) => ({ points: it.scores ?? 0 }), (it) => ({ ...it, points: 0 })]) {
    assert.deepEqual(await check(states, shape, typo), ["losesField score 2"]);
  }
  for (const convert of [(it) => it, (it) => it * 100, (it) => Math.round(it / 1000)]) {
    assert.deepEqual(await check(states, shape, (it) => ({ points: convert(it.score) })), []);
  }
  const statuses = [{ status: "active" }, { status: "banned" }];
  const toFlag = (it) => ({ isBanned: it.status === "banned" });
  assert.deepEqual(await check(statuses, { isBanned: z.boolean() }, toFlag), []);
  const moved = (it) => ({ kind: it.status });
  assert.deepEqual(await check(statuses, { kind: z.enum(["active", "banned"]) }, moved), []);
});

Deno.test("nested, overwritten and undeclared fields are lost", async () => {
  const states = [{ team: "blue", items: [{ sku: "a", price: 3 }], note: null }];
  const shape = { team: z.string(), lines: z.array(z.object({ sku: z.string() })).default([]) };
  const found = await check(states, shape, (it) => ({ team: "red", lines: it.items }));
  assert.deepEqual(found, ["losesField team 1", "losesField items.*.price 1"]);
  assert.deepEqual(await check(states, shape), ["losesField items 1"]);
});

Deno.test("a state fails in migrate, in the schema, or by being newer", async () => {
  const states = [{ name: "a" }, { name: 1 }];
  const shape = { name: z.string() };
  for (const migrate of [undefined, (it) => it, (it) => ({ name: it.name.trim() })]) {
    assert.deepEqual(await check(states, shape, migrate), ["fails u1 1"]);
  }
  const [newer] = await Array.fromAsync(checkSessions(backupOf(states, 2), [[user(shape)]]));
  assert.match(newer.reason, /has state version 2/);
});

Deno.test("each repeated value is found once, also in several passes", async () => {
  const backup = backupOf([..."abcdefghABC", null, null].map((email) => ({ email })));
  const indexes = { byEmail: { on: ["email"], unique: true } };
  const definition = user({ email: z.string().nullable() }, { stateVersion: 2, indexes });
  const code = [[definition, { migrate: (it) => ({ email: it.email && it.email.toLowerCase() }) }]];
  for (const maxValues of [100, 2]) {
    const found = await Array.fromAsync(checkStates(createHost(), backup, code, maxValues));
    const lines = found.map((it) => `${it.index} ${it.key} ${it.sessions}`).sort();
    assert.deepEqual(lines, ["byEmail u0 2", "byEmail u1 2", "byEmail u2 2"]);
  }
});

Deno.test("mistaken code is refused", async () => {
  const plain = user({});
  for (
    const code of [[], [plain], [[null]], [[plain], [plain]], [[user({}, { stateVersion: 2 })]]]
  ) {
    await assert.rejects(checkSessions(backupOf([]), code).next(), { code: "invalid_argument" });
  }
});
