/**
 * The same harm over real sockets: two nodes gossip under a key while a stranger
 * floods one of them with packets, and holds as many streams open as he may.
 */
import assert from "node:assert/strict";
import { GossipKeyring } from "@mycnet/protocols/swim";
import type { Node } from "../../../mod.ts";
import { gcmCipher } from "../../../plugins/cluster/membership/swim/cipher.ts";
import { alive, ping, verdict } from "../../doubles/protocols/swim.ts";
import { seal } from "../../../protocols/swim/wire/envelope.ts";
import { messageType } from "../../../protocols/swim/wire/messages.ts";
import { withoutLeaks } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { byState, gossipAddress, startGossiping } from "../../interop/gossip.ts";

const key = (byte: number) => new Uint8Array(32).fill(byte);
const cipher = gcmCipher((length) => crypto.getRandomValues(new Uint8Array(length)));

function abuseTest(name: string, fn: () => Promise<void>): void {
  Deno.test(name, () => withoutLeaks(fn));
}

/** Somebody who sends packets to a node. */
class Stranger implements Disposable {
  readonly #socket = Deno.listenDatagram({ hostname: "127.0.0.1", port: 0, transport: "udp" });
  readonly #to: Deno.NetAddr;

  constructor(victim: Node) {
    const [hostname, port] = gossipAddress(victim).split(":");
    this.#to = { hostname: hostname!, port: Number(port), transport: "udp" };
  }

  async send(packet: Uint8Array): Promise<void> {
    await this.#socket.send(packet, this.#to);
  }

  [Symbol.dispose](): void {
    this.#socket.close();
  }
}

/** Waits until each node sees that many members, all alive. */
async function allAlive(nodes: readonly Node[], count: number): Promise<void> {
  await waitFor(
    `${count} live members`,
    () => nodes.map(byState),
    (views) => views.every((it) => it.alive?.length === count && Object.keys(it).length === 1),
  );
}

/** Opens streams that send a byte now and then and never finish. Each leaves the set when it ends. */
async function trickle(node: Node, count: number): Promise<Set<Deno.Conn> & AsyncDisposable> {
  const port = Number(gossipAddress(node).split(":")[1]);
  const open = new Set<Deno.Conn>();
  const ends: Promise<void>[] = [];
  const drain = async (connection: Deno.Conn) => {
    while (await connection.read(new Uint8Array(64)).catch(() => null) !== null);
    if (open.delete(connection)) connection.close();
  };
  for (let i = 0; i < count; i++) {
    const connection = await Deno.connect({ hostname: "127.0.0.1", port });
    open.add(connection);
    await connection.write(Uint8Array.of(messageType.encrypted, 0, 0, 0xff, 0xff)).catch(() => {});
    ends.push(drain(connection));
  }
  const timer = setInterval(() => {
    for (const it of open) it.write(Uint8Array.of(0)).catch(() => {});
  }, 200);
  return Object.assign(open, {
    async [Symbol.asyncDispose]() {
      clearInterval(timer);
      for (const it of open) if (open.delete(it)) it.close();
      await Promise.all(ends);
    },
  });
}

const counters = (node: Node) => node.metrics().topology!;

abuseTest("tens of thousands of forged packets, and the cluster goes on beside them", async () => {
  await using folder = await tempFolder();
  const lines: string[] = [];
  const options = { stateDir: folder.path, key: key(1).toBase64() };
  await using a = await startGossiping({
    ...options,
    id: "node-1",
    log: (_level, message) => lines.push(message),
  });
  await using b = await startGossiping({ ...options, id: "node-2", join: [gossipAddress(a)] });
  await allAlive([a, b], 2);
  const wrong = new GossipKeyring(cipher, [key(9)]);
  const random = crypto.getRandomValues(new Uint8Array(400));
  const packets = [
    seal(wrong, 1, verdict("dead", "node-2", "node-1", 1)),
    seal(wrong, 1, alive("evil", 66)),
    seal(wrong, 0, ping("node-1")),
    verdict("dead", "node-1", "node-2", 5),
    alive("node-1", 66, 9),
    Uint8Array.of(1, ...random),
    random,
    new Uint8Array(1),
  ];
  const before = counters(a);
  const linesBefore = lines.length;
  using stranger = new Stranger(a);
  const sent = 40_000;
  for (let i = 0; i < sent; i++) {
    await stranger.send(packets[i % packets.length]!);
    // News in the midst of it.
    if (i === sent / 2) b.membership!.setTags({ shape: "round" });
  }
  await waitFor(
    "b's tag at a",
    () => a.membership!.member("node-2")?.tags.shape,
    (it) => it === "round",
  );
  a.membership!.setTags({ shape: "square" });
  await waitFor(
    "a's tag at b",
    () => b.membership!.member("node-1")?.tags.shape,
    (it) => it === "square",
  );
  // The system drops what comes faster than it is read; most of it is read.
  const refused = counters(a).undecryptable! - before.undecryptable!;
  assert.ok(refused > sent / 10 && refused <= sent, `${refused} of ${sent}`);
  // The flood may crowd out a real probe, which costs one incarnation. Refuting a forgery would
  // raise it above the forged one.
  assert.ok(a.membership!.member("node-1")!.incarnation <= 5);
  await allAlive([a, b], 2);
  assert.ok(!lines.slice(linesBefore).includes("Member failed."));
  assert.ok(lines.length - linesBefore < 20, `${lines.length - linesBefore} lines of log`);
});

