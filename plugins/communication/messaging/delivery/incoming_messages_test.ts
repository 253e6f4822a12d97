import assert from "node:assert/strict";
import { decodeNotices, type Notice, Senders } from "@mycnet/protocols/delivery";
import { type MessageFields, messageTypes } from "@mycnet/protocols/frame";
import { MycnetError, type PeerLink, type Peers } from "../../../../core/mod.ts";
import { bytes } from "../../../../tests/doubles/connections.ts";
import { ReceiverParts } from "../../../../tests/doubles/receiver.ts";
import { SuspectLimiter } from "../../../cluster/suspects/limiter.ts";
import { expiredMs } from "./config.ts";
import type { DeadLetters } from "./dead_letters.ts";
import { IncomingMessages } from "./incoming_messages.ts";

type Space = Notice["space"];

/** The receiving side of a node. */
class Receiver extends ReceiverParts {
  readonly links = new Map<string, Sender>();
  readonly senders = new Senders(1000, () => true);
  hasStore = true;
  readonly incoming = new IncomingMessages({
    ...this,
    peers: { link: (id: string) => this.links.get(id) } as unknown as Peers,
    suspects: new SuspectLimiter(this.host),
    store: () => this.hasStore ? this.store : undefined,
    dead: () => this.dead as unknown as DeadLetters,
  });

  /** Opens a link, on which nothing is announced yet. */
  link(space: Space, id = "a", generation = 1, epoch = 7n): Sender {
    const sender = new Sender(this, space, { id, generation }, epoch);
    this.links.set(id, sender);
    return sender;
  }

  /** Opens a link, and announces the sequence number 1 on it. */
  async open(...link: Parameters<Receiver["link"]>): Promise<Sender> {
    const sender = this.link(...link);
    sender.announce(1);
    await sender.heard();
    return sender;
  }
}

/** A link, with the means to act as the sender at its other end. */
class Sender {
  readonly link = this as unknown as PeerLink;
  readonly payloads: Notice[][] = [];
  usable = true;
  catchingUp: { silenceMs: number } | undefined;
  lane: Notice["lane"] = "normal";

  constructor(
    readonly receiver: Receiver,
    public space: Space,
    readonly peer: { id: string; generation: number },
    public epoch: bigint,
  ) {}

  ack(payload: Uint8Array): void {
    this.payloads.push(decodeNotices(payload)!);
  }

