/**
 * Stores sessions and guaranteed messages that hold a marker, or checks that the sessions are there.
 * Arguments: the state folder, and `write` or `read`.
 */
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";

const [stateDir, action] = Deno.args;
const note = defineSession("note", {
  version: 1,
  state: z.object({ text: z.string() }),
  methods: {
    set: { input: z.string(), output: z.void() },
    get: { input: z.void(), output: z.string() },
  },
});
const anyPort = { bindAddress: "127.0.0.1:0" };
await using node = await createNode({
  config: false,
  node: { id: "a", stateDir, ...anyPort },
  plugins: { admin: anyPort, swim: anyPort },
});
node.host(note, {
  create: () => ({ text: "" }),
  set: (text, { state }) => void (state.text = text),
  get: (_, { state }) => state.text,
});
// No transport has this scheme, so the messages stay in the outbox.
await using _known = node.cluster.add({ id: "b", addresses: ["nowhere://b:1"] });

await Promise.all(Array.from({ length: 200 }, async (_, at) => {
  const text = "plaintext marker ".repeat(1 + at * 2);
  const session = node.session(note, `${at}`);
  if (action === "read") {
    return assert.equal(await session.get(undefined, { timeout: "60s" }), text);
  }
  await session.set(text, { timeout: "60s" });
  await node.send("b", "custom.note", new TextEncoder().encode(text), {
    reliability: "guaranteed",
  });
}));
assert.equal(node.metrics().communication.outbox_messages, 200);
