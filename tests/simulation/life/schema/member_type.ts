/** The session type to which each schema change is made. It has an ordered and a unique index. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, type Node } from "../../../../mod.ts";

export const fields = { email: z.string(), rank: z.int(), plan: z.enum(["free", "paid"]) };
export const anything = z.record(z.string(), z.unknown());
export const keys = ["ada", "bob", "cleo", "dan"];

/** What one version of the code has beyond the first. A method that is undefined is removed. */
export interface Code {
  readonly parts?: object;
  readonly state?: object;
  readonly methods?: object;
  readonly handlers?: object;
}

/** One version of the type. */
export class MemberType {
  readonly definition;

  constructor(name: string, version: number, readonly code: Code) {
    const methods = {
      set: { input: anything, output: z.void() },
      get: { input: z.void(), output: anything, readOnly: true },
      greet: { input: z.object({}), output: z.object({ text: z.string() }) },
      ...code.methods,
    };
    this.definition = defineSession(name, {
      version,
      shards: 3,
      state: z.object({ ...fields, ...code.state }),
      methods: Object.fromEntries(Object.entries(methods).filter(([, it]) => it)),
      indexes: { byRank: { on: [], orderBy: "rank" }, byEmail: { on: ["email"], unique: true } },
      ...code.parts,
    });
  }

  host(node: Node): AsyncDisposable {
    return node.host(this.definition, {
      create: (key) => ({ email: key, rank: -1, plan: "free" }),
      set: (changes, { state }) => void Object.assign(state, changes),
      get: (_, { state }) => state,
      ...this.definition.methods.greet && { greet: () => ({ text: "hello" }) },
      ...this.code.handlers,
    });
  }
}

/** A program that calls one version of the type. */
export class Caller {
  constructor(readonly node: Node, readonly type: MemberType) {}

  session(key: string) {
    return this.node.session(this.type.definition, key);
  }

  index(name: string, conditions = {}) {
    return this.node.sessions(this.type.definition).index(name, conditions);
  }

  /** Checks that both indexes find the sessions from a rank on, and that a value stays unique. */
  async assertWorks(firstRank = 0): Promise<void> {
    const { items } = await this.index("byRank", { rank: { gte: firstRank } }).page();
    assert.deepEqual(items.map((it) => it.key), keys.slice(firstRank));
    assert.equal((await this.index("byEmail", { email: "dan" }).first())?.key, "dan");
    await assert.rejects(this.session("cleo").set({ email: "dan" }), { code: "unique_violation" });
  }
}