  announce(sequence: number): void {
    this.receiver.incoming.announced(this.link, this.#notice("announce", sequence));
  }

  announceFinal(end: number): void {
    this.receiver.incoming.finalAnnounced(this.link, this.#notice("final", end));
  }

  probe(sequence: number): Promise<string[]> {
    this.receiver.incoming.probed(this.link, this.#notice("probe", sequence));
    return this.heard();
  }

  /** Sends a message, whose body is its sequence number by default. */
  send(sequence: number, more: MessageFields = {}, body = bytes(`${sequence}`)): void {
    const fields = { sequence, durable: this.space === "durable", priority: this.lane, ...more };
    this.receiver.incoming.message(this.link, fields, body, messageTypes.custom);
  }

  close(): void {
    const { links, incoming } = this.receiver;
    this.usable = false;
    if (links.get(this.peer.id) === this) links.delete(this.peer.id);
    incoming.linkDown(this.link);
  }

  /** Returns the notices since the last call. One about another channel names that channel. */
  async heard(): Promise<string[]> {
    await this.receiver.host.barrier();
    return this.payloads.splice(0).flat().map(({ kind, sequence, space, lane, epoch }) => {
      const isOwn = space === this.space && lane === this.lane && epoch === this.epoch;
      return isOwn ? `${kind} ${sequence}` : `${kind} ${sequence} of ${space} ${lane} ${epoch}`;
    });
  }

  #notice(kind: Notice["kind"], sequence: number): Notice {
    return { kind, space: this.space, lane: this.lane, epoch: this.epoch, sequence };
  }
}

/** Declares a test that gets a fresh receiver. */
function receiverTest(name: string, run: (receiver: Receiver) => Promise<void>): void {
  Deno.test(name, async () => {
    using receiver = new Receiver();
    await run(receiver);
  });
}

for (const space of ["volatile", "durable"] as const) {
  receiverTest(
    `${space}: a message is handled once, and a duplicate acknowledged`,
    async (node) => {
      const sender = node.link(space);
      sender.announce(1);
      assert.deepEqual(await sender.heard(), ["ack 1"]);
      sender.send(1, { priority: undefined });
      sender.send(2);
      assert.deepEqual(await sender.heard(), ["ack 3"]);
      sender.send(2);
      assert.deepEqual(await sender.heard(), ["ack 3"]);
      assert.deepEqual(node.calls, ["1", "2"]);
      assert.deepEqual([node.counters.duplicates, node.counters.refused], [1, 0]);
    },
  );

  receiverTest(`${space}: a message needs an announcement of its link and lane`, async (node) => {
    const sender = node.link(space);
    sender.send(1);
    sender.announce(2 ** 52 + 1);
    assert.deepEqual(await sender.heard(), []);
    sender.announce(1);
    sender.send(1, { priority: "low" });
    sender.close();
    sender.send(1);
    assert.deepEqual([node.calls, node.counters.refused], [[], 4]);
  });

  receiverTest(
    `${space}: a gap is reported once, and to probes until it is filled`,
    async (node) => {
      const sender = await node.open(space);
      assert.deepEqual(await sender.probe(1), ["ack 1"]);
      sender.send(2);
      sender.send(3);
      assert.deepEqual(await sender.heard(), ["dropped 1"]);
      assert.equal(node.counters.refused, 2);
      assert.deepEqual(await sender.probe(1), ["dropped 1", "ack 1"]);
      sender.send(1);
      await sender.heard();
      assert.deepEqual(await sender.probe(2), ["ack 2"]);
    },
  );

  receiverTest(`${space}: a probe replaces an announcement that was lost`, async (node) => {
    const sender = node.link(space);
    assert.deepEqual(await sender.probe(4), ["dropped 4", "ack 4"]);
    assert.deepEqual(await sender.probe(6), ["dropped 6", "ack 6"]);
    sender.epoch = 8n;
    assert.deepEqual(await sender.probe(1), ["dropped 1", "ack 1"]);
    sender.send(1);
    assert.deepEqual(node.calls, ["1"]);
  });

  receiverTest(
    `${space}: a lost announcement is answered from the receiver's position`,
    async (node) => {
      const first = await node.open(space);
      first.send(1);
      await first.heard();
      assert.deepEqual(await node.link(space).probe(1), ["dropped 2", "ack 2"]);
    },
  );

  receiverTest(`${space}: the sender's earlier run is refused`, async (node) => {
    const old = await node.open(space, "a", 1, 6n);
    old.send(1);
    const current = node.link(space, "a", 2);
    current.announce(1);
    old.payloads.length = 0;
    old.send(2);
    old.announce(2);
    assert.deepEqual(await old.heard(), []);
    assert.equal(node.counters.refused, 2);
    assert.deepEqual(await old.probe(2), ["dropped 2"]);
    current.send(1);
    assert.deepEqual(node.calls, ["1", "1"]);
  });

  receiverTest(
    `${space}: a message that a stall may have expired is asked for again`,
    async (node) => {
      const sender = await node.open(space);
      sender.catchingUp = { silenceMs: 10_000 };
      sender.send(1);
      sender.send(2, { deadlineMs: expiredMs });
      await sender.heard();
      sender.send(3, { deadlineMs: 60_000 });
      sender.send(4);
      assert.deepEqual(await sender.heard(), ["resend 3"]);
      assert.deepEqual([node.calls, node.counters.refused], [["1"], 1]);
      sender.catchingUp = undefined;
      sender.send(3, { deadlineMs: 50_000 });
      assert.deepEqual(node.calls, ["1", "3"], "the second copy is handled");
    },
  );

  receiverTest(`${space}: a stop sends the pending acknowledgement, and no more`, async (node) => {
    const sender = node.link(space);
    sender.announce(1);
    node.incoming[Symbol.dispose]();
    assert.equal(sender.payloads.length, 1);
    sender.send(1);
    sender.announce(1);
    assert.deepEqual([await sender.heard(), node.calls], [["ack 1"], []]);
  });
}

receiverTest(
  "the notices of one turn share payloads, of a size that the wire allows",
  async (node) => {
    const sender = await node.open("volatile");
    node.answer = () => "unhandled";
    for (let sequence = 1; sequence <= 70; sequence++) sender.send(sequence);
    await node.host.barrier();
    assert.equal(sender.payloads.length, 2);
    const heard = await sender.heard();
    assert.equal(heard.filter((it) => it.startsWith("unhandled")).length, 70);
    assert.deepEqual(heard.slice(-2), ["unhandled 70", "ack 71"]);
  },
);

receiverTest("only the channels that have advanced are acknowledged", async (node) => {
  const sender = await node.open("volatile");
  sender.lane = "low";
  sender.announce(1);
  assert.deepEqual(await sender.heard(), ["ack 1"]);
  sender.lane = "normal";
  assert.deepEqual(await sender.probe(1), ["ack 1"], "it is still announced");
  sender.lane = "low";
  sender.epoch = 8n;
  sender.announce(1);
  await sender.heard();
  sender.lane = "normal";
  assert.deepEqual(await sender.probe(1), ["dropped 1", "ack 1"], "not so in a new epoch");
});

receiverTest("a busy node drops a high message, but skips it at its last attempt", async (node) => {
  const sender = await node.open("volatile");
  node.answer = () => "busy";
  sender.send(1);
  sender.send(2);
  assert.deepEqual([await sender.heard(), node.counters.refused], [["dropped 1"], 2]);
  sender.announce(1);
  await sender.heard();
  assert.deepEqual(await sender.probe(1), ["ack 1"], "an announcement answers the drop");
  sender.announceFinal(3);
  sender.send(1);
  assert.deepEqual(await sender.heard(), ["busy 1", "ack 2"]);
  sender.announce(2);
  sender.send(2);
  assert.deepEqual(await sender.heard(), ["dropped 2", "ack 2"]);
});

receiverTest("an expired high message is reported, and not handled", async (node) => {
  const sender = await node.open("volatile");
  sender.send(1, { deadlineMs: expiredMs });
  assert.deepEqual([await sender.heard(), node.calls], [["expired 1", "ack 2"], []]);
});

receiverTest("a fencing check's outcome is reported, on the next link if need be", async (node) => {
  const fenced = { fencingEpoch: 1 };
  const sender = await node.open("volatile");
  sender.send(1, fenced);
  assert.deepEqual(await sender.heard(), ["admitted 1", "ack 2"]);
  const end = node.holdHandlers();
  for (const sequence of [2, 3, 4]) sender.send(sequence, fenced);
  assert.deepEqual(await sender.heard(), ["ack 5"]);
  const next = node.link("volatile");
  end();
  assert.deepEqual(await sender.heard(), ["admitted 2"]);
  sender.close();
  end(new MycnetError("lease_lost", "superseded"));
  end(new MycnetError("timeout", "no leader"));
  assert.deepEqual(await next.heard(), ["stale 3", "unable 4"]);
});

receiverTest("beyond maxSenders, the oldest sender without a link is forgotten", async (node) => {
  const linked = await node.open("volatile", "a");
  for (const id of ["b", "c", "d"]) (await node.open("volatile", id)).close();
  assert.equal(node.senders.size, 2);
  linked.send(1);
  assert.deepEqual(node.calls, ["1"]);
});

receiverTest("a node without storage says so once on a link, and answers probes", async (node) => {
  node.hasStore = false;
  const sender = node.link("durable");
  sender.announce(1);
  sender.announce(1);
  assert.deepEqual(await sender.heard(), ["unable 1"]);
  assert.deepEqual(await sender.probe(1), ["dropped 1"]);
  assert.deepEqual(await node.link("durable", "b").probe(2 ** 52 + 1), []);
});

receiverTest("a sender is told when a full name has room again", async (node) => {
  const sender = node.link("durable", "a", 1, 0n);
  node.incoming.reportRoom("a");
  assert.deepEqual(await sender.heard(), ["room 0"]);
});

receiverTest(
  "a running message survives its sender's restart, which fences the old run",
  async (node) => {
    const end = node.holdHandlers();
    const old = await node.open("durable");
    old.send(1);
    const current = await node.open("durable", "a", 2);
    current.send(1);
    old.announce(1);
    end();
    assert.deepEqual([await current.heard(), await old.heard()], [["ack 1", "ack 2"], []]);
    assert.deepEqual(node.calls, ["1"]);
  },
);

receiverTest("held and slow messages are reported, and retried on demand", async (node) => {
  const sender = await node.open("durable");
  await node.host.advance(50);
  node.answer = () => "busy";
  sender.send(1);
  sender.send(2);
  const { incoming } = node;
  assert.deepEqual([incoming.held, incoming.slow(49), incoming.slow(50)], [2, [], ["a"]]);
  node.answer = () => "taken";
  incoming.retry();
  assert.deepEqual([incoming.held, incoming.slow(50)], [0, []]);
});

receiverTest("a stop ends the retries of guaranteed messages", async (node) => {
  node.answer = () => "busy";
  (await node.open("durable")).send(1);
  node.incoming[Symbol.dispose]();
  assert.deepEqual([node.incoming.held, node.host.pendingTimers], [0, 0]);
});

receiverTest("only the running message outlasts the last link of its sender", async (node) => {
  const end = node.holdHandlers();
  const first = await node.open("durable");
  first.send(1);
  first.send(2);
  const second = node.link("durable");
  first.close();
  assert.equal(node.incoming.held, 2);
  second.close();
  assert.equal(node.incoming.held, 1);
  end(new Error("broken"));
  await node.host.barrier();
  assert.deepEqual([node.incoming.held, node.host.pendingTimers], [0, 0]);
});

receiverTest(
  "an idle channel is kept for a linked sender, and else read from disk",
  async (node) => {
    const first = await node.open("durable");
    first.send(1);
    await first.heard();
    const second = await node.open("durable");
    first.close();
    second.send(2);
    assert.deepEqual(await second.heard(), ["ack 3"]);
    second.close();
    node.hasStore = false;
    const third = node.link("durable");
    third.announce(1);
    assert.deepEqual(await third.heard(), ["unable 1"], "nothing is left in memory");
    node.hasStore = true;
    third.announce(1);
    assert.deepEqual(await third.heard(), ["ack 3"]);
  },
);

receiverTest(
  "a forgotten channel takes nothing from a link that is still closing",
  async (node) => {
    const closing = await node.open("durable");
    node.link("durable").close();
    closing.send(1);
    assert.deepEqual([await closing.heard(), node.calls], [[], []]);
  },
);

for (const [base, letters] of [[1, ["1 failed 3"]], [2, []]] as const) {
  receiverTest(`stored failures count only for their own message (base ${base})`, async (node) => {
    node.answer = () => Promise.reject(new Error("broken"));
    const first = await node.open("durable");
    first.send(1);
    await node.host.advance(100);
    first.close();
    const second = node.link("durable");
    second.announce(base);
    second.send(base);
    await second.heard();
    assert.deepEqual(node.dead.list(), letters);
  });
}

receiverTest(
  "a full buffer drops a message, and a small sender displaces the largest",
  async (node) => {
    node.answer = () => "busy";
    const mebibytes = (count: number) => new Uint8Array(count << 20);
    const large = await node.open("durable", "large");
    large.send(1, {}, mebibytes(40));
    large.send(2);
    large.send(3);
    assert.deepEqual([await large.heard(), node.counters.refused], [["dropped 2"], 2]);
    const rival = await node.open("durable", "rival");
    rival.send(1, {}, mebibytes(25));
    assert.deepEqual([await rival.heard(), await large.heard()], [["dropped 1"], []]);
    rival.send(1, {}, mebibytes(23));
    const small = await node.open("durable", "small");
    small.send(1, {}, mebibytes(2));
    assert.deepEqual([await small.heard(), await large.heard()], [[], ["dropped 1"]]);
  },
);
