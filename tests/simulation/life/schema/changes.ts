/** The rows of the table of changes in docs/guides/sessions.md, with checks of what each says. */
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node } from "../../../../mod.ts";
import type { Simulation } from "../../../../simulation.ts";
import { type Caller, type Code, keys } from "./member_type.ts";

interface Probe {
  readonly sim: Simulation;
  readonly older: Caller;
  readonly newer: Caller;
  /** The first host that gets the new code. */
  readonly canary: Node;
}

/** A change. Besides its own checks, both versions' queries must work throughout. */
export interface SchemaChange extends Code {
  /** True if it stops a rollout, so that only the canary gets it. */
  readonly isRefused?: boolean;
  /** While old and new hosts run. */
  mixed?(probe: Probe): Promise<void> | void;
  /** Once all hosts are new. Old code need not find "ada" afterwards. */
  deployed?(probe: Probe): Promise<void>;
  rolledBack?(probe: Probe): Promise<void>;
  /** Once the canary has the new code again. */
  returned?(probe: Probe): Promise<void>;
}

const noInput = { input: z.void(), output: z.void() };
const greeting = z.object({ text: z.string() });

function assertStopsDeploy(canary: Node, reason: RegExp): void {
  const reports = Object.values(canary.health().reports).filter((it) => it.blocksDeploy);
  assert.match(reports.map((it) => it.reason).join(), reason);
}

export const schemaChanges: Record<string, SchemaChange> = {
  "Add a method or an optional input": {
    methods: { ping: noInput, greet: { input: greeting.partial(), output: greeting } },
    handlers: { ping() {}, greet: ({ text = "hello" }) => ({ text }) },
    async mixed({ older, newer }) {
      for (const key of keys) {
        assert.deepEqual(await newer.session(key).greet({ text: "hi" }), { text: "hi" });
        assert.deepEqual(await older.session(key).greet({}), { text: "hello" });
        await newer.session(key).ping();
      }
    },
  },
  "Add an optional field to a result or an event": {
    methods: { greet: { input: z.object({}), output: greeting.extend({ n: z.int().optional() }) } },
    handlers: { greet: () => ({ text: "hello", n: 1 }) },
    async mixed({ older, newer }) {
      for (const caller of [older, newer]) {
        for (const key of keys) assert.equal((await caller.session(key).greet({})).text, "hello");
      }
    },
  },
  "Add an optional field, or one with a": {
    state: { note: z.string().optional(), level: z.int().default(1) },
    async mixed({ newer }) {
      assert.equal((await newer.index("byRank").first()).state.level, 1);
    },
    deployed: ({ newer }) => newer.session("bob").set({ note: "kept" }),
    async rolledBack({ older }) {
      await older.session("bob").set({ plan: "paid" });
      const { note, level } = await older.session("bob").get();
      assert.deepEqual([note, level], ["kept", 1]);
    },
  },
  "Add an enum value to the state": {
    state: { plan: z.enum(["free", "paid", "gold"]) },
    deployed: ({ newer }) => newer.session("bob").set({ plan: "gold" }),
    async rolledBack({ older }) {
      assert.equal((await older.session("bob").get()).plan, "gold");
      await assert.rejects(older.session("bob").set({ email: "b" }), { code: "internal" });
    },
  },
  "Add a timer's method": {
    methods: { later: { input: z.int(), output: z.void() }, pay: noInput },
    handlers: {
      later: (after, { setTimer }) => setTimer("pay", { method: "pay", after }),
      pay: (_, { state }) => void (state.plan = "paid"),
    },
    async mixed({ sim, newer }) {
      await newer.session("dan").later(100);
      await sim.run(1000);
      assert.equal((await newer.session("dan").get()).plan, "paid");
    },
    deployed: ({ newer }) => newer.session("bob").later(30_000),
    async rolledBack({ sim, older }) {
      await sim.run(30_000);
      assert.equal((await older.session("bob").get()).plan, "free");
    },
    async returned({ sim, newer }) {
      for (let seconds = 0; (await newer.session("bob").get()).plan !== "paid"; seconds++) {
        assert.ok(seconds < 90, "the timer has not fired");
        await sim.run(1000);
      }
    },
  },
  "Raise `stateVersion`": {
    parts: { stateVersion: 2 },
    state: { initial: z.string() },
    handlers: { migrate: (stored) => ({ ...stored, initial: stored.email[0] }) },
    async mixed({ newer }) {
      const { items } = await newer.index("byRank").page();
      assert.equal(items.map((it) => it.state.initial).join(""), "abcd");
    },
    deployed: ({ newer }) => newer.session("ada").set({ plan: "paid" }),
    async rolledBack({ older }) {
      await assert.rejects(older.session("ada").get(), { code: "unavailable" });
      await assert.rejects(older.index("byRank").page(), { code: "unavailable" });
      await older.session("bob").set({ plan: "paid" });
    },
    returned: async ({ newer }) => assert.equal((await newer.session("ada").get()).plan, "paid"),
  },
  "Add a required field": {
    isRefused: true,
    state: { country: z.string() },
    mixed: ({ canary }) => assertStopsDeploy(canary, /country/),
  },
  "Remove or rename a field": {
    isRefused: true,
    methods: { greet: { input: z.object({}), output: z.object({ message: z.string() }) } },
    handlers: { greet: () => ({ message: "hello" }) },
    mixed: ({ canary }) => assertStopsDeploy(canary, /breaks the callers .* greet .*result/),
  },
  "Add a required input": {
    methods: { greet: { input: greeting, output: greeting } },
    async deployed({ older }) {
      await assert.rejects(older.session("ada").greet({}), { code: "invalid_argument" });
    },
  },
  "Remove or rename a method": {
    methods: { greet: undefined },
    rolledBack: async ({ older }) => assert.ok(await older.session("ada").greet({})),
  },
  "Change `shards` or `durability`": {
    isRefused: true,
    parts: { shards: 5 },
    mixed: ({ canary }) => assertStopsDeploy(canary, /cannot host .* shards/),
  },
};
