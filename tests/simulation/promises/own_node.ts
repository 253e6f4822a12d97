/** What a handler may use of its own node, also while that node stops. */
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  type Node,
} from "../../../mod.ts";

const method = { input: z.void(), output: z.void() };
const service = defineService("own-service", { version: 1, methods: { call: method } });
const table = defineTable("own-table", { version: 1, shards: 1, state: z.int() });
const session = defineSession("own-session", {
  version: 1,
  shards: 1,
  state: z.object({ calls: z.int() }),
  methods: { call: method },
});
const queue = defineQueue("own-queue", { version: 1, input: z.int() });
const message = defineMessage("custom.own-message", z.int());

const uses: Record<string, (node: Node) => Promise<unknown>> = {
  service: (node) => node.client(service).call(),
  table: (node) => node.table(table).insert(crypto.randomUUID(), 1),
  session: (node) => node.session(session, "key").call(),
  queue: (node) => node.queue(queue).add(1),
  send: (node) => node.send("caller", message, 1, { reliability: "guaranteed" }),
};

export class OwnNode {
  readonly #outcomes = new Map<string, string>();
  #hasMessage = false;

  /** Serves on a server what its handlers use. */
  serve(node: Node): void {
    node.serve(service, { call() {} });
    node.host(table);
    node.host(session, {
      create: () => ({ calls: 0 }),
      call: (_, { state }) => void state.calls++,
    });
    node.work(queue, () => {});
  }

  /** Receives the handlers' guaranteed messages. */
  listen(caller: Node): void {
    caller.handle(message, () => void (this.#hasMessage = true));
  }

  /** Uses each feature in turn. Only the first run counts, because a repeat may hide a failure. */
  async use(node: Node): Promise<void> {
    if (this.#outcomes.size > 0) return;
    for (const [name, use] of Object.entries(uses)) {
      this.#outcomes.set(name, "pending");
      this.#outcomes.set(name, await use(node).then(() => "ok", (error) => error.message));
    }
  }

  assertUsed(): void {
    const expected = Object.keys(uses).map((name) => [name, "ok"]);
    assert.deepEqual([...this.#outcomes], expected);
    assert.ok(this.#hasMessage, "the guaranteed message is lost");
  }
}
