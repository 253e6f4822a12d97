/**
 * Stores sessions whose indexed fields hold a marker, and queries them. Arguments: the state folder,
 * and a name for this run's sessions, or `ordered` to host an index without `plaintextOrder`.
 */
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";

const [stateDir, run] = Deno.args;
const user = defineSession("user", {
  version: 1,
  history: "1h",
  state: z.object({ email: z.string(), team: z.string(), tags: z.array(z.string()), at: z.int() }),
  methods: { set: { input: z.int(), output: z.void() } },
  indexes: {
    byEmail: { on: ["email"], unique: true },
    byTag: { on: ["tags"] },
    byTeam: { on: ["team"], orderBy: "at", plaintextOrder: run !== "ordered" },
  },
});
const anyPort = { bindAddress: "127.0.0.1:0" };
await using node = await createNode({
  config: false,
  node: { id: "a", stateDir, ...anyPort },
  plugins: { admin: anyPort, swim: anyPort },
});
const host = () =>
  node.host(user, {
    create: () => ({ email: "", team: "hidden-team", tags: ["hidden-tag"], at: 0 }),
    set: (at, { state }) => void Object.assign(state, { email: `hidden-${run}-${at}`, at }),
  });

if (run === "ordered") {
  assert.throws(host, { code: "config_invalid", message: /"byTeam".*"at" unencrypted/ });
} else {
  await host().whenReady();
  const patient = { timeout: "60s" } as const;
  const set = (key: string, at: number) => node.session(user, key).set(at, patient);
  await Promise.all(Array.from({ length: 100 }, (_, at) => set(`${run}-${at}`, at)));
  await assert.rejects(set("twin", 7), { code: "unique_violation" });
  const users = node.sessions(user);
  const found = await users.index("byEmail", { email: "hidden-first-7" }).first(patient);
  const tagged = await users.index("byTag", { tags: "hidden-tag" }).count(patient);
  const team = await users.index("byTeam", { team: "hidden-team" }).count(patient);
  const [created] = await Array.fromAsync(users.history("first-7", patient));
  assert.equal(created.after?.email, "hidden-first-7");
  console.log(`found ${found?.key} ${tagged} ${team}`);
}