abuseTest("who has the key and calls another member dead is refuted by that member", async () => {
  await using folder = await tempFolder();
  const options = {
    stateDir: folder.path,
    key: key(1).toBase64(),
    swim: { pushPullInterval: "1s" },
  };
  await using a = await startGossiping({ ...options, id: "node-1" });
  await using b = await startGossiping({ ...options, id: "node-2", join: [gossipAddress(a)] });
  await allAlive([a, b], 2);
  const victim = () => a.membership!.member("node-2")!;
  const incarnation = victim().incarnation + 100;
  using liar = new Stranger(a);
  const lie = verdict("dead", "node-2", "node-3", incarnation);
  await liar.send(seal(new GossipKeyring(cipher, [key(1)]), 1, lie));
  await waitFor(
    "the refutation",
    victim,
    (it) => it.incarnation > incarnation && it.state === "alive",
  );
  assert.ok(counters(b).refutations! > 0);
});

abuseTest("a name claimed ten thousand times is a few lines of log, not ten thousand", async () => {
  await using folder = await tempFolder();
  const lines: string[] = [];
  await using node = await startGossiping({
    id: "node-1",
    stateDir: folder.path,
    log: (_level, message) => lines.push(message),
  });
  using stranger = new Stranger(node);
  for (let i = 0; i < 10_000; i++) await stranger.send(alive("node-1", 66, 9));
  // What comes after them is read after them; if the system drops it, it is sent again.
  await waitFor("the last packet to be read", async () => {
    await stranger.send(alive("last", 5, 1));
    return node.membership!.member("last");
  });
  const told = lines.filter((it) => /uses this node's id/.test(it)).length;
  assert.ok(told >= 1 && told <= 3, `${told} lines`);
  assert.ok(counters(node).rumours_refused! > 100);
});

abuseTest("streams beyond the limit are ended at once, and gossip goes on", async () => {
  await using folder = await tempFolder();
  const options = { stateDir: folder.path, key: key(1).toBase64() };
  // No stream times out during this test.
  const swim = { maxStreams: 8, streamTimeout: "5m" };
  await using a = await startGossiping({ ...options, id: "node-1", swim });
  await using b = await startGossiping({ ...options, id: "node-2", join: [gossipAddress(a)] });
  await allAlive([a, b], 2);
  await using streams = await trickle(a, 100);
  await waitFor("at most 8 open streams", () => streams.size, (size) => size <= 8);
  assert.ok(counters(a).requests_limited! >= 92);
  await allAlive([a, b], 2);
  assert.ok(streams.size >= 1, "the streams within the limit were ended too");
});

abuseTest("streams that trickle time out, and then others get through", async () => {
  await using folder = await tempFolder();
  const options = { stateDir: folder.path, key: key(1).toBase64() };
  const swim = { maxStreams: 8, streamTimeout: "1s" };
  await using a = await startGossiping({ ...options, id: "node-1", swim });
  await using streams = await trickle(a, 8);
  await waitFor("the streams to time out", () => streams.size, (size) => size === 0);
  assert.equal(counters(a).requests_limited, 0);
  await using b = await startGossiping({ ...options, id: "node-2" });
  assert.equal(await b.membership!.join([gossipAddress(a)]), 1);
  await allAlive([a, b], 2);
});
