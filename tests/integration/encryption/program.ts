/**
 * A node with certificates as a process, for tests that kill it and look at what it leaves on disk.
 * One argument: a {@linkcode Role} as JSON. Prints `{"event": "ready"}`, `{"event": "kept"}` when what
 * it was to send is on disk, and `{"event": "message", ...}` for what arrives. Ends with its standard
 * input.
 */
import { createNode } from "../../../mod.ts";

/** What a process is. */
export interface Role {
  readonly id: string;
  readonly stateDir: string;
  /** Where it listens. */
  readonly address: string;
  /** Where the other node is, that it may not have met yet. */
  readonly seeds: readonly { readonly id: string; readonly address: string }[];
  /** What it sends to those, guaranteed. */
  readonly text?: string;
}

const say = (event: string, more: object = {}) => console.log(JSON.stringify({ event, ...more }));

if (import.meta.main) {
  const { id, stateDir, address, seeds, text }: Role = JSON.parse(Deno.args[0]);
  await using node = await createNode({
    config: false,
    node: { id, bindAddress: address, stateDir },
    plugins: {
      "static": { seeds },
      "admin": { bindAddress: "127.0.0.1:0" },
      "swim": { bindAddress: "127.0.0.1:0" },
    },
  });
  node.handle("custom.secret", (bytes) => {
    say("message", { text: new TextDecoder().decode(bytes) });
  });
  say("ready");
  if (text !== undefined) {
    const bytes = new TextEncoder().encode(text);
    for (const { id } of seeds) {
      await node.send(id, "custom.secret", bytes, { reliability: "guaranteed", toUnknown: true });
    }
    say("kept");
  }
  for await (const _ of Deno.stdin.readable) {
    // Only its end means something.
  }
}
