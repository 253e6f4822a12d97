/** The conformance suite of memory exchanges. The safety of replicated memory rests on its rules. */
import assert from "node:assert/strict";
import {
  type MemoryExchange,
  memoryExchange,
  type PageChannel,
  type PageTarget,
  type Plugin,
} from "../../core/mod.ts";
import type { Node } from "../../core/node/node.ts";
import { assertSameBytes, pattern } from "./connection_ends.ts";
import type { Sandbox } from "./sandbox.ts";
import { type ConformanceOptions, declareRules, type Rules } from "./suite.ts";

const pageBytes = 4096;
const pages = 512;
const allPages = [...Array(pages).keys()];

class RecordingTarget implements PageTarget {
  readonly bytes = new Uint8Array(pages * pageBytes);
  readonly loss = Promise.withResolvers<string>();
  applied: PageTarget["applied"] = () => {};
  lost = this.loss.resolve;

  assertEmpty(): void {
    assert.ok(this.bytes.every((it) => it === 0), "the target was written");
  }
}

/** A channel from the first node to the second. */
interface OpenChannel {
  readonly nodes: readonly Node[];
  readonly target: RecordingTarget;
  readonly accepting: Disposable;
  readonly channel: PageChannel;
  readonly memory: Uint8Array;
}

async function startNodes(sandbox: Sandbox<MemoryExchange>): Promise<Node[]> {
  const nodes: Node[] = [];
  for (const id of ["a", "b", "c"]) {
    const seeds = nodes.flatMap((it) => it.addresses);
    nodes.push(await sandbox.node(id, "rhizomorph", { raft: false, relay: {}, static: { seeds } }));
  }
  const linksOf = (node: Node) => node.members().filter((it) => it.links.length > 0).length;
  await sandbox.until("the nodes are linked", () => nodes.every((it) => linksOf(it) >= 2));
  return nodes;
}

async function open(
  sandbox: Sandbox<MemoryExchange>,
  id = "id",
  running?: readonly Node[],
): Promise<OpenChannel> {
  const nodes = running ?? await startNodes(sandbox);
  const target = new RecordingTarget();
  const accepting = nodes[1].get(memoryExchange).accept("a", id, target);
  sandbox.waitingFor = "connect resolves";
  const channel = await nodes[0].get(memoryExchange).connect("b", id, sandbox.signal);
  sandbox.waitingFor = "the channel's fill or checkpoint settles";
  return { nodes, target, accepting, channel, memory: pattern(pages * pageBytes) };
}

const rules: Rules<MemoryExchange> = {
  async "makes a memory that changes during fill equal at the next checkpoint"(sandbox) {
    const { target, channel, memory } = await open(sandbox);
    const filling = channel.fill(memory);
    memory.fill(1, 0, pageBytes).fill(2, -pageBytes);
    await Promise.all([channel.checkpoint(1, memory, [0, pages - 1]), filling]);
    await channel.checkpoint(2, memory.fill(0, -pageBytes), [pages - 1]);
    assertSameBytes(target.bytes, memory);
    assert.partialDeepStrictEqual(channel.status(), { filled: 1, lagBytes: 0 });
  },

  async "copies checkpoints at once, applies them in order, and only then resolves"(sandbox) {
    const { target, channel, memory } = await open(sandbox);
    const applied: [number, Uint8Array, Uint8Array][] = [];
    target.applied = (number, attachment) =>
      applied.push([number, target.bytes.slice(), attachment]);
    await Promise.all([1, 2, 3, 4].map(async (number) => {
      await channel.checkpoint(number, memory.fill(number), allPages, memory.subarray(0, 100_000));
      assert.ok(applied.length >= number, `checkpoint ${number} resolved before it was applied`);
    }));
    assert.deepEqual(applied.map(([number]) => number), [1, 2, 3, 4]);
    for (const [number, bytes, attachment] of applied) {
      assertSameBytes(bytes, new Uint8Array(memory.length).fill(number));
      assertSameBytes(attachment, new Uint8Array(100_000).fill(number));
    }
  },

  async "writes all pages of a checkpoint in one event loop turn"(sandbox) {
    const { target: { bytes }, channel, memory } = await open(sandbox);
    let isPending = true;
    const pending = channel.checkpoint(1, memory.fill(1), allPages).finally(() =>
      isPending = false
    );
    while (isPending && !sandbox.signal.aborted) {
      const isWhole = allPages.every((page) => bytes[page * pageBytes] === bytes[0]);
      assert.ok(isWhole, "the target had only some pages of a checkpoint");
      await Promise.race([sandbox.host.barrier(), pending]);
    }
    await pending;
  },

  async "fails with refused once the target is disposed of, and writes nothing"(sandbox) {
    const { target, accepting, channel, memory } = await open(sandbox);
    accepting[Symbol.dispose]();
    await assert.rejects(channel.checkpoint(1, memory, [3, 4]), { code: "refused" });
    target.assertEmpty();
  },

  async "fails with refused if the target's applied throws"(sandbox) {
    const { target, channel, memory } = await open(sandbox);
    target.applied = () => assert.fail("no disk");
    await assert.rejects(channel.checkpoint(1, memory, []), { code: "refused" });
  },

  async "fails with refused for another node that knows the channel's id"(sandbox) {
    const { nodes, target, memory } = await open(sandbox);
    await assert.rejects(async () => {
      using forged = await nodes[2].get(memoryExchange).connect("b", "id", sandbox.signal);
      await forged.checkpoint(1, memory, [0]);
    }, { code: "refused" });
    target.assertEmpty();
  },

  async "tells the target when its channel is closed, and leaves other channels open"(sandbox) {
    const first = await open(sandbox, "first");
    const second = await open(sandbox, "second", first.nodes);
    const filling = first.channel.fill(first.memory);
    first.channel[Symbol.dispose]();
    await assert.rejects(filling, { code: "closed" });
    await sandbox.wait("lost is called", first.target.loss.promise);
    await second.channel.fill(second.memory);
    assertSameBytes(second.target.bytes, second.memory);
  },

  async "tells the target when the sending node is gone"(sandbox) {
    const { nodes, target, channel, memory } = await open(sandbox);
    await channel.checkpoint(1, memory, [0]);
    await nodes[0].stop();
    await sandbox.wait("lost is called", target.loss.promise);
  },

  async "is full while 128 MiB are not acknowledged"(sandbox) {
    const { channel, memory } = await open(sandbox);
    assert.ok(!channel.full, "a new channel is full");
    const pending = channel.checkpoint(1, memory, [], new Uint8Array(128 << 20));
    assert.ok(channel.full, "the channel is not full");
    channel[Symbol.dispose]();
    await assert.rejects(pending, { code: "closed" });
  },

  async "ends a channel, and opens no other, when the receiving node is gone"(sandbox) {
    const { nodes, channel, memory } = await open(sandbox);
    await nodes[1].cluster.leave();
    await assert.rejects(channel.checkpoint(1, memory, [7]), { code: "no_connections_remaining" });
    assert.equal(channel.signal.reason?.code, "no_connections_remaining");
    await assert.rejects(nodes[0].get(memoryExchange).connect("b", "id", sandbox.signal), {
      code: "no_connections_available",
    });
  },
};

/** Declares a test for each rule of the `MemoryExchange` contract. */
export function memoryExchangeConformance(
  plugin: Plugin<MemoryExchange>,
  options: ConformanceOptions = {},
): void {
  declareRules([memoryExchange], plugin, options, rules);
}
